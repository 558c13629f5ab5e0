//! The `min` and `max` options of a find, which bound the keys of an index scan.

use bson::{RawBsonRef, RawDocument};
use document::collation::collated;
use document::{Collation, DocumentError, ErrorKind, key_encoding};
use state_machine::catalog::{CollectionEntry, IndexEntry};
use state_machine::{CommandError, keyspace};

use crate::plan::IndexScan;
use crate::plan::bounds::{self, KeyRange};
use crate::request::ScanDirection;

/// The key bounds of a find; at least one is set.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyLimits<'a> {
    /// How the find compares strings.
    pub collation: Option<&'a Collation>,
    /// The inclusive lower bound.
    pub min: Option<&'a RawDocument>,
    /// The exclusive upper bound.
    pub max: Option<&'a RawDocument>,
}

/// MongoDB's error for `min` or `max` without a hint.
pub(crate) fn missing_hint_error() -> CommandError {
    DocumentError::location(
        51173,
        "When using min()/max() a hint of which index to use must be provided",
    )
    .into()
}

/// MongoDB's error for `min` or `max` with a `$natural` hint.
pub(crate) fn natural_hint_error() -> CommandError {
    DocumentError::new(
        ErrorKind::NoQueryExecutionPlans,
        "error processing query: planner returned error :: caused by :: min() and max() need an index, and the hint is \
         $natural",
    )
    .into()
}

impl KeyLimits<'_> {
    /// Rejects a `min` and a `max` with different fields.
    pub fn check_fields(&self) -> Result<(), CommandError> {
        let names = |limit: &RawDocument| -> Vec<String> {
            let fields = limit.iter().flatten();
            fields.map(|(name, _)| name.as_str().to_owned()).collect()
        };
        match (self.min, self.max) {
            (Some(min), Some(max)) if names(min) != names(max) => Err(DocumentError::location(
                51176,
                "min() and max() must have the same fields in the same order",
            )
            .into()),
            _ => Ok(()),
        }
    }

    /// The scan of `index` between the limits.
    pub fn scan(
        &self,
        collection: &CollectionEntry,
        index: &std::sync::Arc<IndexEntry>,
    ) -> Result<IndexScan, CommandError> {
        if !index.kind.is_ordered() {
            return Err(incompatible());
        }
        let prefix = if index.is_id() {
            keyspace::documents_prefix(collection.id)
        } else {
            keyspace::index_prefix(index.id)
        };
        // An `_id_` index without entries of its own is in byte order and has no collation, so
        // compare with the collection's collation instead.
        let collation = match index.is_id() {
            true => &collection.collation,
            false => &index.collation,
        };
        let is_collated_alike = collation.as_ref() == self.collation;
        let key = |limit: &RawDocument| -> Result<Vec<u8>, CommandError> {
            // With a different collation, the index would order strings differently from the find,
            // so limits that may contain strings are rejected.
            if !is_collated_alike
                && limit
                    .iter()
                    .flatten()
                    .any(|(_, value)| is_collatable(value))
            {
                return Err(incompatible());
            }
            let mut key = prefix.to_vec();
            encode(limit, index, &mut key)?;
            Ok(key)
        };
        let from = self.min.map(key).transpose()?;
        let to = self.max.map(key).transpose()?;
        if let (Some(from), Some(to)) = (&from, &to)
            && from >= to
        {
            return Err(DocumentError::location(
                51175,
                "The value(s) specified by min() must be less than the value(s) specified by max()",
            )
            .into());
        }
        let from = from.unwrap_or_else(|| prefix.to_vec());
        let to = to.or_else(|| bounds::end_of(&prefix));
        Ok(IndexScan {
            near: None,
            collection_id: collection.id,
            has_key_limits: true,
            gives_order: false,
            checks_long_keys: false,
            index: std::sync::Arc::clone(index),
            bounds: index.fields.iter().map(|_| bounds::everything()).collect(),
            ranges: vec![KeyRange::Span(from, to)],
            direction: ScanDirection::Forward,
            seeking_fields: index.fields.len(),
            check: None,
        })
    }
}

fn is_collatable(value: RawBsonRef<'_>) -> bool {
    matches!(
        value,
        RawBsonRef::String(_) | RawBsonRef::Document(_) | RawBsonRef::Array(_)
    )
}

fn encode(limit: &RawDocument, index: &IndexEntry, key: &mut Vec<u8>) -> Result<(), CommandError> {
    let mut expected = index.fields.iter();
    for element in limit {
        let (name, value) = element.map_err(DocumentError::from)?;
        match expected.next() {
            Some((path, direction)) if path.as_str() == name.as_str() => {
                let value = collated(index.collation.as_ref(), value);
                key_encoding::encode(value.as_ref(), *direction, key);
            }
            _ => return Err(incompatible()),
        }
    }
    if expected.next().is_some() {
        return Err(incompatible());
    }
    Ok(())
}

fn incompatible() -> CommandError {
    DocumentError::location(51174, "The index chosen is not compatible with min/max").into()
}
