//! Caches the live entries of key ranges in which scans mostly step over dead ones.
//!
//! Compaction cannot remove old versions and tombstones within the readable window, so an often
//! updated collection and its indexes consist mostly of those. [`dead_ranges`](super::dead_ranges)
//! helps only where the tombstones are contiguous. A scan that meets many dead entries for each live
//! one therefore copies the live ones, and later scans read that copy instead.
//!
//! Invariant: a copy has the entries of its range as of its version, and every later change is in the
//! memtable that was active then, after the copy's mark. So a scan brings a copy up to date from that
//! memtable alone, and a copy lapses when the memtable is sealed or gets a sorted batch.
//!
//! A scan looks for a copy only after it has skipped some entries, and uses one only after it has
//! skipped about as many as updating the copy costs. So a copy at most doubles the cost of any scan.
//! The entries are in the block cache, which may evict them at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::engine::Version;
use crate::lsm::memtable::{self, Mark};
use crate::lsm::order::{Direction, KeyRange, compare, successor};
use crate::lsm::sorted_batch::SortedBatch;
use crate::lsm::view::View;
use crate::{DerivedCache, Slice, SortedEntries};

/// A scan that has skipped fewer entries neither looks for a copy nor leaves one.
pub(crate) const SKIPPED_MIN: u64 = 128;
const COPIES_MAX: usize = 64;
/// A larger range gets several copies.
const COPY_BYTES_MAX: usize = 1 << 20;
/// The memory of an entry while it is collected, beyond its key and value.
const ENTRY_BYTES: usize = 64;
/// An entry is worth copying if it spares this many skips, and one more for each
/// [`BYTES_PER_SKIP`].
const SKIPS_PER_ENTRY: u64 = 4;
const BYTES_PER_SKIP: usize = 256;
/// The entries that are copied before it is known whether that is worthwhile.
const TRIAL_ENTRIES: usize = 16;
/// Updating a copy costs one skip for this many of its entries.
const REWRITTEN_PER_SKIP: u64 = 4;

/// The copies of one engine.
#[derive(Default)]
pub(crate) struct LiveCopies {
    list: Mutex<List>,
}

#[derive(Default)]
struct List {
    /// The most recently used comes last.
    copies: Vec<LiveCopy>,
    next_number: u64,
}

/// Describes a copy, without its entries.
#[derive(Clone)]
pub(crate) struct LiveCopy {
    pub range: KeyRange,
    /// Identifies the copy through its updates.
    number: u64,
    epoch: Epoch,
    as_of: Version,
    entries: usize,
}

/// The entries of a copy as of a version, in the block cache.
struct Contents {
    as_of: Version,
    /// The point in the memtable's history up to which `batch` has all writes.
    mark: Mark,
    batch: Arc<SortedBatch>,
}

/// While this stays the same, all writes are in the history of one memtable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Epoch {
    memtable: u64,
    batches: usize,
}

/// The live entries that a scan has returned since some key.
pub(crate) struct Collector {
    /// The last key that was returned before them.
    after: Slice,
    mark: Mark,
    /// In the order of the scan.
    entries: Vec<(Slice, Slice)>,
    bytes: usize,
    /// The skips that a copy must save to be worthwhile.
    cost: u64,
    skipped_before: u64,
}

/// What a scan reads, and in which direction.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub view: &'a View,
    pub cache: &'a dyn DerivedCache,
    pub direction: Direction,
    pub as_of: Version,
}

