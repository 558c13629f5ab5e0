//! The block cache, and the admission policy that makes it scan-resistant.
//!
//! The cache evicts blocks that were used once before those that were used again. In addition, a
//! scan adds only its first blocks unless there is free space, so that large scans do not displace
//! a working set even when they repeat or run concurrently. A block that was refused is admitted if
//! it is read again soon, so that a repeated scan which fits the cache ends up in it.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use quick_cache::{OptionsBuilder, Weighter};
use rustc_hash::FxBuildHasher;

use super::compression::Dictionary;
use super::{BlockKind, TableId};
use crate::{Derived, DerivedCache, Slice};

/// The share of the capacity for blocks that were used again.
const HOT_SHARE: f64 = 0.8;
/// A scan adds blocks until it has visited the capacity divided by this. That is less than the
/// fifth of the cache that is set aside for blocks that were used once.
const SCAN_DIVISOR: u64 = 8;
/// The capacity divided by this never counts as free space, because the cache's shards fill
/// unevenly.
const RESERVE_DIVISOR: u64 = 4;
/// A scan claims free space in steps of at most the capacity divided by this, because concurrent
/// scans see the same free space.
const CLAIM_DIVISOR: u64 = 64;
/// A scan that has used up its `Allowance` rechecks for free space once in this many misses.
const FREE_SPACE_INTERVAL: u32 = 64;
/// Indexes and filters that are pinned outside the cache may use its capacity divided by this.
const PINNED_DIVISOR: u64 = 8;
const PINNED_BYTES_MIN: u64 = 4 << 20;
/// The minimum size of a shard. A shard rejects a block that is larger than itself, and a format 3
/// filter can have 2.4 MB.
const SHARD_BYTES_MIN: u64 = 8 << 20;
const SHARDS_PER_CPU: usize = 4;
/// The cache's bookkeeping overhead per block.
const BLOCK_OVERHEAD_BYTES: usize = 96;
const USUAL_BLOCK_BYTES: u64 = 4 << 10;
/// A scan of up to this share of the capacity becomes cached if it is repeated before such scans have
/// missed as much again.
const REUSE_PERCENT: u64 = 40;
/// A purge visits every cached block, so it waits for one deleted table per this many cached bytes.
const PURGE_BYTES_PER_TABLE: u64 = 64 << 20;
/// Stands for the table in the keys of derived values. No file gets this number.
const DERIVED: TableId = TableId::MAX;

/// Decompressed and validated blocks, by table and offset.
pub(crate) struct BlockCache {
    blocks: Cache<(TableId, u64), Cached, Weight, FxBuildHasher>,
    capacity: u64,
    pinned_bytes: AtomicU64,
    /// The tables whose files are deleted, and whose blocks may still be cached.
    deleted: Mutex<BTreeSet<TableId>>,
    /// A hash table of refused blocks. A slot has 32 bits of the block's hash, and `missed_kib` at
    /// its refusal. It is only a hint, so races are harmless.
    refused: OnceLock<Box<[AtomicU64]>>,
    missed_kib: AtomicU64,
    /// Cache misses since the start, excluding the data blocks that compaction reads.
    pub blocks_read: AtomicU64,
    /// The read system calls that served those misses.
    pub file_reads: AtomicU64,
}

#[derive(Clone)]
pub(super) enum Cached {
    Block(BlockKind, Slice),
    Dictionary(Arc<Dictionary>),
    /// A reader's value, and its size.
    Derived(Derived, usize),
}

#[derive(Clone)]
struct Weight;

impl Weighter<(TableId, u64), Cached> for Weight {
    fn weight(&self, _: &(TableId, u64), cached: &Cached) -> u64 {
        let bytes = match cached {
            Cached::Block(_, bytes) => bytes.len(),
            Cached::Dictionary(dictionary) => dictionary.memory_bytes(),
            Cached::Derived(_, bytes) => *bytes,
        };
        (bytes + BLOCK_OVERHEAD_BYTES) as u64
    }
}

/// A reader's cache admission budget: how many more bytes it may visit and still add data blocks to
/// the cache.
pub(crate) struct Allowance {
    bytes: u64,
    /// How many more bytes it may visit and still add the blocks that were refused recently.
    reuse_bytes: u64,
    refusals: u32,
    pub(super) bypasses_cache: bool,
}

impl Allowance {
    /// An allowance that always admits blocks, for a single point lookup.
    pub fn unlimited() -> Self {
        Self::of(u64::MAX)
    }

    /// Bypasses the cache, for maintenance reads, which are not part of the working set.
    pub fn bypass() -> Self {
        Self {
            bypasses_cache: true,
            ..Self::of(0)
        }
    }

    fn of(bytes: u64) -> Self {
        Self {
            bytes,
            reuse_bytes: 0,
            refusals: 0,
            bypasses_cache: false,
        }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.bytes == 0
    }

    #[inline]
    pub(super) fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes as u64);
        self.reuse_bytes = self.reuse_bytes.saturating_sub(bytes as u64);
    }
}

