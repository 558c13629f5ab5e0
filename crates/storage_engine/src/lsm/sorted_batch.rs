//! A large batch of sorted entries, such as a step of an index build, that bypasses the memtable.
//!
//! It is one flat array, which takes a third of a skip list's memory and needs no search to build.
//! It belongs to the memtable that was active when it was written, and is merged into the same table.
//!
//! Invariant: a batch has no key that its memtable had at that time. So for any key, the memtable's
//! entries are the newest, followed by those of its batches from the last to the first.

use std::ops::Deref;

use crate::SortedEntries;
use crate::engine::Version;
use crate::lsm::order::{Versioned, compare};

/// Sorted entries, all of one version.
pub(crate) struct SortedBatch {
    pub version: Version,
    pub entries: SortedEntries,
}

impl Deref for SortedBatch {
    type Target = SortedEntries;

    fn deref(&self) -> &SortedEntries {
        &self.entries
    }
}

impl SortedBatch {
    /// The entry at a position, unless it is newer than `as_of`.
    pub fn visible(&self, at: usize, as_of: Version) -> Option<Versioned> {
        (self.version <= as_of).then(|| Versioned {
            version: self.version,
            value: Some(self.value(at).into()),
        })
    }

    pub fn get(&self, key: &[u8], as_of: Version) -> Option<Versioned> {
        // A batch usually holds the keys of one index, so most lookups are outside of it.
        if compare(key, self.key(0)?).is_lt() || compare(key, self.last_key()?).is_gt() {
            return None;
        }
        let at = Some(self.rank(key)).filter(|at| self.key(*at) == Some(key))?;
        self.visible(at, as_of)
    }
}

/// The entries of several batches in table order.
pub(crate) struct Merged<'a> {
    /// The next key, age and position of each batch that has entries left, in descending order.
    heads: Vec<(&'a [u8], usize, usize, &'a SortedBatch)>,
}

impl<'a> Merged<'a> {
    /// Takes the batches from the newest to the oldest.
    pub fn new(batches: impl Iterator<Item = &'a SortedBatch>) -> Self {
        let mut heads = Vec::from_iter(
            batches
                .enumerate()
                .filter_map(|(age, it)| Some((it.key(0)?, age, 0, it))),
        );
        heads.sort_by_key(|it| std::cmp::Reverse((it.0, it.1)));
        Self { heads }
    }

    /// The next entry, if its key is below `end`.
    #[inline]
    pub fn next_before(&mut self, end: Option<&[u8]>) -> Option<(&'a [u8], Version, &'a [u8])> {
        let (key, age, at, batch) = self
            .heads
            .pop_if(|it| end.is_none_or(|end| compare(it.0, end).is_lt()))?;
        if let Some(next) = batch.key(at + 1) {
            let later = self
                .heads
                .iter()
                .rposition(|it| compare(it.0, next).then(it.1.cmp(&age)).is_gt());
            self.heads
                .insert(later.map_or(0, |it| it + 1), (next, age, at + 1, batch));
        }
        Some((key, batch.version, batch.value(at)))
    }
}