impl LiveCopies {
    /// The copy that takes a scan farthest beyond `key`, and the cost of using it, in skips.
    pub fn find(&self, key: &[u8], reader: Reader<'_>) -> Option<(LiveCopy, u64)> {
        let epoch = Epoch::of(reader.view);
        let mut list = self.list.lock();
        let is_usable = |it: &LiveCopy| {
            it.epoch == epoch && it.as_of <= reader.as_of && it.continues(key, reader.direction)
        };
        let usable = list.copies.iter().enumerate().filter(|it| is_usable(it.1));
        let (at, _) = match reader.direction {
            Direction::Forward => usable.max_by_key(|(_, it)| {
                let high = it.range.high.as_ref();
                (high.is_none(), high)
            }),
            Direction::Backward => usable.min_by_key(|(_, it)| &it.range.low),
        }?;
        let copy = list.copies.remove(at);
        list.copies.push(copy.clone());
        drop(list);

        let active = &reader.view.active;
        let written = active.entries_since(active.mark_at(copy.as_of)) as u64;
        let rewritten = copy.entries as u64 * written.min(1);
        Some((copy, written + rewritten / REWRITTEN_PER_SKIP))
    }

    /// The entries of `copy` as of the reader's version; `None` if they were evicted, or another scan
    /// has updated them beyond that version.
    pub fn read(&self, copy: &LiveCopy, reader: Reader<'_>) -> Option<Arc<SortedBatch>> {
        let cached = reader.cache.find(copy.cache_key());
        let Some(contents) = cached.and_then(|it| it.downcast::<Contents>().ok()) else {
            self.list
                .lock()
                .copies
                .retain(|it| it.number != copy.number);
            return None;
        };
        if contents.as_of > reader.as_of {
            return None;
        }
        let active = &reader.view.active;
        let mark = active.mark_at(reader.as_of);
        let written = active.keys_between(contents.mark, mark);
        let changes: BTreeMap<&[u8], Option<&[u8]>> = written
            .filter(|key| copy.contains(key))
            .map(|key| {
                let entry = active.get(key, memtable::hash(key), reader.as_of);
                let entry = entry.expect("it was written before the mark");
                (key, entry.value.as_deref())
            })
            .collect();
        let batch = if changes.is_empty() {
            Arc::clone(&contents.batch)
        } else {
            batch_of(changed(&contents.batch, changes))
        };
        if contents.as_of < reader.as_of || contents.mark != mark {
            self.keep(copy.clone(), mark, &batch, reader);
        }
        Some(batch)
    }

    /// Makes a copy of what `collector` has, if that saves enough of the `skipped` entries of its
    /// scan. `rest` is the scan's range if the scan has reached its end.
    pub fn add(
        &self,
        collector: Collector,
        skipped: u64,
        rest: Option<&KeyRange>,
        reader: Reader<'_>,
    ) {
        if skipped - collector.skipped_before < collector.cost.max(SKIPPED_MIN) {
            return;
        }
        let Collector {
            after, mut entries, ..
        } = collector;
        let Some((last, _)) = entries.last() else {
            return;
        };
        let range = match reader.direction {
            Direction::Forward => KeyRange {
                low: successor(&after),
                high: rest.map_or_else(|| Some(successor(last)), |it| it.high.clone()),
            },
            Direction::Backward => KeyRange {
                low: rest.map_or(last, |it| &it.low).clone(),
                high: Some(after),
            },
        };
        if reader.direction == Direction::Backward {
            entries.reverse();
        }
        let entries = entries.iter().map(|(key, value)| (&key[..], &value[..]));
        let batch = batch_of(entries.collect());

        let epoch = Epoch::of(reader.view);
        let mut list = self.list.lock();
        list.next_number += 1;
        let copy = LiveCopy {
            range,
            number: list.next_number,
            epoch,
            as_of: reader.as_of,
            entries: batch.len(),
        };
        list.copies.retain(|it| it.epoch >= epoch);
        if list.copies.len() == COPIES_MAX {
            list.copies.remove(0);
        }
        list.copies.push(copy.clone());
        drop(list);
        self.keep(copy, collector.mark, &batch, reader);
    }

