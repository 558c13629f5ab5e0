//! Tells a document on which this member and the leader differ from one that has only changed since
//! the leader read it.
//!
//! Both make a step's digest differ. After a change, every member ends the entry, the leader
//! included. After a difference, the leader applies and acknowledges all of it, so the others must
//! skip that document alone. From format 8 on, a step names the log index at which the leader read.
//! If this member held other contents at that index, the two have diverged.
//!
//! This is the one place where apply uses more than the entry and the current state: old versions
//! may be gone, and the known differences are forgotten at a restart. Members with equal data find
//! no difference either way, so they stay equal.

use std::cell::RefCell;
use std::collections::BTreeSet;

use storage_engine::StorageFault;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::catalog::{CollectionEntry, IdKey};
use crate::command::Digest;
use crate::limits::READABLE_WINDOW;
use crate::reader::Reader;

/// About 1 MiB of hashes. Further documents are not remembered.
const KNOWN_MAX: usize = 1 << 16;

/// A read of the leader whose digest does not match the current document.
pub(crate) struct LeaderRead<'a> {
    pub collection: &'a CollectionEntry,
    pub id: &'a IdKey,
    pub digest: Option<Digest>,
    pub read_at: Option<u64>,
    pub now_ms: i64,
}

/// Checks the leader's reads against this member's old versions.
pub(crate) struct Differences {
    reader: Reader,
    known: RefCell<Known>,
}

/// The documents that were found to differ. The leader's pending versions of them differ too.
#[derive(Default)]
struct Known {
    /// The log index and term at which the last was met.
    position: (u64, u64),
    documents: BTreeSet<u64>,
}

impl Differences {
    pub(crate) fn new(reader: Reader) -> Self {
        let known = RefCell::default();
        Differences { reader, known }
    }

    /// Whether `read`, of the entry at `index` and `term`, shows that the leader has another
    /// document than this member. False if that cannot be decided.
    pub(super) fn is_shown_by(
        &self,
        read: &LeaderRead<'_>,
        (index, term): (u64, u64),
    ) -> Result<bool, StorageFault> {
        // Some members may still have versions from before the window; all should decide alike.
        let is_recent = |earlier: u64| index.saturating_sub(earlier) <= READABLE_WINDOW;
        let mut known = self.known.borrow_mut();
        if known.position.1 != term || !is_recent(known.position.0) {
            known.documents.clear();
        }
        let document = xxh3_64_with_seed(read.id.as_bytes(), read.collection.id.into());
        let differs = match read.read_at {
            Some(read_at) => is_recent(read_at) && self.differed_at(read_at, read)?,
            None => known.documents.contains(&document),
        };
        if differs && known.documents.len() < KNOWN_MAX {
            known.position = (index, term);
            known.documents.insert(document);
        }
        Ok(differs)
    }

    fn differed_at(&self, index: u64, read: &LeaderRead<'_>) -> Result<bool, StorageFault> {
        let Some(snapshot) = self.reader.snapshot_at(index)? else {
            return Ok(false);
        };
        // The name may have belonged to another collection then.
        let collection = snapshot.collection(&read.collection.namespace);
        let Some(collection) = collection.filter(|it| it.id == read.collection.id) else {
            return Ok(false);
        };
        let stored = collection.find_by_id(read.id, |key| snapshot.get_key(key))?;
        Ok(stored.map(|it| Digest::of_document(&it.bytes, read.now_ms)) != read.digest)
    }
}
