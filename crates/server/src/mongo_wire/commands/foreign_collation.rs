//! Accepts collations as MongoDB lists them and dumps repeat them, with MongoDB's ICU version. The
//! collection or index uses this server's rules instead, and is listed with their version.

use bson::RawDocumentBuf;
use bson::raw::{CString, RawBsonRef, RawDocument, cstr};

use crate::failure::Failure;
use crate::mongo_wire::query_options::normalized_collation;

/// The collation version of every MongoDB release that has collations.
const THEIR_VERSION: &str = "57.1";

/// A collation without MongoDB's `version` field.
pub(super) fn adopted(collation: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut adopted = RawDocumentBuf::new();
    for field in &normalized_collation(collation)? {
        let (name, value) = field?;
        if name != "version" || value != RawBsonRef::String(THEIR_VERSION) {
            adopted.append(CString::from(name), value);
        }
    }
    Ok(adopted)
}

/// An index specification, with MongoDB's `version` removed from its collation.
pub(super) fn adopted_index(spec: &RawDocument) -> Result<RawDocumentBuf, Failure> {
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
