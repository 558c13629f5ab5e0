//! Generated fields and the validator, for the documents that a statement writes.

use bson::{RawDocument, RawDocumentBuf};
use query_language::Context;
use query_language::filter::{Filter, validation_details};
use state_machine::command::WriteStep;
use state_machine::{CollectionEntry, ValidationLevel, ValidationWarning, validation_failure};

use super::Halt;
use super::entry::Evaluator;

impl Evaluator<'_> {
    /// Adds the generated fields to a document that is inserted or that replaces `before`,
    /// validates it, and returns the document to store.
    pub(super) fn complete(
        &mut self,
        document: RawDocumentBuf,
        before: Option<&RawDocument>,
    ) -> Result<RawDocumentBuf, Halt> {
        let collection = self.view.collection.as_ref();
        let collection = collection.filter(|it| it.rules.touch_documents());
        let Some(collection) = collection.filter(|it| it.time_series().is_none()).cloned() else {
            return Ok(document);
        };
        let (rules, request_ms) = (&collection.rules, self.write.request_ms);
        let stamp = |document, now_ms| match before {
            Some(before) => rules.stamp_replaced(before, document, now_ms),
            None => rules.stamp_inserted(document, now_ms),
        };
        let is_time_validated = rules.timestamps.is_some() && rules.validator.is_some();
        let unstamped =
            (is_time_validated && self.document_ms != request_ms).then(|| document.clone());
        let mut document = stamp(document, self.document_ms)?;
        let mut numbering = None;
        if let Some(sequence) = &rules.sequence
            && !self
                .view
                .is_below_counter(collection.id, sequence, &document)?
        {
            let from = self.view.next_number(collection.id, sequence)?;
            if sequence.number_of(&document).is_none() {
                self.outcomes.last_number = Some(from);
            }
            let advanced;
            (document, advanced) = sequence.number(document, from)?;
            let to = advanced.unwrap_or(from);
            self.steps.push(WriteStep::Sequence { from, to });
            self.view.advance_sequence(to);
            numbering = Some((sequence, from));
        }
        if self.write.bypass_validation {
            return Ok(document);
        }
        rules.check_required(&document)?;
        match (self.validate(&collection, &document, before), unstamped) {
            // A validator may require that a generated time equals one that came from `$$NOW`.
            (Err(rejection), Some(unstamped)) => {
                document = stamp(unstamped, request_ms)?;
                if let Some((sequence, from)) = numbering {
                    (document, _) = sequence.number(document, from)?;
                }
                self.validate(&collection, &document, before)
                    .or(Err(rejection))?;
            }
            (outcome, _) => outcome?,
        }
        Ok(document)
    }

    fn validate(
        &mut self,
        collection: &CollectionEntry,
        document: &RawDocument,
        before: Option<&RawDocument>,
    ) -> Result<(), Halt> {
        let Some(validator) = &collection.rules.validator else {
            return Ok(());
        };
        let context = |now_ms| {
            Context::at(now_ms, 0)
                .with_collation(collection.collation.clone())
                .without_random()
        };
        let request_ms = self.write.request_ms;
        let filter = match &mut self.validator {
            Some(filter) => filter,
            none => none.insert(Filter::parse_in(&validator.filter, &context(request_ms))?),
        };
        // A moderate validator does not apply to documents that failed it before.
        let accepts = |filter: &Filter| {
            let is_valid = filter.validates(document)?;
            match before.filter(|_| !is_valid && validator.level == ValidationLevel::Moderate) {
                Some(before) => filter.validates(before).map(|was_valid| !was_valid),
                None => Ok(is_valid),
            }
        };
        let mut is_accepted = accepts(filter);
        // A validator may compare `$$NOW` with a time that this write has stored. That is the
        // request's time if it came from `$$NOW`, and otherwise the document's.
        let reads_now = || {
            let text = validator.filter.as_bytes();
            let has = |word: &[u8]| text.windows(word.len()).any(|it| it == word);
            has(b"$$NOW") || has(b"$currentDate")
        };
        if is_accepted == Ok(false) && self.document_ms != request_ms && reads_now() {
            is_accepted = accepts(&Filter::parse_in(
                &validator.filter,
                &context(self.document_ms),
            )?);
        }
        if is_accepted == Ok(true) {
            return Ok(());
        }
        if !validator.refuses || validator.logs_refusals {
            ValidationWarning::record(&mut self.outcomes.warning, &collection.namespace, document);
        }
        // In `warn` mode, not even a validator that cannot be evaluated fails the write.
        if validator.refuses {
            is_accepted?;
            let details = validation_details(&validator.filter, document, &context(request_ms));
            return Err(validation_failure(document, details).into());
        }
        Ok(())
    }
}