impl BlockCache {
    pub fn new(capacity: u64) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self::for_cpus(capacity, cpus)
    }

    fn for_cpus(capacity: u64, cpus: usize) -> Self {
        let shards = ((capacity / SHARD_BYTES_MIN) as usize).clamp(1, cpus * SHARDS_PER_CPU);
        let options = OptionsBuilder::new()
            .weight_capacity(capacity)
            .hot_allocation(HOT_SHARE)
            .estimated_items_capacity((capacity / USUAL_BLOCK_BYTES).max(10_000) as usize)
            // Round down to a power of two; the cache would round up and make shards too small.
            .shards(1 << shards.ilog2())
            .build()
            .expect("both capacities are given");
        Self {
            blocks: Cache::with_options(options, Weight, FxBuildHasher, Default::default()),
            capacity,
            pinned_bytes: AtomicU64::new(0),
            deleted: Mutex::default(),
            refused: OnceLock::new(),
            missed_kib: AtomicU64::new(0),
            blocks_read: AtomicU64::new(0),
            file_reads: AtomicU64::new(0),
        }
    }

    pub fn bytes(&self) -> u64 {
        self.blocks.weight()
    }

    /// The allowance of one scan or one series of lookups.
    pub fn allowance(&self) -> Allowance {
        Allowance {
            reuse_bytes: self.capacity / 100 * REUSE_PERCENT,
            ..Allowance::of(self.capacity / SCAN_DIVISOR)
        }
    }

    /// The allowance of one part of a scan of `scan_bytes` in total. If that total exceeds a normal
    /// allowance, the part may use only the cache's free space.
    pub fn allowance_within(&self, scan_bytes: u64) -> Allowance {
        let mut allowance = self.allowance();
        if scan_bytes > allowance.bytes {
            allowance.bytes = 0;
        }
        if scan_bytes > allowance.reuse_bytes {
            allowance.reuse_bytes = 0;
        }
        allowance
    }

    pub fn pinned_bytes(&self) -> u64 {
        self.pinned_bytes.load(Ordering::Relaxed)
    }

    /// Reserves memory for an index or a filter outside the cache; false if there is not enough.
    pub(super) fn pin(&self, bytes: u64) -> bool {
        let limit = (self.capacity / PINNED_DIVISOR).max(PINNED_BYTES_MIN);
        if self.pinned_bytes() + bytes > limit {
            return false;
        }
        self.pinned_bytes.fetch_add(bytes, Ordering::Relaxed);
        true
    }

    pub(super) fn unpin(&self, bytes: u64) {
        self.pinned_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn get(&self, table: TableId, offset: u64) -> Option<Cached> {
        self.blocks.get(&(table, offset))
    }

    pub(super) fn insert(&self, table: TableId, offset: u64, cached: Cached) {
        self.blocks.insert((table, offset), cached);
    }

    pub(super) fn note_deleted(&self, table: TableId) {
        self.deleted.lock().insert(table);
    }

    /// Frees the blocks of deleted tables, if there are enough of those.
    pub fn purge(&self) {
        let mut noted = self.deleted.lock();
        if noted.len() as u64 > self.bytes() / PURGE_BYTES_PER_TABLE {
            let deleted = std::mem::take(&mut *noted);
            drop(noted);
            self.blocks.retain(|(table, _), _| !deleted.contains(table));
        }
    }

    /// Whether a data block that a reader has loaded is to be cached.
    pub(super) fn admits(
        &self,
        allowance: &mut Allowance,
        block: (TableId, u64),
        bytes: usize,
    ) -> bool {
        if allowance.bytes == 0 && allowance.refusals.is_multiple_of(FREE_SPACE_INTERVAL) {
            let usable = self.capacity - self.capacity / RESERVE_DIVISOR;
            let free = usable.saturating_sub(self.bytes());
            allowance.bytes = free.min(self.capacity / CLAIM_DIVISOR);
        }
        if allowance.bytes == 0 {
            allowance.refusals = allowance.refusals.wrapping_add(1);
            allowance.spend(bytes);
            return allowance.reuse_bytes > 0 && self.was_refused_recently(block, bytes);
        }
        allowance.spend(bytes);
        true
    }

    fn was_refused_recently(&self, block: (TableId, u64), bytes: usize) -> bool {
        let count = (self.capacity / USUAL_BLOCK_BYTES).max(1);
        let slots = self
            .refused
            .get_or_init(|| (0..count).map(|_| AtomicU64::new(0)).collect());
        let hash = FxBuildHasher.hash_one(block);
        let slot = &slots[(hash % count) as usize];
        let now =
            (self.missed_kib).fetch_add(bytes.div_ceil(1024) as u64, Ordering::Relaxed) as u32;
        let known = slot.load(Ordering::Relaxed);
        let age_bytes = u64::from(now.wrapping_sub(known as u32)) << 10;
        // A recent refusal keeps its slot, or two blocks of one scan would displace each other forever.
        if known == 0 || age_bytes > self.capacity / 100 * REUSE_PERCENT {
            slot.store(hash >> 32 << 32 | u64::from(now), Ordering::Relaxed);
            return false;
        }
        let is_same = known >> 32 == hash >> 32;
        if is_same {
            slot.store(0, Ordering::Relaxed);
        }
        is_same
    }
}

impl DerivedCache for BlockCache {
    fn find(&self, key: u64) -> Option<Derived> {
        match self.get(DERIVED, key)? {
            Cached::Derived(value, _) => Some(value),
            _ => None,
        }
    }

    fn keep(&self, key: u64, value: Derived, bytes: usize) {
        self.insert(DERIVED, key, Cached::Derived(value, bytes));
    }

    fn capacity_bytes(&self) -> u64 {
        self.capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_filter_stays_cached_on_any_number_of_cpus() {
        let filter = Slice::from(vec![0; 2_400_000]);
        for cpus in [1, 2, 64, 256] {
            for mib in [8, 30, 245, 4_000] {
                let cache = BlockCache::for_cpus(mib << 20, cpus);
                cache.insert(1, 0, Cached::Block(BlockKind::Filter, filter.clone()));
                assert!(cache.get(1, 0).is_some(), "{cpus} CPUs, {mib} MiB");
            }
        }
    }
}
