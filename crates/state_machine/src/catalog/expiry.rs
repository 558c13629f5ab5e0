//! The `expireAfterSeconds` option of a TTL index. The catalog record stores it in the index
//! specification, which every version preserves, so it needs no record format of its own.

use bson::raw::{CString, cstr};
use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::{DocumentError, display};

use super::{CollectionEntry, IndexEntry};
use crate::CommandError;
use crate::error::cannot_create;

pub(crate) const OPTION: &str = "expireAfterSeconds";

/// Parses the option's value, as in `createIndexes` and `collMod`: 0 to 2147483647, truncated to
/// whole seconds. NaN counts as the maximum, as in MongoDB.
pub fn parse_seconds(value: RawBsonRef<'_>) -> Result<i32, CommandError> {
    let seconds = match value {
        RawBsonRef::Int32(number) => f64::from(number),
        RawBsonRef::Int64(number) => number as f64,
        RawBsonRef::Double(number) => number,
        RawBsonRef::Decimal128(number) => number.to_string().parse().map_err(|_| not_numeric())?,
        _ => return Err(not_numeric()),
    };
    if seconds.is_nan() {
        return Ok(i32::MAX);
    }
    let seconds = seconds.trunc();
    if seconds < 0.0 {
        return Err(cannot_create(format!(
            "TTL index '{OPTION}' option cannot be less than 0"
        )));
    }
    if seconds > f64::from(i32::MAX) {
        return Err(cannot_create(format!(
            "TTL index '{OPTION}' option must be within an acceptable range, try a lower number: at most {}",
            i32::MAX
        )));
    }
    Ok(seconds as i32)
}

fn not_numeric() -> CommandError {
    cannot_create(format!("TTL index '{OPTION}' option must be numeric"))
}

/// Rejects `expireAfterSeconds` on the `_id` index and on compound indexes. `specification` is
/// quoted in the error.
pub(super) fn check(
    fields: usize,
    is_id: bool,
    specification: &RawDocument,
) -> Result<(), CommandError> {
    if is_id {
        return Err(CommandError::InvalidIndexSpecificationOption {
            message: format!(
                "The field '{OPTION}' is not valid for an _id index specification. Specification: {}",
                display::document(specification)
            ),
        });
    }
    if fields != 1 {
        return Err(cannot_create(format!(
            "TTL indexes are single-field indexes, compound indexes do not support TTL. Index spec: {}",
            display::document(specification)
        )));
    }
    Ok(())
}

/// The option's value in a stored specification.
pub(super) fn of_specification(spec: &RawDocument) -> Option<i32> {
    match spec.get(OPTION) {
        Ok(Some(value)) => parse_seconds(value).ok(),
        _ => None,
    }
}

impl CollectionEntry {
    /// The TTL of a clustered collection, counted from the date in a document's `_id`.
    pub fn id_expiry_seconds(&self) -> Option<i64> {
        self.options.get_document("clusteredIndex").ok()?;
        self.options.get_i64(OPTION).ok()
    }
}

impl IndexEntry {
    /// This index with `expireAfterSeconds` set to `seconds`.
    pub fn expiring_after(&self, seconds: i32) -> IndexEntry {
        let mut spec = RawDocumentBuf::new();
        for (name, value) in self.spec.iter().flatten() {
            if name.as_str() != OPTION {
                spec.append(CString::from(name), value);
            }
        }
        spec.append(cstr!("expireAfterSeconds"), seconds);
        IndexEntry {
            expire_after_seconds: Some(seconds),
            spec,
            ..self.clone()
        }
    }

    /// This index with its `hidden` option set or cleared.
    pub(crate) fn with_hidden(&self, hidden: bool) -> Result<IndexEntry, DocumentError> {
        let mut spec = RawDocumentBuf::new();
        for element in self.spec.iter() {
            let (name, value) = element?;
            if name != "hidden" {
                spec.append(name, value);
            }
        }
        if hidden {
            spec.append(cstr!("hidden"), true);
        }
        Ok(IndexEntry {
            hidden,
            spec,
            ..self.clone()
        })
    }
}
