//! Collations as MongoDB lists them, which dumps repeat: with the version of its own rules. Here a
//! collection or an index gets the rules of this server, and is listed with their version.

use bson::RawDocumentBuf;
use bson::raw::{CString, RawBsonRef, RawDocument, cstr};

use crate::failure::Failure;
use crate::mongo_wire::query_options::normalized_collation;

/// The version of all of MongoDB's collations, since there are any.
const THEIR_VERSION: &str = "57.1";

/// A collation without the version of MongoDB's rules.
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

/// The definition of an index, whose collation is adopted.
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
