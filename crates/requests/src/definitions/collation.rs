//! Normalizes the collations that clients send.
//!
//! A collation from a MongoDB listing or dump includes MongoDB's ICU version, which is accepted and
//! removed. The collection or index uses this server's collation rules instead, and is listed with
//! their version.

use bson::RawDocumentBuf;
use bson::raw::{CString, RawBsonRef, RawDocument, cstr};
use database::values;
use document::collation::{Collation, MONGODB_VERSION};
use state_machine::{Catalog, Namespace};

use crate::failure::Failure;

/// The collection that receives a collation, and the state of its cluster.
#[derive(Clone, Copy)]
pub struct CollationTarget<'a> {
    /// The current catalog.
    pub catalog: &'a Catalog,
    /// The collection or view.
    pub namespace: &'a Namespace,
    /// The cluster's feature level.
    pub feature_level: u32,
}

impl CollationTarget<'_> {
    /// Normalizes a collation, and replaces its `version` field if that is MongoDB's ICU version.
    /// `index` names the index that it is for, if any.
    pub(super) fn adopted(
        self,
        collation: &RawDocument,
        index: Option<&str>,
    ) -> Result<RawDocumentBuf, Failure> {
        let (mut adopted, mut is_from_mongodb) = (RawDocumentBuf::new(), false);
        for field in &normalized_collation(collation)? {
            match field? {
                (name, RawBsonRef::String(MONGODB_VERSION)) if name == "version" => {
                    is_from_mongodb = true
                }
                (name, value) => adopted.append(CString::from(name), value),
            }
        }
        // Some options are valid only with the supplement.
        Ok(
            match is_from_mongodb || Collation::parse(&adopted).is_err() {
                true => {
                    self.catalog
                        .adopt_collation(self.namespace, index, adopted, self.feature_level)
                }
                false => adopted,
            },
        )
    }

    /// An index specification, without the versions that only MongoDB has.
    pub fn adopted_index(self, spec: &RawDocument) -> Result<RawDocumentBuf, Failure> {
        let mut adopted_spec = RawDocumentBuf::new();
        for field in spec {
            let (name, value) = field?;
            match value {
                RawBsonRef::Document(collation) if name == "collation" => {
                    let index = spec.get_str("name").unwrap_or_default();
                    adopted_spec.append(cstr!("collation"), self.adopted(collation, Some(index))?);
                }
                RawBsonRef::Null if name == "collation" => {}
                // The default of MongoDB 8.3. It differs from version 3 only for a GeoJSON object
                // whose first field is a number, which queries here read as a legacy point.
                value
                    if name == "2dsphereIndexVersion"
                        && values::integer(name.as_str(), value) == Ok(4) =>
                {
                    adopted_spec.append(name, 3);
                }
                value => adopted_spec.append(CString::from(name), value),
            }
        }
        Ok(adopted_spec)
    }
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