    fn keep(&self, copy: LiveCopy, mark: Mark, batch: &Arc<SortedBatch>, reader: Reader<'_>) {
        let (as_of, bytes) = (reader.as_of, batch.size() as usize);
        let mut list = self.list.lock();
        // Inserts have made the range too large, so the next scan divides it.
        if bytes > 2 * COPY_BYTES_MAX {
            return list.copies.retain(|it| it.number != copy.number);
        }
        if let Some(listed) = list.copies.iter_mut().find(|it| it.number == copy.number) {
            (listed.as_of, listed.entries) = (as_of, batch.len());
        }
        drop(list);
        let batch = Arc::clone(batch);
        let contents = Arc::new(Contents { as_of, mark, batch });
        reader.cache.keep(copy.cache_key(), contents, bytes);
    }
}

impl LiveCopy {
    fn contains(&self, key: &[u8]) -> bool {
        compare(key, &self.range.low).is_ge() && self.range.ends_after(key)
    }

    /// Whether the range has the keys that a scan reaches right after `key`.
    fn continues(&self, key: &[u8], direction: Direction) -> bool {
        let KeyRange { low, high } = &self.range;
        match direction {
            Direction::Forward => {
                let is_first = || low.strip_suffix(&[0]) == Some(key);
                let is_last = || high.as_ref().is_some_and(|it| *it == successor(key));
                (self.contains(key) || is_first()) && !is_last()
            }
            Direction::Backward => low[..] < *key && high.as_ref().is_none_or(|it| *key <= it[..]),
        }
    }

    /// No two copies share a key, because the factor is odd. Another reader's value has another type.
    fn cache_key(&self) -> u64 {
        self.number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

impl Epoch {
    fn of(view: &View) -> Epoch {
        Epoch {
            memtable: view.active.id(),
            batches: view.active_batches.len(),
        }
    }
}

impl Collector {
    /// Starts after `key`, when the scan has `skipped` entries. `None` if the reader's version is too
    /// old for the invariant.
    pub fn after(key: &[u8], skipped: u64, reader: Reader<'_>) -> Option<Collector> {
        let view = reader.view;
        let batches = view.active_batches.iter().map(|it| it.version);
        let sealed = view.sealed.iter().map(|it| it.version);
        let mut versions = batches.chain(sealed).chain(view.durable);
        versions.all(|it| it <= reader.as_of).then(|| Collector {
            after: key.into(),
            mark: view.active.mark_at(reader.as_of),
            entries: Vec::new(),
            bytes: 0,
            cost: 0,
            skipped_before: skipped,
        })
    }

    /// Adds the next live entry. The value is copied, so that its block is not kept.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        let bytes = key.len() + value.len();
        self.bytes += bytes + ENTRY_BYTES;
        self.cost += SKIPS_PER_ENTRY + (bytes / BYTES_PER_SKIP) as u64;
        self.entries.push((key.into(), value.into()));
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= COPY_BYTES_MAX
    }

    /// Whether the scan, which has now `skipped` entries, meets too few dead ones.
    pub fn is_futile(&self, skipped: u64) -> bool {
        let is_on_trial = self.entries.len() < TRIAL_ENTRIES && self.cost < SKIPPED_MIN;
        !is_on_trial && skipped - self.skipped_before < self.cost
    }
}

/// Version 0 is visible to every reader.
fn batch_of(entries: SortedEntries) -> Arc<SortedBatch> {
    Arc::new(SortedBatch {
        version: 0,
        entries,
    })
}

/// `entries` after `changes`, in which `None` is a deletion.
fn changed(entries: &SortedEntries, changes: BTreeMap<&[u8], Option<&[u8]>>) -> SortedEntries {
    let (mut result, mut old) = (SortedEntries::default(), entries.iter().peekable());
    for (key, value) in changes {
        while let Some((earlier, kept)) = old.next_if(|it| compare(it.0, key).is_le()) {
            if earlier != key {
                result.push(earlier, kept);
            }
        }
        if let Some(value) = value {
            result.push(key, value);
        }
    }
    old.for_each(|(key, value)| result.push(key, value));
    result
}
