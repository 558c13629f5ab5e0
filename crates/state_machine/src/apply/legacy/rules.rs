//! Adds generated fields to the documents that a statement writes, and validates them.

use bson::{RawDocument, RawDocumentBuf};
use document::Edition;
use query_language::Context;
use query_language::filter::{Filter, validation_details};

use crate::apply::overlay::Overlay;
use crate::apply::{Stop, ValidationWarning, sequences};
use crate::catalog::{CollectionEntry, ValidationLevel, Validator};
use crate::document_rules::validation_failure;

/// The parameters of the command that affect generated fields and validation.
#[derive(Debug, Clone, Copy)]
pub(super) struct RuleContext {
    pub(super) now_ms: i64,
    pub(super) bypass_validation: bool,
}

/// Adds the generated fields to an inserted document, validates it, and returns the document to
/// store.
pub(super) fn inserted(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    document: RawDocumentBuf,
    circumstances: RuleContext,
) -> Result<RawDocumentBuf, Stop> {
    let rules = &collection.rules;
    let document = rules.stamp_inserted(document, circumstances.now_ms)?;
    complete(overlay, collection, document, None, circumstances)
}

/// Like `inserted`, for the result of an update of `before`.
pub(super) fn replaced(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    before: &RawDocument,
    document: RawDocumentBuf,
    circumstances: RuleContext,
) -> Result<RawDocumentBuf, Stop> {
    let rules = &collection.rules;
    let document = rules.stamp_replaced(before, document, circumstances.now_ms)?;
    complete(overlay, collection, document, Some(before), circumstances)
}

fn complete(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    mut document: RawDocumentBuf,
    before: Option<&RawDocument>,
    circumstances: RuleContext,
) -> Result<RawDocumentBuf, Stop> {
    if let Some(sequence) = &collection.rules.sequence {
        document = sequences::assign_number(overlay, collection.id, sequence, document)?;
    }
    check(overlay, collection, &document, before, circumstances)?;
    Ok(document)
}

/// Checks the required fields and the validator.
fn check(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    document: &RawDocument,
    before: Option<&RawDocument>,
    circumstances: RuleContext,
) -> Result<(), Stop> {
    if circumstances.bypass_validation {
        return Ok(());
    }
    let rules = &*collection.rules;
    rules.check_required(document)?;
    let Some(validator) = &rules.validator else {
        return Ok(());
    };
    // The first edition (command formats 1 to 3) ignores the collation and compares strings byte by
    // byte.
    let collation = collection.collation.clone();
    let context = Context::at(circumstances.now_ms, 0)
        .in_edition(overlay.edition)
        .with_collation(collation.filter(|_| overlay.edition > Edition::First))
        .without_random();
    let filter = match &overlay.validator {
        Some((id, filter)) if *id == collection.id => filter.clone(),
        _ => {
            let filter = Filter::parse_in(&validator.filter, &context)?;
            overlay.validator = Some((collection.id, filter.clone()));
            filter
        }
    };
    let is_accepted = || Ok(filter.matches(document) || is_exempt(validator, &filter, before));
    let accepted = overlay
        .budget
        .evaluate(document.as_bytes().len(), is_accepted);
    if !validator.refuses {
        // In `warn` mode, not even exceeding the work limit fails the write.
        if !matches!(accepted, Ok(true)) {
            ValidationWarning::record(
                &mut overlay.validation_warning,
                &collection.namespace,
                document,
            );
        }
        return Ok(());
    }
    if accepted? {
        return Ok(());
    }
    let mut details = RawDocumentBuf::new();
    let explain = || {
        details = validation_details(&validator.filter, document, &context);
        Ok(())
    };
    // Building the error details is charged to the work budget, which may end the log entry sooner.
    // Exceeding the limit does not change the error.
    let validator_bytes = validator.filter.as_bytes().len();
    overlay.budget.evaluate(validator_bytes, explain).ok();
    Err(validation_failure(document, details).into())
}

/// At the `moderate` level, an update of an already invalid document is not validated.
fn is_exempt(validator: &Validator, filter: &Filter, before: Option<&RawDocument>) -> bool {
    validator.level == ValidationLevel::Moderate
        && before.is_some_and(|before| !filter.matches(before))
}
