//! Tells a document on which this member and the leader differ from one that has only changed since
//! the leader read it.
//!
//! Both make a step's digest differ. After a change, every member ends the entry, the leader
//! included. After a difference, the leader applies and acknowledges all of it, so the others must
//! skip that document alone. From format 8 on, a step names the log index at which the leader read.
//! If this member has not written the document since, the two have diverged.
//!
//! Followers with equal data must decide alike, so the evidence survives restarts and checkpoints:
//! the document's MVCC version, and a stored record of the documents that were found to differ. A
//! missing or bulk-loaded document has no version; a member that cannot tell whether it has changed
//! assumes so. Members with the leader's data find no difference either way.

use storage_engine::StorageFault;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::catalog::{CollectionEntry, IdKey, StoredDocument};
use crate::command::Digest;
use crate::limits::READABLE_WINDOW;
use crate::reader::Reader;

/// 8 KiB of hashes. Further documents are not recorded.
const KNOWN_MAX: usize = 1 << 10;

/// A read of the leader whose digest does not match the current document.
pub(crate) struct LeaderRead<'a> {
    pub collection: &'a CollectionEntry,
    pub id: &'a IdKey,
    pub digest: Option<Digest>,
    pub read_at: Option<u64>,
    pub now_ms: i64,
}

/// Checks the leader's reads against this member's versions.
pub struct Differences {
    reader: Reader,
    /// No document without a version of its own was written after this log index.
    loaded_by: u64,
}

/// The documents that were found to differ. The leader's pending versions of them differ too.
pub(crate) struct KnownDifferences {
    /// The log index and term at which the last was met.
    index: u64,
    pub term: u64,
    documents: Vec<u64>,
}

impl Differences {
    pub(crate) fn new(reader: Reader) -> Self {
        let loaded_by = reader.applied_index().max(1);
        Differences { reader, loaded_by }
    }

    /// Whether this member already held another document than the leader at `read_at`, and still
    /// does. `stored` is the document before the entry at `index`.
    pub(super) fn differs_since(
        &self,
        read_at: u64,
        read: &LeaderRead<'_>,
        stored: Option<&StoredDocument>,
        index: u64,
    ) -> Result<bool, StorageFault> {
        // The entry itself has changed it, for example by an eviction from a capped collection.
        if stored.map(|it| Digest::of_document(&it.bytes, read.now_ms)) == read.digest {
            return Ok(false);
        }
        if let Some(stored) = stored {
            let written_at = self.reader.engine().written_at(&stored.key, index - 1)?;
            return Ok(written_at.unwrap_or(self.loaded_by) <= read_at);
        }
        // Some members may still have versions from before the window; all should decide alike.
        if index.saturating_sub(read_at) > READABLE_WINDOW {
            return Ok(false);
        }
        let Some(snapshot) = self.reader.snapshot_at(read_at)? else {
            return Ok(false);
        };
        let earlier = (read.collection).find_by_id(read.id, |key| snapshot.get_key(key))?;
        Ok(earlier.is_none())
    }
}

impl KnownDifferences {
    pub(crate) fn decode(record: &[u8]) -> Self {
        let mut words = record.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        KnownDifferences {
            index: words.next().unwrap_or(0),
            term: words.next().unwrap_or(0),
            documents: words.collect(),
        }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let words = [self.index, self.term].into_iter().chain(self.documents);
        words.flat_map(u64::to_le_bytes).collect()
    }

    /// The record for the entry at this position, without the documents of an earlier incident.
    pub(super) fn at(mut self, (index, term): (u64, u64)) -> Self {
        if self.term != term || index.saturating_sub(self.index) > READABLE_WINDOW {
            self.documents.clear();
        }
        (self.index, self.term) = (index, term);
        self
    }

    pub(super) fn contains(&self, read: &LeaderRead<'_>) -> bool {
        self.documents.contains(&document_hash(read))
    }

    pub(super) fn insert(&mut self, read: &LeaderRead<'_>) {
        if self.documents.len() < KNOWN_MAX && !self.contains(read) {
            self.documents.push(document_hash(read));
        }
    }
}

fn document_hash(read: &LeaderRead<'_>) -> u64 {
    xxh3_64_with_seed(read.id.as_bytes(), read.collection.id.into())
}
