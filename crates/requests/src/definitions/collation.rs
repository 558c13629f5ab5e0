//! Normalizes the collations that clients send.
//!
//! A collation from a MongoDB listing or dump includes MongoDB's ICU version, which is accepted and
//! removed. The collection or index uses this server's collation rules instead, and is listed with
//! their version.

use bson::RawDocumentBuf;
use bson::raw::{CString, RawBsonRef, RawDocument, cstr};
use database::values;

use crate::failure::Failure;

/// The collation version of every MongoDB release that has collations.
const MONGODB_ICU_VERSION: &str = "57.1";

/// Normalizes a collation, and removes its `version` field if that is MongoDB's ICU version.
pub(super) fn adopted(collation: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut adopted = RawDocumentBuf::new();
    for field in &normalized_collation(collation)? {
        let (name, value) = field?;
        if name != "version" || value != RawBsonRef::String(MONGODB_ICU_VERSION) {
            adopted.append(CString::from(name), value);
        }
    }
    Ok(adopted)
}

/// An index specification, with MongoDB's `version` removed from its collation.
pub fn adopted_index(spec: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut adopted_spec = RawDocumentBuf::new();
    for field in spec {
        let (name, value) = field?;
        match value {
            RawBsonRef::Document(collation) if name == "collation" => {
                adopted_spec.append(cstr!("collation"), adopted(collation)?);
            }
            RawBsonRef::Null if name == "collation" => {}
            value => adopted_spec.append(CString::from(name), value),
        }
    }
    Ok(adopted_spec)
}

/// Converts a client's collation to the form that every release can parse, because the collation
/// may be written to the log. Null options are omitted, and `strength` becomes an integer.
pub fn normalized_collation(given: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    // Leave a collation without a locale unchanged. Omitting its null fields could leave an empty
    // document, which would turn an invalid collation into the simple one.
    if given.get("locale")?.is_none_or(values::is_absent) {
        return Ok(given.to_owned());
    }
    let mut normalized = RawDocumentBuf::new();
    for field in given {
        match field? {
            (_, value) if values::is_absent(value) => {}
            (name, value) if name == "strength" => {
                normalized.append(name, values::coerced("collation.strength", value)?);
            }
            (name, value) => normalized.append(name, value),
        }
    }
    Ok(normalized)
}
