//! Keeps the columns of segments in the engine's cache, each with the snapshot that it stems from.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use query_language::batch::{ColumnPath, Extracted, Vector};
use state_machine::{DerivedCache, STAMPED_RECORDS};

/// The memory of an entry beside its values, with its path, which a program keeps short.
const ENTRY_BYTES: usize = 512 + size_of::<Records>();
/// After vectors were of no use to a query, this many with the same columns do not try them.
const SKIPPED_QUERIES: u32 = 32;

/// The documents with the record ids `first..first + width`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Segment {
    pub collection_id: u32,
    pub first: u64,
    pub width: u64,
}

/// A column of any segment.
#[derive(Clone, PartialEq)]
pub(super) struct ColumnKey {
    /// `None` for the record ids, relative to the segment's first.
    pub path: Option<Arc<ColumnPath>>,
    hash: u64,
}

/// A column of one segment in the snapshot at `as_of`.
pub(super) struct CachedColumn {
    segment: Segment,
    key: ColumnKey,
    pub as_of: u64,
    pub records: Records,
    pub values: Extracted,
}

/// The record ids that have a document, relative to the segment's first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Records([u64; STAMPED_RECORDS as usize / 64]);

impl ColumnKey {
    pub fn new(path: Option<&ColumnPath>) -> ColumnKey {
        ColumnKey {
            hash: hash_of(&path),
            path: path.cloned().map(Arc::new),
        }
    }

    pub fn find(&self, cache: &dyn DerivedCache, segment: Segment) -> Option<Arc<CachedColumn>> {
        let found = cache.find(self.key(segment))?;
        let found = found.downcast::<CachedColumn>().ok()?;
        (found.segment == segment && found.key == *self).then_some(found)
    }

    pub fn keep(
        &self,
        cache: &dyn DerivedCache,
        (segment, as_of): (Segment, u64),
        records: Records,
        values: Extracted,
    ) {
        let bytes = ENTRY_BYTES + values.bytes();
        let column = CachedColumn {
            segment,
            key: self.clone(),
            as_of,
            records,
            values,
        };
        cache.keep(self.key(segment), Arc::new(column), bytes);
    }

    /// A new version of a column replaces the old one.
    fn key(&self, segment: Segment) -> u64 {
        let collection = splitmix::mix64(self.hash ^ u64::from(segment.collection_id));
        splitmix::mix64(collection ^ segment.first)
    }
}

impl Records {
    pub fn len(&self) -> usize {
        self.0.iter().map(|it| it.count_ones() as usize).sum()
    }

    pub fn contains(&self, offset: u64) -> bool {
        self.0[offset as usize / 64] & (1 << (offset % 64)) != 0
    }

    pub fn set(&mut self, offset: u64, is_present: bool) {
        let word = &mut self.0[offset as usize / 64];
        *word = (*word & !(1 << (offset % 64))) | (u64::from(is_present) << (offset % 64));
    }

    /// The position of the record's document among the segment's; empty if it has none.
    pub fn position(&self, offset: u64) -> Range<usize> {
        let (whole, rest) = self.0.split_at(offset as usize / 64);
        let partial = rest[0] & ((1 << (offset % 64)) - 1);
        let before: u32 = whole
            .iter()
            .chain([&partial])
            .map(|it| it.count_ones())
            .sum();
        before as usize..before as usize + usize::from(self.contains(offset))
    }

    /// The column of the record ids.
    pub fn column(&self) -> Extracted {
        let mut ids = Vec::with_capacity(self.len());
        ids.extend(
            (0..STAMPED_RECORDS)
                .filter(|it| self.contains(*it))
                .map(|it| it as i32),
        );
        Extracted::of_documents(Vector::Int32(ids))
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
