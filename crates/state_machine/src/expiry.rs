//! TTL expiry. The leader scans indexes with `expireAfterSeconds` and lists the expired index
//! entries in a [`Command::ExpireDocuments`]; apply checks each of them again.
//!
//! The caller supplies the time; this module reads no clock. An entry is expired when its date plus
//! `expireAfterSeconds` is not after that time. An array has one entry per date, so its earliest
//! date decides. Values other than dates never expire.

use std::ops::Bound;
use std::sync::Arc;

use bson::{DateTime, RawBsonRef};
use document::key_encoding::{self, Direction};
use storage_engine::StorageFault;

use crate::catalog::{CollectionEntry, IndexEntry, Property};
use crate::keyspace;
use crate::{Command, Snapshot};

/// The key range of an index's expired entries.
pub(crate) struct ExpiredKeys {
    from: Vec<u8>,
    to: Bound<Vec<u8>>,
}

impl ExpiredKeys {
    /// The range as of `now_ms`, in milliseconds since the epoch; `None` unless `index` is a TTL
    /// index.
    pub(crate) fn of(index: &IndexEntry, now_ms: i64) -> Option<ExpiredKeys> {
        let seconds = index.expire_after_seconds?;
        let [(_, direction)] = &index.fields[..] else {
            return None;
        };
        let latest = now_ms.saturating_sub(i64::from(seconds).saturating_mul(1000));
        let (first, last) = match direction {
            Direction::Ascending => (i64::MIN, latest),
            Direction::Descending => (latest, i64::MIN),
        };
        let key = |at_ms| {
            let mut key = keyspace::index_prefix(index.id).to_vec();
            let date = RawBsonRef::DateTime(DateTime::from_millis(at_ms));
            key_encoding::encode(date, *direction, &mut key);
            key
        };
        Some(ExpiredKeys {
            from: key(first),
            to: keyspace::prefix_end(&key(last)),
        })
    }

    pub(crate) fn contain(&self, key: &[u8]) -> bool {
        let before_end = match &self.to {
            Bound::Excluded(end) => key < end.as_slice(),
            Bound::Included(end) => key <= end.as_slice(),
            Bound::Unbounded => true,
        };
        key >= self.from.as_slice() && before_end
    }
}

/// Expired documents of one index, as a command to propose.
#[derive(Debug, PartialEq)]
pub struct ExpiredBatch {
    /// The command that deletes the documents.
    pub command: Command,
    /// The number of index entries that the command lists.
    pub entries: usize,
    /// The key of the last entry, after which the scan resumes.
    pub last: Vec<u8>,
}

impl Snapshot {
    /// The ready TTL indexes with their collections, ordered by index id.
    pub fn expiring_indexes(&self) -> Vec<(Arc<CollectionEntry>, Arc<IndexEntry>)> {
        let mut expiring = Vec::new();
        for collection in self.catalog().collections_with(Property::Ttl) {
            for index in collection.ready_indexes() {
                if index.expire_after_seconds.is_some() {
                    expiring.push((collection.clone(), index.clone()));
                }
            }
        }
        expiring.sort_by_key(|(_, index)| index.id);
        expiring
    }

    /// The index with this id, if it is one of the [`Snapshot::expiring_indexes`].
    pub fn expiring_index(&self, index_id: u32) -> Option<Arc<IndexEntry>> {
        let collection = self.catalog().collection_of_index(index_id)?;
        let index = collection.index_by_id(index_id)?;
        (index.is_ready() && index.expire_after_seconds.is_some()).then(|| Arc::clone(index))
    }

    /// Finds up to `limit` entries of `index` that have expired by `now_ms`, starting after the key
    /// `after`.
    ///
    /// # Errors
    /// Fails on a local storage fault.
    pub fn find_expired(
        &self,
        index: &IndexEntry,
        after: Option<&[u8]>,
        now_ms: i64,
        limit: usize,
    ) -> Result<Option<ExpiredBatch>, StorageFault> {
        let Some(expired) = ExpiredKeys::of(index, now_ms) else {
            return Ok(None);
        };
        let from = match after {
            Some(after) if expired.contain(after) => Bound::Excluded(after),
            _ => Bound::Included(expired.from.as_slice()),
        };
        let mut entries = Vec::new();
        let mut last = Vec::new();
        for entry in self
            .range(from, expired.to.as_ref().map(Vec::as_slice))
            .take(limit)
        {
            let (key, _) = entry?;
            last = key.to_vec();
            entries.push(last[keyspace::PREFIX_BYTES..].to_vec());
        }
        if entries.is_empty() {
            return Ok(None);
        }
        Ok(Some(ExpiredBatch {
            entries: entries.len(),
            last,
            command: Command::ExpireDocuments {
                index_id: index.id,
                now_ms,
                entries,
            },
        }))
    }
}
