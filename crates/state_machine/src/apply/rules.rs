//! What a collection's options do to documents that are written: fields filled in, validators
//! asked. Under the same log index as the write itself, from nothing but the command and the state:
//! the same on every member, and once only.

use bson::raw::CString;
use bson::{DateTime, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::{DocumentError, Edition};
use query_language::Context;
use query_language::filter::{Filter, why_not};
use storage_engine::StorageFault;

use super::overlay::Overlay;
use super::{OrFault, Stop, ValidationWarning};
use crate::catalog::{
    CollectionEntry, Namespace, Sequence, Timestamps, ValidationLevel, Validator,
};
use crate::command::{Input, Output};
use crate::error::CommandError;
use crate::keyspace;
use crate::reply::Reply;

/// What the command says besides its documents.
#[derive(Debug, Clone, Copy)]
pub(super) struct RuleContext {
    pub(super) now_ms: i64,
    pub(super) bypass_validation: bool,
}

/// The document that goes in for the one that came.
pub(super) fn inserted(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    mut document: RawDocumentBuf,
    circumstances: RuleContext,
) -> Result<RawDocumentBuf, Stop> {
    let rules = &*collection.rules;
    if !rules.touch_documents() {
        return Ok(document);
    }
    if let Some(times) = &rules.timestamps {
        for name in times.created.iter().chain(&times.updated) {
            if !has(&document, name) {
                document = with_field(&document, name, time(circumstances))?;
            }
        }
    }
    if let Some(sequence) = &rules.sequence {
        document = numbered(overlay, collection.id, sequence, document)?;
    }
    check(overlay, collection, &document, None, circumstances)?;
    Ok(document)
}

/// The document that takes the place of `before` for the one that the update made.
pub(super) fn replaced(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    before: &RawDocument,
    mut document: RawDocumentBuf,
    circumstances: RuleContext,
) -> Result<RawDocumentBuf, Stop> {
    let rules = &*collection.rules;
    if !rules.touch_documents() {
        return Ok(document);
    }
    if let Some(Timestamps { created, updated }) = &rules.timestamps {
        if let Some(name) = created
            && let Some(first) = field(before, name)
        {
            document = with_field(&document, name, first)?;
        }
        if let Some(name) = updated {
            document = with_field(&document, name, time(circumstances))?;
        }
    }
    if let Some(sequence) = &rules.sequence {
        if !has(&document, &sequence.field)
            && let Some(number) = field(before, &sequence.field)
        {
            document = with_field(&document, &sequence.field, number)?;
        }
        document = numbered(overlay, collection.id, sequence, document)?;
    }
    check(overlay, collection, &document, Some(before), circumstances)?;
    Ok(document)
}

/// The fields that [`replaced`] may set.
pub(super) fn generated_fields(collection: &CollectionEntry) -> Vec<&str> {
    let times = collection.rules.timestamps.iter();
    let times = times.flat_map(|times| times.created.iter().chain(&times.updated));
    let sequence = collection.rules.sequence.iter().map(|it| &it.field);
    times.chain(sequence).map(String::as_str).collect()
}

fn field<'d>(document: &'d RawDocument, name: &str) -> Option<RawBsonRef<'d>> {
    document.get(name).ok().flatten()
}

/// Null counts as missing: drivers send it for what the application left out.
fn has(document: &RawDocument, name: &str) -> bool {
    field(document, name).is_some_and(|value| value != RawBsonRef::Null)
}

fn time(circumstances: RuleContext) -> RawBsonRef<'static> {
    RawBsonRef::DateTime(DateTime::from_millis(circumstances.now_ms))
}

/// The document with a field of this value: in the place it has, or at the end.
fn with_field(
    document: &RawDocument,
    name: &str,
    value: RawBsonRef<'_>,
) -> Result<RawDocumentBuf, DocumentError> {
    let mut changed = RawDocumentBuf::new();
    let mut found = false;
    for element in document {
        let (field, old) = element?;
        let same = field == name;
        found |= same;
        changed.append(field, if same { value } else { old });
    }
    if !found && let Ok(name) = CString::try_from(name) {
        changed.append(name, value);
    }
    Ok(changed)
}

/// Gives the next number to a document that has none. A number that the document brings moves the
/// sequence past it.
pub(super) fn numbered(
    overlay: &mut Overlay<'_>,
    collection_id: u32,
    sequence: &Sequence,
    document: RawDocumentBuf,
) -> Result<RawDocumentBuf, Stop> {
    let next = next_number(overlay, collection_id, sequence)?;
    let brought = match field(&document, &sequence.field) {
        Some(RawBsonRef::Int32(number)) => Some(i64::from(number)),
        Some(RawBsonRef::Int64(number)) => Some(number),
        Some(RawBsonRef::Null) | None => None,
        Some(_) => {
            return Err(CommandError::from(DocumentError::type_mismatch(format!(
                "the auto-increment field '{}' must be an integer",
                sequence.field
            )))
            .into());
        }
    };
    let used = brought.unwrap_or(next);
    if used < next && brought.is_some() {
        return Ok(document);
    }
    advance(overlay, collection_id, sequence, used, 1)?;
    match brought {
        Some(_) => Ok(document),
        None => Ok(with_field(
            &document,
            &sequence.field,
            RawBsonRef::Int64(used),
        )?),
    }
}

