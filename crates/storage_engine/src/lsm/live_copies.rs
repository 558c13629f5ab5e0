//! Caches the live entries of key ranges in which scans mostly step over dead ones.
//!
//! Compaction cannot remove old versions and tombstones within the readable window, so an often
//! updated collection and its indexes consist mostly of those. The cache of
//! [dead ranges](super::dead_ranges) helps only where the tombstones are contiguous. A scan that
//! skips many dead entries for each live one therefore copies the live ones, and later scans read
//! that copy instead.
//!
//! Invariant: a copy has the entries of its range as of its version, and every later change is in
//! the memtable that was active then, after the copy's mark. So a scan updates a copy from that
//! memtable alone, and a copy is invalidated when the memtable is sealed or gets a sorted batch.
//!
//! A scan uses a copy only after it has skipped entries at about the cost of updating the copy, so
//! a short scan never does much more work than without it. The entries are in the block cache,
//! which may evict them at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::engine::Version;
use crate::lsm::memtable::{self, Mark};
use crate::lsm::order::{Direction, KeyRange, compare, successor};
use crate::lsm::sorted_batch::SortedBatch;
use crate::lsm::view::View;
use crate::{DerivedCache, Slice, SortedEntries};

/// A scan that has skipped fewer entries neither looks for a copy nor caches one.
pub(crate) const SKIPPED_MIN: u64 = 128;
const COPIES_MAX: usize = 64;
/// A larger range gets several copies. Inserts may grow a copy to twice this size.
const COPY_BYTES_MAX: usize = 1 << 20;
/// A scan caches no more copies once it has read or cached the cache's capacity divided by this, or
/// a quarter of the list. Otherwise a long scan would evict them before its next run.
const CACHE_DIVISOR: u64 = 16;
const SCAN_BYTES_MAX: usize = COPIES_MAX / 4 * COPY_BYTES_MAX;
const VALUE_BYTES_MAX: usize = 64 << 10;
/// The memory of an entry while it is collected, beyond its key and value.
const ENTRY_BYTES: usize = 64;
/// An entry is worth copying if it saves this many skips, and one more for each
/// [`BYTES_PER_SKIP`].
const SKIPS_PER_ENTRY: u64 = 4;
const BYTES_PER_SKIP: usize = 256;
/// The entries that are copied before it is known whether that is worthwhile.
const SAMPLE_ENTRIES: usize = 16;
/// Rewriting an entry costs this many times less than collecting it.
const REWRITES_PER_COPY: u64 = 8;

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
    /// Selects the key in the cache, so that a new copy replaces the entries of an unlisted one.
    slot: u64,
    epoch: Epoch,
    as_of: Version,
    /// The cost of applying any change, in skips.
    rewrite_cost: u64,
}

/// The entries of a copy as of a version, in the block cache.
struct Contents {
    number: u64,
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
    bytes_max: usize,
    /// The skips that a copy must save to be worthwhile.
    cost: u64,
    skipped_before: u64,
}

/// The view, version and direction of a scan.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub view: &'a View,
    pub cache: &'a dyn DerivedCache,
    pub direction: Direction,
    pub as_of: Version,
    /// The active memtable's history when the scan began.
    pub began_at: Mark,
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
        let cost = written + copy.rewrite_cost * written.min(1);
        Some((copy, cost))
    }

    /// The entries of `copy` as of the reader's version; `None` if they were evicted, or another
    /// scan has updated them beyond that version.
    pub fn read(&self, copy: &LiveCopy, reader: Reader<'_>) -> Option<Arc<SortedBatch>> {
        let cached = reader.cache.find(copy.cache_key());
        let cached = cached.and_then(|it| it.downcast::<Contents>().ok());
        let Some(contents) = cached.filter(|it| it.number == copy.number) else {
            self.remove(copy);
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
            Some(Arc::clone(&contents.batch))
        } else {
            batch_of(&changed(&contents.batch, changes))
        };
        match &batch {
            // Inserts have made the range too large, so the scan divides it again.
            None => self.remove(copy),
            Some(_) if contents.as_of == reader.as_of && contents.mark == mark => {}
            Some(batch) => self.keep(copy, mark, batch, reader),
        }
        batch
    }

    /// Caches the entries of `collector`, if that saves enough of the `skipped` entries of its
    /// scan. `rest` is the scan's range if the scan has reached its end.
    pub fn add(
        &self,
        collector: Collector,
        skipped: u64,
        rest: Option<&KeyRange>,
        reader: Reader<'_>,
    ) {
        let saves_enough = skipped - collector.skipped_before >= collector.cost.max(SKIPPED_MIN);
        let Some((last, _)) = collector.entries.last().filter(|_| saves_enough) else {
            return;
        };
        let entries = collector.entries.iter();
        let mut entries = Vec::from_iter(entries.map(|(key, value)| (&key[..], &value[..])));
        let range = match reader.direction {
            Direction::Forward => KeyRange {
                low: successor(&collector.after),
                high: rest.map_or_else(|| Some(successor(last)), |it| it.high.clone()),
            },
            Direction::Backward => {
                entries.reverse();
                KeyRange {
                    low: rest.map_or(last, |it| &it.low).clone(),
                    high: Some(collector.after.clone()),
                }
            }
        };
        if let Some(batch) = batch_of(&entries) {
            let copy = self.list.lock().add(range, reader);
            self.keep(&copy, collector.mark, &batch, reader);
        }
    }

    fn keep(&self, copy: &LiveCopy, mark: Mark, batch: &Arc<SortedBatch>, reader: Reader<'_>) {
        let (number, as_of, bytes) = (copy.number, reader.as_of, batch.size() as usize);
        let mut list = self.list.lock();
        // Otherwise its slot may belong to another copy by now.
        let Some(listed) = list.copies.iter_mut().find(|it| it.number == number) else {
            return;
        };
        listed.as_of = as_of;
        listed.rewrite_cost = cost_of(batch.len(), bytes) / REWRITES_PER_COPY;
        drop(list);
        let contents = Contents {
            number,
            as_of,
            mark,
            batch: Arc::clone(batch),
        };
        let cache = reader.cache;
        cache.keep(copy.cache_key(), Arc::new(contents), bytes);
    }

    fn remove(&self, copy: &LiveCopy) {
        let copies = &mut self.list.lock().copies;
        copies.retain(|it| it.number != copy.number);
    }
}

