//! Validates untrusted bytes before the rest of this crate reads them.
//!
//! Validation is one pass with a bounded stack. Neither a wrong length nor deep nesting can cause a
//! read outside the document, unbounded recursion or unbounded allocation.

#[cfg(test)]
mod tests;
mod walk;

use crate::elements::Span;
use crate::error::{DocumentError, ErrorKind};
use crate::{Edition, display, raw};
use bson::raw::RawDocument;
use bson::spec::ElementType;

/// The maximum size of a stored document.
pub const DOCUMENT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The maximum nesting depth of a stored document, not counting the top level.
/// With it, these are the 180 levels of MongoDB.
pub const NESTING_MAX: usize = 179;
/// The maximum nesting depth of commands, filters and updates, which wrap stored values in
/// additional levels.
pub const REQUEST_NESTING_MAX: usize = 200;

/// Bounds the recursion of [`is_plain_and_sound`].
const PLAIN_NESTING_MAX: usize = 16;

const _: () = assert!(REQUEST_NESTING_MAX > NESTING_MAX);

/// [`NESTING_MAX`] under the rules of `edition`.
pub fn nesting_max(edition: Edition) -> usize {
    if edition > Edition::LAST_FROZEN {
        NESTING_MAX
    } else {
        100
    }
}

/// Validates a document for storage: well-formedness, size, nesting depth, field names and `_id`.
pub fn document(document: &RawDocument) -> Result<(), DocumentError> {
    document_in(document, Edition::CURRENT)
}

/// [`document()`] under the rules of `edition`. The frozen editions reject a DBRef as `_id`.
pub fn document_in(document: &RawDocument, edition: Edition) -> Result<(), DocumentError> {
    check_size(document)?;
    let mut reference = Reference::default();
    walk::walk(document.as_bytes(), nesting_max(edition), &mut |field| {
        if edition >= Edition::Fourth && reference.includes(document, &field) {
            return Ok(());
        }
        stored_field(field, edition)
    })
}

/// [`document_in`] for a time series. A measurement's `_id` is not a key, so it can be any value,
/// except in the frozen editions.
pub fn measurement_in(measurement: &RawDocument, edition: Edition) -> Result<(), DocumentError> {
    if edition < Edition::Fourth {
        return document_in(measurement, edition);
    }
    check_size(measurement)?;
    well_formed(measurement, NESTING_MAX)
}

fn check_size(document: &RawDocument) -> Result<(), DocumentError> {
    let size = document.as_bytes().len();
    if size > DOCUMENT_BYTES_MAX {
        return Err(DocumentError::new(
            ErrorKind::BsonObjectTooLarge,
            format!(
                "object to insert too large. size in bytes: {size}, max size: {DOCUMENT_BYTES_MAX}"
            ),
        ));
    }
    Ok(())
}

/// Checks recursively that the BSON is well-formed, with at most `nesting_max` levels below the
/// top.
pub fn well_formed(document: &RawDocument, nesting_max: usize) -> Result<(), DocumentError> {
    if is_plain_and_sound(document.as_bytes(), nesting_max.min(PLAIN_NESTING_MAX)) {
        return Ok(());
    }
    well_formed_by_walk(document, nesting_max)
}

/// The slow path, which handles any document and reports the error.
pub(crate) fn well_formed_by_walk(
    document: &RawDocument,
    nesting_max: usize,
) -> Result<(), DocumentError> {
    walk::walk(document.as_bytes(), nesting_max, &mut |_| Ok(()))
}

/// The allocation-free fast path, which matters because every document of a reply is checked. It
/// accepts only plain elements (see the `elements` module), so false means that the slow path must
/// decide. `bytes` must have a valid length prefix and terminator.
fn is_plain_and_sound(bytes: &[u8], nesting_max: usize) -> bool {
    let mut at = 4;
    while at + 1 < bytes.len() {
        let Some(span) = Span::at(bytes, at) else {
            return false;
        };
        let Some(value) = span.plain_bytes() else {
            return false;
        };
        let is_sound = match span.kind {
            ElementType::String => value[4..].is_ascii() || str::from_utf8(&value[4..]).is_ok(),
            ElementType::EmbeddedDocument | ElementType::Array => {
                nesting_max > 0 && is_plain_and_sound(value, nesting_max - 1)
            }
            ElementType::Boolean => value[0] <= 1,
            _ => true,
        };
        if !is_sound {
            return false;
        }
        at += span.name.len() + 2 + value.len();
    }
    at + 1 == bytes.len()
}

/// Checks a field name that was built from a string rather than read from BSON. A NUL byte would
/// terminate the name early and corrupt the stored document.
pub fn check_field_name(name: &str) -> Result<(), DocumentError> {
    if name.contains('\0') {
        return Err(DocumentError::location(
            16411,
            "FieldPath field names may not contain '\\0'.",
        ));
    }
    Ok(())
}

/// Recognizes the leading fields of an `_id` that is a DBRef: `$ref`, `$id` and optionally `$db`.
#[derive(Default)]
struct Reference {
    /// The number of fields of `_id` visited so far.
    position: usize,
}

impl Reference {
    fn includes(&mut self, document: &RawDocument, field: &walk::Field<'_>) -> bool {
        if field.level != 1 || !field.in_id {
            return false;
        }
        self.position += 1;
        if !field.name.starts_with(b"$") {
            return false;
        }
        // The walk has not validated these bytes yet. Reading ahead is safe, because the `raw`
        // functions stop at malformed bytes.
        let id = raw::field(document, "_id").and_then(|id| id.as_document());
        let mut fields = id.into_iter().flat_map(raw::elements);
        let mut next = || fields.next().map(|it| (it.name, it.kind()));
        let length = match (next(), next(), next()) {
            (Some(("$ref", ElementType::String)), Some(("$id", _)), third) => {
                2 + usize::from(third == Some(("$db", ElementType::String)))
            }
            _ => 0,
        };
        self.position <= length
    }
}

/// Checks the storage rules for top-level fields and for the fields directly inside `_id`.
fn stored_field(field: walk::Field<'_>, edition: Edition) -> Result<(), DocumentError> {
    if field.level == 0 && field.name == b"_id" {
        let refused = match field.element_type {
            ElementType::Array => Some("an array"),
            ElementType::RegularExpression => Some("a regex"),
            ElementType::Undefined => Some("a undefined"),
            _ => None,
        };
        if let Some(refused) = refused {
            let message = if edition >= Edition::Fourth {
                let name = display::type_name(field.element_type);
                format!("The '_id' value cannot be of type {name}")
            } else {
                format!("can't use {refused} for _id")
            };
            return Err(DocumentError::new(ErrorKind::InvalidIdField, message));
        }
    }
    // Since MongoDB 5.0, only the fields directly inside `_id` may not begin with `$`.
    if !(field.name.starts_with(b"$") && field.level == 1 && field.in_id) {
        return Ok(());
    }
    let name = String::from_utf8_lossy(field.name);
    let message =
        format!("_id fields may not contain '$'-prefixed fields: {name} is not valid for storage.");
    Err(DocumentError::new(
        ErrorKind::DollarPrefixedFieldName,
        message,
    ))
}
