//! Hints: the BSON type information that Parquet's types cannot express, stored as JSON in the
//! file's key-value metadata.
//!
//! Other programs may keep the metadata when they drop columns or change their types. Hints are
//! therefore looked up by field name, and apply only to values of a matching type.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The metadata key of the hints. An incompatible change to their format needs a new key.
pub(crate) const KEY: &str = "cstore.bson";

/// The hint for a field or the root. The hint for an array describes its elements.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Hint {
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub bson_type: Option<BsonType>,
    /// Whether a null stands for a missing field, and so is omitted on reading.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub omit_null: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, Hint>,
}

/// The BSON type that a text or binary column holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum BsonType {
    ObjectId,
    /// Binary data with this subtype.
    Binary(u8),
    Json,
    /// A JSON object with the top-level fields that have no column of their own.
    OtherFields,
}