impl List {
    /// Lists a new copy in place of those that are invalid or lie within it.
    fn add(&mut self, range: KeyRange, reader: Reader<'_>) -> LiveCopy {
        let epoch = Epoch::of(reader.view);
        let is_within = |it: &KeyRange| {
            let ends_within = |end: &Slice| it.high.as_ref().is_some_and(|it| it <= end);
            range.low <= it.low && range.high.as_ref().is_none_or(ends_within)
        };
        self.copies
            .retain(|it| it.epoch > epoch || it.epoch == epoch && !is_within(&it.range));
        if self.copies.len() == COPIES_MAX {
            self.copies.remove(0);
        }
        let is_free = |slot: &u64| self.copies.iter().all(|it| it.slot != *slot);
        self.next_number += 1;
        let copy = LiveCopy {
            range,
            number: self.next_number,
            slot: (0..COPIES_MAX as u64).find(is_free).expect("one was freed"),
            epoch,
            as_of: reader.as_of,
            rewrite_cost: 0,
        };
        self.copies.push(copy.clone());
        copy
    }
}

impl Reader<'_> {
    /// The bytes of copies, read or cached, after which a scan caches no more.
    pub fn bytes_max(self) -> usize {
        SCAN_BYTES_MAX.min((self.cache.capacity_bytes() / CACHE_DIVISOR) as usize)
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

    /// A value of another user of the cache has another type, so a collision is only a miss.
    fn cache_key(&self) -> u64 {
        (self.slot + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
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
    /// Starts after `key`, when the scan has `skipped` entries, and collects at most about
    /// `bytes_max`. `None` if the reader's version is too old for the invariant.
    pub fn after(
        key: &[u8],
        skipped: u64,
        bytes_max: usize,
        reader: Reader<'_>,
    ) -> Option<Collector> {
        let view = reader.view;
        let batches = view.active_batches.iter().map(|it| it.version);
        let sealed = view.sealed.iter().map(|it| it.version);
        let mut versions = batches.chain(sealed).chain(view.durable);
        versions.all(|it| it <= reader.as_of).then(|| Collector {
            after: key.into(),
            // The scan may miss a write at its own version that came after it began.
            mark: view.active.mark_at(reader.as_of).earlier(reader.began_at),
            entries: Vec::new(),
            bytes: 0,
            bytes_max: bytes_max.min(COPY_BYTES_MAX),
            cost: 0,
            skipped_before: skipped,
        })
    }

    /// Adds the next live entry, at which the scan has `skipped` entries. Returns false if a copy
    /// would not be worthwhile. The value is copied, so that its block is not kept.
    pub fn push(&mut self, key: &[u8], value: &[u8], skipped: u64) -> bool {
        self.cost += cost_of(1, key.len() + value.len());
        let is_sample = self.entries.len() < SAMPLE_ENTRIES && self.cost < SKIPPED_MIN;
        let is_worthwhile = value.len() <= VALUE_BYTES_MAX
            && (is_sample || skipped - self.skipped_before >= self.cost);
        if is_worthwhile {
            self.bytes += key.len() + value.len() + ENTRY_BYTES;
            self.entries.push((key.into(), value.into()));
        }
        is_worthwhile
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    /// Whether `copy`, which has the scan's current key, also has all that were collected.
    pub fn is_within(&self, copy: &LiveCopy, direction: Direction) -> bool {
        copy.continues(&self.after, direction)
    }
}

/// The size of a copy, as [`Collector::bytes`] counts it.
pub(crate) fn collected_bytes(copy: &SortedEntries) -> usize {
    copy.content_bytes() + copy.len() * ENTRY_BYTES
}

/// The cost of copying entries, in skips.
fn cost_of(entries: usize, bytes: usize) -> u64 {
    SKIPS_PER_ENTRY * entries as u64 + (bytes / BYTES_PER_SKIP) as u64
}

/// `None` if the entries are too large for a copy.
fn batch_of(sorted: &[(&[u8], &[u8])]) -> Option<Arc<SortedBatch>> {
    let bytes = sorted.iter().map(|it| it.0.len() + it.1.len()).sum();
    (bytes <= 2 * COPY_BYTES_MAX).then(|| {
        let mut entries = SortedEntries::default();
        entries.reserve(sorted.len(), bytes);
        for (key, value) in sorted {
            entries.push(key, value);
        }
        // Version 0 is visible to every reader.
        let version = 0;
        Arc::new(SortedBatch { version, entries })
    })
}

/// `entries` after `changes`, in which `None` is a deletion.
fn changed<'e>(
    entries: &'e SortedEntries,
    changes: BTreeMap<&'e [u8], Option<&'e [u8]>>,
) -> Vec<(&'e [u8], &'e [u8])> {
    let mut result = Vec::with_capacity(entries.len() + changes.len());
    let mut old = entries.iter().peekable();
    for (key, value) in changes {
        while let Some(entry) = old.next_if(|it| compare(it.0, key).is_le()) {
            result.extend((entry.0 != key).then_some(entry));
        }
        result.extend(value.map(|value| (key, value)));
    }
    result.extend(old);
    result
}
