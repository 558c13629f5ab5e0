//! Keeps the columns of segments in the engine's cache, for as long as their documents are
//! unchanged. See `state_machine::ReadableState::records_written_at`.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use query_language::batch::{ColumnPath, Vector};
use state_machine::DerivedCache;

/// The memory of an entry beside its vector, with its path, which a program keeps short.
const ENTRY_BYTES: usize = 512;
/// After vectors were of no use to a query, this many with the same columns do not try them.
const SKIPPED_QUERIES: u32 = 32;

/// The documents with the record ids `first..first + width`, since their last write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentVersion {
    pub collection_id: u32,
    pub first: u64,
    pub width: u64,
    pub written_at: u64,
}

/// A column of any segment.
#[derive(Clone, PartialEq)]
pub(super) struct ColumnKey {
    /// `None` for the record ids, relative to the segment's first.
    pub path: Option<Arc<ColumnPath>>,
    hash: u64,
}

struct Entry {
    segment: SegmentVersion,
    column: ColumnKey,
    vector: Arc<Vector>,
}

impl ColumnKey {
    pub fn new(path: Option<&ColumnPath>) -> ColumnKey {
        ColumnKey {
            hash: hash_of(&path),
            path: path.cloned().map(Arc::new),
        }
    }

    pub fn find(&self, cache: &dyn DerivedCache, segment: SegmentVersion) -> Option<Arc<Vector>> {
        let found = cache.find(self.key(segment))?;
        let entry = found.downcast_ref::<Entry>()?;
        (entry.segment == segment && entry.column == *self).then(|| Arc::clone(&entry.vector))
    }

    pub fn keep(&self, cache: &dyn DerivedCache, segment: SegmentVersion, vector: &Arc<Vector>) {
        let entry = Entry {
            segment,
            column: self.clone(),
            vector: Arc::clone(vector),
        };
        cache.keep(
            self.key(segment),
            Arc::new(entry),
            ENTRY_BYTES + vector.bytes(),
        );
    }

    /// A new version of a column replaces the old one.
    fn key(&self, segment: SegmentVersion) -> u64 {
        let collection = splitmix::mix64(self.hash ^ u64::from(segment.collection_id));
        splitmix::mix64(collection ^ segment.first)
    }
}

/// The last query that filtered a collection by some columns. It affects only speed.
pub(super) struct LastUse {
    as_of: u64,
    skips: AtomicU32,
}

impl LastUse {
    /// Records a query at `as_of`. Unless it should read documents, returns the record and the index
    /// at which the previous query ran.
    pub fn exchange(
        cache: &dyn DerivedCache,
        columns: (u32, &[ColumnPath]),
        as_of: u64,
    ) -> Option<(Arc<LastUse>, u64)> {
        let key = hash_of(&columns);
        let previous = cache.find(key).and_then(|it| it.downcast::<LastUse>().ok());
        if let Some(previous) = &previous {
            let count_down = |skips: u32| skips.checked_sub(1);
            let (skips, order) = (&previous.skips, Ordering::Relaxed);
            if skips.fetch_update(order, order, count_down).is_ok() {
                return None;
            }
            if previous.as_of >= as_of {
                return Some((Arc::clone(previous), as_of));
            }
        }
        let skips = AtomicU32::new(0);
        let this = Arc::new(LastUse { as_of, skips });
        cache.keep(key, this.clone(), ENTRY_BYTES);
        Some((this, previous?.as_of))
    }

    /// Notes that the query had to read documents anyway.
    pub fn was_useless(&self) {
        self.skips.store(SKIPPED_QUERIES, Ordering::Relaxed);
    }
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
