//! Looks up the matches of a join directly in an index that begins with the join field.
//!
//! A probe handles only values whose index entries correspond exactly to the matching documents. It
//! also limits the number of matches, so that it can collect them up front and hold no engine
//! iterator between two rows. Other lookups fall back to a planned query, whose cost is acceptable
//! for them.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bson::RawBsonRef;
use document::collation::collated;
use document::path::Path;
use document::{Collation, DocumentError, key_encoding};
use query_language::aggregation::{DocumentStream, EqualityIndex};
use state_machine::catalog::IndexEntry;
use state_machine::keyspace;

use super::Foreign;
use crate::error::QueryError;
use crate::plan::bounds::end_of;
use crate::usage::IndexUsage;

/// Maximum values, and maximum matches, per probe.
pub(super) const MATCHES_MAX: usize = 512;

/// Answers a join's equality lookups directly from an index of the foreign collection.
#[derive(Debug)]
pub(super) struct IndexProbe {
    foreign: Foreign,
    index: Arc<IndexEntry>,
    matches_max: usize,
}

impl IndexProbe {
    /// `None` if the entries of `index` alone cannot answer an equality on `field`.
    pub fn new(
        foreign: Foreign,
        index: &Arc<IndexEntry>,
        field: &Path,
        collation: Option<&Collation>,
        matches_max: usize,
    ) -> Option<IndexProbe> {
        let is_exact = index.kind.is_ordered()
            && index.fields.first().is_some_and(|(path, _)| path == field)
            && !field.has_positions()
            && index.partial.is_none()
            && index.collation.as_ref() == collation
            && !(index.is_id() && collation.is_some());
        is_exact.then(|| IndexProbe {
            foreign,
            index: Arc::clone(index),
            matches_max,
        })
    }

    /// Encodes `value` as the first field of an index entry; `None` if a probe cannot handle the
    /// value.
    fn encoded(&self, value: RawBsonRef<'_>) -> Option<Vec<u8>> {
        // These values also match entries with other keys, or documents without an entry.
        if let RawBsonRef::Null | RawBsonRef::Undefined | RawBsonRef::Array(_) = value {
            return None;
        }
        let value = collated(self.index.collation.as_ref(), value);
        let mut encoded = Vec::with_capacity(32);
        key_encoding::encode(value.as_ref(), self.index.fields[0].1, &mut encoded);
        (!keyspace::is_long(&encoded)).then_some(encoded)
    }

    /// The document ids of the entries whose encoded first field is one of `fields`; `None` if
    /// there are too many.
    fn ids(&self, fields: Vec<Vec<u8>>) -> Result<Option<Vec<Vec<u8>>>, QueryError> {
        let (index, state) = (&*self.index, &*self.foreign.state);
        if index.is_id() {
            return Ok(Some(fields));
        }
        let mut ids = Vec::new();
        for field in fields {
            let prefix = [&keyspace::index_prefix(index.id)[..], &field].concat();
            if index.unique && index.fields.len() == 1 {
                let value = state.get_key(&prefix)?;
                let parts = value
                    .as_deref()
                    .and_then(|it| keyspace::index_entry_parts(true, &prefix, it));
                ids.extend(parts.map(|parts| parts.id.to_vec()));
                continue;
            }
            let end = end_of(&prefix);
            let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            for entry in state.range(Bound::Included(&prefix), end) {
                let (key, value) = entry?;
                if ids.len() >= self.matches_max {
                    return Ok(None);
                }
                let parts = keyspace::index_entry_parts(index.unique, &key, &value);
                ids.extend(parts.map(|parts| parts.id.to_vec()));
            }
        }
        Ok(Some(ids))
    }
}

impl EqualityIndex for IndexProbe {
    fn matches(
        self: Arc<Self>,
        values: &[RawBsonRef<'_>],
    ) -> Result<Option<DocumentStream>, DocumentError> {
        if values.len() > MATCHES_MAX {
            return Ok(None);
        }
        let fields: Option<Vec<_>> = values.iter().map(|it| self.encoded(*it)).collect();
        let Some(mut fields) = fields else {
            return Ok(None);
        };
        fields.sort_unstable();
        fields.dedup();
        let ids = self.foreign.check().and_then(|()| self.ids(fields));
        let Some(mut ids) = ids.map_err(|error| self.foreign.failed(error))? else {
            return Ok(None);
        };
        IndexUsage::of(&self.index).count();
        self.foreign.interrupt.examined(ids.len() as u64, 0);
        if self.index.multikey {
            let mut seen = BTreeSet::new();
            ids.retain(|id| seen.insert(id.clone()));
        }
        let probe = Arc::clone(&self);
        let read = move |id: Vec<u8>| probe.foreign.fetch(&id);
        Ok(Some(self.foreign.stream(ids, read)))
    }
}
