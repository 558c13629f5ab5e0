//! Applies a collection's generated and required fields to a written document. Pure functions,
//! shared by the leader's evaluation and the replay of old entries.

use bson::raw::CString;
use bson::{DateTime, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::{DocumentError, Edition};
use query_language::Context;
use query_language::filter::validation_details;

use crate::catalog::{Rules, Sequence, Timestamps};
use crate::error::CommandError;

impl Rules {
    /// Adds the timestamps that a new document lacks.
    pub fn stamp_inserted(
        &self,
        mut document: RawDocumentBuf,
        now_ms: i64,
    ) -> Result<RawDocumentBuf, DocumentError> {
        if let Some(times) = &self.timestamps {
            for name in times.created.iter().chain(&times.updated) {
                if !has(&document, name) {
                    document = with_field(&document, name, time(now_ms))?;
                }
            }
        }
        Ok(document)
    }

    /// Sets the update time, and keeps the creation time and the auto-increment value of `before`.
    pub fn stamp_replaced(
        &self,
        before: &RawDocument,
        mut document: RawDocumentBuf,
        now_ms: i64,
    ) -> Result<RawDocumentBuf, DocumentError> {
        if let Some(Timestamps { created, updated }) = &self.timestamps {
            if let Some(name) = created
                && let Some(first) = field(before, name)
            {
                document = with_field(&document, name, first)?;
            }
            if let Some(name) = updated {
                document = with_field(&document, name, time(now_ms))?;
            }
        }
        if let Some(sequence) = &self.sequence
            && !has(&document, &sequence.field)
            && let Some(number) = field(before, &sequence.field)
        {
            document = with_field(&document, &sequence.field, number)?;
        }
        Ok(document)
    }

    /// The names of the timestamp and auto-increment fields, which an update may change implicitly.
    pub fn generated_fields(&self) -> Vec<&str> {
        let times = self.timestamps.iter();
        let times = times.flat_map(|times| times.created.iter().chain(&times.updated));
        let sequence = self.sequence.iter().map(|it| &it.field);
        times.chain(sequence).map(String::as_str).collect()
    }

    /// Rejects a document in which a required field is missing or null.
    pub fn check_required(&self, document: &RawDocument) -> Result<(), CommandError> {
        match self.required.iter().find(|name| !has(document, name)) {
            Some(name) => {
                let details = missing(&self.required, document, name);
                Err(validation_failure(document, details))
            }
            None => Ok(()),
        }
    }
}

impl Sequence {
    /// Assigns `next` to a document without an auto-increment value. If the document has an
    /// explicit value, the sequence advances past that value instead. Returns the document, and the
    /// sequence's new next value if it has changed.
    pub fn number(
        &self,
        document: RawDocumentBuf,
        next: i64,
    ) -> Result<(RawDocumentBuf, Option<i64>), DocumentError> {
        let brought = match field(&document, &self.field) {
            Some(RawBsonRef::Int32(number)) => i64::from(number),
            Some(RawBsonRef::Int64(number)) => number,
            Some(RawBsonRef::Null) | None => {
                let numbered = with_field(&document, &self.field, RawBsonRef::Int64(next))?;
                return Ok((numbered, Some(self.after(next, 1)?)));
            }
            Some(_) => {
                return Err(DocumentError::type_mismatch(format!(
                    "the auto-increment field '{}' must be an integer",
                    self.field
                )));
            }
        };
        let advanced = (brought >= next).then(|| self.after(brought, 1));
        Ok((document, advanced.transpose()?))
    }

    /// The document's explicit auto-increment value, if it is an integer.
    pub fn number_of(&self, document: &RawDocument) -> Option<i64> {
        let number = field(document, &self.field)?;
        number.as_i64().or(number.as_i32().map(i64::from))
    }

    /// The sequence's next value after `count` values have been used, starting at `first`.
    pub fn after(&self, first: i64, count: u32) -> Result<i64, DocumentError> {
        let used = self.step.checked_mul(i64::from(count));
        used.and_then(|used| first.checked_add(used))
            .ok_or_else(|| {
                DocumentError::new(
                    document::ErrorKind::Overflow,
                    format!(
                        "the auto-increment field '{}' has reached its maximum value",
                        self.field
                    ),
                )
            })
    }
}

fn field<'d>(document: &'d RawDocument, name: &str) -> Option<RawBsonRef<'d>> {
    document.get(name).ok().flatten()
}

/// Whether the field is present and not null. Null counts as missing, because drivers send it for
/// fields that the application left unset.
fn has(document: &RawDocument, name: &str) -> bool {
    field(document, name).is_some_and(|value| value != RawBsonRef::Null)
}

fn time(now_ms: i64) -> RawBsonRef<'static> {
    RawBsonRef::DateTime(DateTime::from_millis(now_ms))
}

/// Sets a field, in place if it exists and otherwise at the end.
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

fn missing(required: &[String], document: &RawDocument, first: &str) -> RawDocumentBuf {
    let mut schema = bson::RawDocumentBuf::new();
    let mut names = bson::RawArrayBuf::new();
    required.iter().for_each(|name| names.push(name.as_str()));
    schema.append(bson::raw::cstr!("required"), names);
    let mut filter = bson::RawDocumentBuf::new();
    filter.append(bson::raw::cstr!("$jsonSchema"), schema);
    // `$jsonSchema` treats a null field as present, so it cannot explain this failure.
    match field(document, first) {
        Some(_) => {
            let mut details = RawDocumentBuf::new();
            details.append(bson::raw::cstr!("operatorName"), "required");
            details.append(bson::raw::cstr!("reason"), format!("'{first}' is null"));
            details
        }
        None => validation_details(
            &filter,
            document,
            &Context::none().in_edition(Edition::LAST_FROZEN),
        ),
    }
}

/// The error for a document that a validator or a required field rejects.
pub fn validation_failure(document: &RawDocument, details: RawDocumentBuf) -> CommandError {
    let id = field(document, "_id").map_or(RawBson::Null, RawBson::from);
    let mut info = RawDocumentBuf::new();
    info.append(bson::raw::cstr!("failingDocumentId"), id);
    info.append(bson::raw::cstr!("details"), details);
    CommandError::DocumentValidation { info }
}