/// The number that the next document gets that has none.
fn next_number(
    overlay: &Overlay<'_>,
    collection_id: u32,
    sequence: &Sequence,
) -> Result<i64, Stop> {
    let key = keyspace::sequence_key(collection_id);
    match overlay.get(&key).or_fault()? {
        Some(bytes) => read_next(&bytes).or_fault(),
        None => Ok(sequence.start),
    }
}

/// `count` numbers from `first` on are used.
fn advance(
    overlay: &mut Overlay<'_>,
    collection_id: u32,
    sequence: &Sequence,
    first: i64,
    count: u32,
) -> Result<(), Stop> {
    let used = sequence.step.checked_mul(i64::from(count));
    let next = used.and_then(|used| first.checked_add(used));
    let next = next.ok_or_else(|| {
        DocumentError::new(
            document::ErrorKind::Overflow,
            format!(
                "the auto-increment field '{}' has reached its maximum value",
                sequence.field
            ),
        )
    })?;
    overlay.put(keyspace::sequence_key(collection_id), encode_next(next));
    Ok(())
}

/// Takes numbers for documents that a transaction puts in. A collection that counts nothing, or is
/// gone, gives none.
pub(super) fn draw_numbers(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    least: i64,
    count: u32,
) -> Result<Reply, Stop> {
    let Some(collection) = overlay.collection(namespace) else {
        return Ok(Reply::NumbersDrawn { first: None });
    };
    let Some(sequence) = &collection.rules.sequence else {
        return Ok(Reply::NumbersDrawn { first: None });
    };
    let first = next_number(overlay, collection.id, sequence)?.max(least);
    advance(overlay, collection.id, sequence, first, count)?;
    Ok(Reply::NumbersDrawn { first: Some(first) })
}

/// What stands at a sequence's key.
pub(crate) fn encode_next(next: i64) -> Vec<u8> {
    let mut record = Output::default();
    record.u8(SEQUENCE_VERSION);
    record.i64(next);
    record.bytes
}

const SEQUENCE_VERSION: u8 = 1;

/// The next number that stands there.
pub(crate) fn read_next(record: &[u8]) -> Result<i64, StorageFault> {
    let damaged = |error| crate::catalog::damaged("reading a sequence", error);
    let mut input = Input::new(record);
    match input.u8("version").map_err(damaged)? {
        SEQUENCE_VERSION => input.i64("next number").map_err(damaged),
        newer => Err(damaged(crate::command::DecodeError::Version(newer))),
    }
}

/// Asks what documents must satisfy.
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
    if let Some(name) = rules.required.iter().find(|name| !has(document, name)) {
        return Err(refusal(document, missing(&rules.required, document, name)).into());
    }
    let Some(validator) = &rules.validator else {
        return Ok(());
    };
    // Under the first edition strings are compared byte by byte.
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
    let is_accepted = || Ok(filter.matches(document) || is_excused(validator, &filter, before));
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
        details = why_not(&validator.filter, document, &context);
        Ok(())
    };
    // A costly explanation ends the entry sooner, but does not change the error.
    let validator_bytes = validator.filter.as_bytes().len();
    overlay.budget.evaluate(validator_bytes, explain).ok();
    Err(refusal(document, details).into())
}

/// A moderate validator leaves documents alone that did not satisfy it before.
fn is_excused(validator: &Validator, filter: &Filter, before: Option<&RawDocument>) -> bool {
    validator.level == ValidationLevel::Moderate
        && before.is_some_and(|before| !filter.matches(before))
}

fn missing(required: &[String], document: &RawDocument, first: &str) -> RawDocumentBuf {
    let mut schema = bson::RawDocumentBuf::new();
    let mut names = bson::RawArrayBuf::new();
    required.iter().for_each(|name| names.push(name.as_str()));
    schema.append(bson::raw::cstr!("required"), names);
    let mut filter = bson::RawDocumentBuf::new();
    filter.append(bson::raw::cstr!("$jsonSchema"), schema);
    // A null is there for a schema, but not for us.
    match field(document, first) {
        Some(_) => {
            let mut details = RawDocumentBuf::new();
            details.append(bson::raw::cstr!("operatorName"), "required");
            details.append(bson::raw::cstr!("reason"), format!("'{first}' is null"));
            details
        }
        None => why_not(&filter, document, &Context::none()),
    }
}

fn refusal(document: &RawDocument, details: RawDocumentBuf) -> CommandError {
    let id = field(document, "_id").map_or(RawBson::Null, RawBson::from);
    let mut info = RawDocumentBuf::new();
    info.append(bson::raw::cstr!("failingDocumentId"), id);
    info.append(bson::raw::cstr!("details"), details);
    CommandError::DocumentValidation { info }
}
