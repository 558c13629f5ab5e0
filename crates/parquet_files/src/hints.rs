//! What Parquet's types cannot say about BSON fields, as JSON in the file's key-value metadata.
//!
//! Other programs may keep the metadata when they drop columns or change their types. Hints are
//! therefore found by field name, and apply only to values that they fit.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The metadata key. An incompatible format would need another one.
pub(crate) const KEY: &str = "cstore.bson";

/// The hint for a field or the root. That of an array describes its elements.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Hint {
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub bson_type: Option<BsonType>,
    /// A null stands for a missing field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub omit_null: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, Hint>,
}

/// The meaning of a text or binary column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum BsonType {
    ObjectId,
    /// With its subtype.
    Binary(u8),
    Json,
    /// A JSON object of the top-level fields that have no column.
    OtherFields,
}
