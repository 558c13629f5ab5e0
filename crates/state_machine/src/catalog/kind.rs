//! Index types, and the options that each supports.

use std::sync::Arc;

use bson::{RawBsonRef, RawDocument};
use document::text::StopWords;
use document::{DocumentError, Edition, display};

use super::geo::GeoIndex;
use super::text::{self, TextIndex};
use super::wildcard::{self, Wildcard};
use crate::CommandError;
use crate::error::cannot_create;

/// The type of an index, which determines how its keys are derived from its fields.
#[derive(Debug, Clone, PartialEq, Default)]
pub enum IndexKind {
    /// The field values, in sort order.
    #[default]
    Ordered,
    /// A wildcard index: each key holds a path and one value at that path.
    Wildcard(Wildcard),
    /// The planner's view of a wildcard index, restricted to one path. Never stored in the catalog.
    WildcardPath {
        /// The dotted path.
        path: String,
        /// The position of the key field that holds the path; the next key field holds the value.
        position: usize,
        /// Whether the view includes subpaths, in order to find every document that has any value
        /// at `path`.
        with_subpaths: bool,
    },
    /// The planner's view of a compound wildcard index, restricted to its leading regular fields,
    /// which are the same in all entries of a document. Never stored in the catalog.
    WildcardPrefix {
        /// The number of leading regular fields.
        position: usize,
    },
    /// A text index: each key holds one term, between the values of the prefix and suffix fields.
    Text(Arc<TextIndex>),
    /// A `2d` or `2dsphere` index: keys hold cell ids for the location fields, and plain values for
    /// the other fields.
    Geo(Arc<GeoIndex>),
    /// A hashed index: each key holds a hash of one field's value, and plain values for the other
    /// fields. Supports equality matches, but not arrays.
    Hashed {
        /// The position of the hashed field.
        field: usize,
    },
}

/// The key pattern value of a hashed field.
pub(super) const HASHED: &str = "hashed";

/// Whether a specification requests a text, hashed or wildcard index, which needs command format 3.
pub(super) fn is_of_format_3(spec: &RawDocument) -> bool {
    if text::has_field_or_option(spec) {
        return true;
    }
    let key = spec.get_document("key").ok();
    let mut fields = key.into_iter().flatten().flatten();
    fields.any(|(name, kind)| {
        kind == RawBsonRef::String(HASHED) || wildcard::is_wildcard(name.as_str())
    }) || matches!(spec.get(wildcard::PROJECTION), Ok(Some(_)))
}

/// Whether a specification asks for a compound wildcard index.
pub(super) fn is_compound_wildcard(spec: &RawDocument) -> bool {
    let key = spec.get_document("key").ok();
    !text::has_text_field(key) && key.is_some_and(wildcard::is_compound)
}

impl IndexKind {
    /// The index type that `specification`, whose key pattern is `key`, requests.
    pub(super) fn parse(
        key: &RawDocument,
        specification: &RawDocument,
    ) -> Result<IndexKind, CommandError> {
        if let Some(geo) = GeoIndex::parse(key, specification)? {
            return Ok(IndexKind::Geo(Arc::new(geo)));
        }
        if let Some(text) = TextIndex::parse(key, specification)? {
            return Ok(IndexKind::Text(Arc::new(text)));
        }
        let projection = specification.get(wildcard::PROJECTION);
        let projection = projection.map_err(DocumentError::from)?;
        if let Some(wildcard) = Wildcard::parse(key, projection)? {
            return Ok(IndexKind::Wildcard(wildcard));
        }
        let kinds = key.iter().flatten().map(|(_, kind)| kind);
        let hashed = kinds
            .enumerate()
            .filter(|(_, kind)| *kind == RawBsonRef::String(HASHED));
        let hashed: Vec<usize> = hashed.map(|(field, _)| field).collect();
        match hashed[..] {
            [] => Ok(IndexKind::Ordered),
            [field] => Ok(IndexKind::Hashed { field }),
            _ => Err(DocumentError::location(
                31303,
                format!(
                    "A maximum of one index field is allowed to be hashed but found {} for 'key' {}",
                    hashed.len(),
                    display::document(key)
                ),
            )
            .into()),
        }
    }

    /// Sets the stop word lists of a text index; other types are unchanged. The lists are not part
    /// of the index specification.
    pub(super) fn with_stop_words(self, lists: StopWords) -> IndexKind {
        match self {
            IndexKind::Text(text) => IndexKind::Text(Arc::new(text.with_stop_words(lists))),
            other => other,
        }
    }

    /// Whether this is a regular index, whose keys are only the field values, in sort order.
    pub fn is_ordered(&self) -> bool {
        *self == IndexKind::Ordered
    }

    /// MongoDB's name for the index type.
    fn name(&self) -> &'static str {
        match self {
            IndexKind::Ordered => "",
            IndexKind::Wildcard(_)
            | IndexKind::WildcardPath { .. }
            | IndexKind::WildcardPrefix { .. } => "wildcard",
            IndexKind::Hashed { .. } => HASHED,
            IndexKind::Text(_) => text::TEXT,
            IndexKind::Geo(geo) => geo.name(),
        }
    }

    /// Rejects `unique` or a TTL if this index type does not support it under `edition`, the rule
    /// set of the log entry.
    pub(super) fn check_options(
        &self,
        unique: bool,
        expires: bool,
        edition: Edition,
    ) -> Result<(), CommandError> {
        if self.is_ordered() {
            return Ok(());
        }
        let may_be_unique =
            matches!(self, IndexKind::Text(_) | IndexKind::Geo(_)) && edition >= Edition::Second;
        if unique && !may_be_unique {
            return Err(match self {
                IndexKind::Hashed { .. } => DocumentError::location(
                    16764,
                    "Currently hashed indexes cannot guarantee uniqueness. Use a regular index.",
                )
                .into(),
                _ => cannot_create(format!(
                    "Index type '{}' does not support the unique option",
                    self.name()
                )),
            });
        }
        if expires {
            return Err(cannot_create(self.cannot_expire()));
        }
        Ok(())
    }

    /// The error message for a TTL option on this kind of index.
    pub(crate) fn cannot_expire(&self) -> String {
        format!("Index type '{}' cannot be a TTL index", self.name())
    }
}
