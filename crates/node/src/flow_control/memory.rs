//! The memory budget of a node, and its division among components.
//!
//! Each component gets a share of the budget, capped where more would only lengthen a queue, and
//! the block cache gets the rest. Nothing is allocated in advance. When a component reaches its
//! share, work is throttled or rejected as overload. `docs/reference/resources.md` has the table.
//! Higher crates enforce the shares for messages, queries and cursors.

const MIB: u64 = 1 << 20;

/// The smallest budget. A message or entry that is larger than its component's share is processed
/// alone, and temporarily exceeds that share.
pub const MEMORY_BYTES_MIN: u64 = 128 * MIB;
/// The budget where the size of the machine is unknown or irrelevant.
pub const MEMORY_BYTES_DEFAULT: u64 = 1024 * MIB;

/// The memtables' share. This and the following shares are percentages of the budget.
const MEMTABLES: u64 = 12;
/// The in-memory index of the entries' locations in the WAL.
const LOG_INDEX: u64 = 2;
/// SSTable indexes and filters, which stay in memory. They grow with the data, by a few KiB per
/// table.
const TABLES: u64 = 4;
/// Entries that are not synced yet, either by a majority or by the leader itself.
const UNSYNCED: u64 = 12;
const UNAPPLIED: u64 = 6;
const ENTRY_CACHE: u64 = 2;
const PEERS: u64 = 4;
const MESSAGES: u64 = 14;
const QUERIES: u64 = 14;
const CURSORS: u64 = 4;
/// The program's code and threads, and allocator fragmentation.
const PROGRAM: u64 = 4;

const QUEUES: u64 = UNSYNCED + UNAPPLIED + ENTRY_CACHE + PEERS;
const UNCAPPED: u64 = LOG_INDEX + TABLES + QUERIES + CURSORS + PROGRAM;
// The block cache gets at least a fifth.
const _: () = assert!(MEMTABLES + QUEUES + MESSAGES + UNCAPPED <= 80);

/// The budget at which the queues stop growing: longer ones add latency and no throughput.
const QUEUES_BUDGET_MAX: u64 = 2048 * MIB;
/// The budget at which the share of messages stops growing.
const MESSAGES_BUDGET_MAX: u64 = 8192 * MIB;
/// Bounds of the cap on client threads: even the smallest budget allows the minimum, and no more
/// than the maximum are started by default.
const WORKER_THREADS_MIN: usize = 4;
const WORKER_THREADS_MAX: usize = 64;
/// The budget per client thread, each of which may hold copies of a 16 MiB document.
const BYTES_PER_WORKER_THREAD: u64 = 128 * MIB;

/// Full memtables that may wait to be flushed, besides the active one.
pub const SEALED_MEMTABLES_MAX: usize = 8;
/// The maximum memtable size, which bounds the WAL replay after a crash. Small budgets use smaller
/// memtables.
const MEMTABLE_BYTES_MAX: u64 = 8 * MIB;
/// A memtable's real memory use as a percentage of the size that the engine counts. The overhead is
/// each entry's node and the allocator's rounding.
const MEMTABLE_OVERHEAD: u64 = 135;
/// The maximum number of voting followers.
const FOLLOWERS_MAX: u64 = (consensus::VOTERS_MAX - 1) as u64;
/// The maximum bytes of entries that the leader sends in one append.
pub const APPEND_BYTES_MAX: usize = 1 << 20;
/// The lower bound of the in-flight limit per follower. It keeps replication pipelined even with a
/// small budget.
const INFLIGHT_BYTES_MIN: usize = 2 * APPEND_BYTES_MAX;

const fn share(bytes: u64, percent: u64) -> u64 {
    bytes / 100 * percent
}

const _: () = {
    let least = MEMORY_BYTES_MIN;
    assert!(MEMORY_BYTES_MIN <= MEMORY_BYTES_DEFAULT);
    assert!(share(least, QUERIES) > state_machine::limits::DOCUMENT_BYTES_MAX as u64);
    // The smallest budget covers the two followers of a usual cluster.
    assert!(share(least, PEERS) >= 2 * INFLIGHT_BYTES_MIN as u64);
    // Memtables reach their maximum size with the default budget, so a larger budget does not make
    // replay longer.
    let tables = SEALED_MEMTABLES_MAX as u64 + 1;
    let all = MEMTABLE_BYTES_MAX * tables / 100 * MEMTABLE_OVERHEAD;
    assert!(all <= share(MEMORY_BYTES_DEFAULT, MEMTABLES));
};

/// The default limit for search indexes on a machine or cgroup with this much memory. They are
/// outside the [`MemoryBudget`], which would otherwise shrink for deployments that have none.
pub fn search_memory_default(limit_bytes: Option<u64>) -> u64 {
    limit_bytes.map_or(MEMORY_BYTES_DEFAULT, |bytes| bytes / 4)
}

/// A node's memory budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    bytes: u64,
    /// Overrides the block cache's share.
    cache_bytes: Option<u64>,
    /// Overrides the memtable size that follows from the share.
    memtable_bytes: Option<u64>,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        MemoryBudget {
            bytes: MEMORY_BYTES_DEFAULT,
            cache_bytes: None,
            memtable_bytes: None,
        }
    }
}

impl MemoryBudget {
    /// A budget of `bytes`, but at least [`MEMORY_BYTES_MIN`].
    pub fn new(bytes: u64) -> Self {
        MemoryBudget {
            bytes: bytes.max(MEMORY_BYTES_MIN),
            ..MemoryBudget::default()
        }
    }

    /// The default for a machine or cgroup with this much memory: a quarter, so that three members
    /// fit on one machine and the page cache has room. On a small machine the budget is up to half
    /// of the memory.
    pub fn for_machine(limit_bytes: Option<u64>) -> Self {
        MemoryBudget::new(limit_bytes.map_or(MEMORY_BYTES_DEFAULT, |limit| {
            (limit / 2).min(MEMORY_BYTES_DEFAULT).max(limit / 4)
        }))
    }

    /// The default number of threads that serve clients: one per CPU, as far as memory allows.
    pub fn worker_threads(self, cpus: usize) -> usize {
        let affordable = usize::try_from(self.bytes / BYTES_PER_WORKER_THREAD);
        let affordable = affordable.unwrap_or(usize::MAX);
        cpus.clamp(1, affordable.clamp(WORKER_THREADS_MIN, WORKER_THREADS_MAX))
    }

    /// Overrides the block cache size, without changing the other shares.
    pub fn with_cache(self, bytes: u64) -> Self {
        MemoryBudget {
            cache_bytes: Some(bytes),
            ..self
        }
    }

    /// Overrides the memtable size, without changing the other shares.
    pub fn with_memtables(self, bytes: u64) -> Self {
        MemoryBudget {
            memtable_bytes: Some(bytes),
            ..self
        }
    }

    /// The total budget, including overrides.
    pub fn bytes(self) -> u64 {
        let shares = self.memtables_share() + self.cache_share();
        let own = self.memtables_limit().saturating_add(self.cache_bytes());
        (self.bytes - shares).saturating_add(own)
    }

    fn memtables_share(self) -> u64 {
        let all = MEMTABLE_BYTES_MAX * (SEALED_MEMTABLES_MAX as u64 + 1);
        share(self.bytes, MEMTABLES).min(MemoryBudget::memtables_bytes(all))
    }

    fn queue_share(self, percent: u64) -> u64 {
        share(self.bytes.min(QUEUES_BUDGET_MAX), percent)
    }

    fn messages_share(self) -> u64 {
        share(self.bytes.min(MESSAGES_BUDGET_MAX), MESSAGES)
    }

    fn cache_share(self) -> u64 {
        let capped = self.memtables_share() + self.queue_share(QUEUES) + self.messages_share();
        self.bytes - capped - share(self.bytes, UNCAPPED)
    }

    fn memtables_limit(self) -> u64 {
        let own = self.memtable_bytes.map(|bytes| {
            let all = bytes.saturating_mul(SEALED_MEMTABLES_MAX as u64 + 1);
            MemoryBudget::memtables_bytes(all)
        });
        own.unwrap_or(self.memtables_share())
    }

    /// The limit of each component, under its name in the metrics.
    pub fn parts(self) -> [(&'static str, u64); 11] {
        let of = |percent| share(self.bytes, percent);
        [
            ("memtables", self.memtables_limit()),
            ("block_cache", self.cache_bytes()),
            ("tables", of(TABLES)),
            ("log_index", of(LOG_INDEX)),
            ("unsynced", self.queue_share(UNSYNCED)),
            ("unapplied", self.queue_share(UNAPPLIED)),
            ("entry_cache", self.queue_share(ENTRY_CACHE)),
            ("peers", self.queue_share(PEERS)),
            ("messages", self.messages_share()),
            ("queries", of(QUERIES)),
            ("cursors", of(CURSORS)),
        ]
    }

    /// The counted size at which a memtable is sealed.
    pub fn memtable_bytes(self) -> u64 {
        let tables = SEALED_MEMTABLES_MAX as u64 + 1;
        let share = share(self.bytes, MEMTABLES) / tables * 100 / MEMTABLE_OVERHEAD;
        self.memtable_bytes.unwrap_or(share.min(MEMTABLE_BYTES_MAX))
    }

    /// The real memory use of memtables with `counted` bytes.
    pub fn memtables_bytes(counted: u64) -> u64 {
        (counted / 100).saturating_mul(MEMTABLE_OVERHEAD)
    }

    /// The size of the block cache.
    pub fn cache_bytes(self) -> u64 {
        self.cache_bytes.unwrap_or(self.cache_share())
    }

    /// The maximum number of entries that the WAL's in-memory index may hold.
    pub fn log_entries_max(self) -> u64 {
        share(self.bytes, LOG_INDEX) / write_ahead_log::INDEX_BYTES_PER_ENTRY
    }

    /// Bounds of the queues between a node's threads.
    pub fn queues(self) -> QueueLimits {
        let of = |percent| usize::try_from(self.queue_share(percent)).unwrap_or(usize::MAX);
        QueueLimits {
            uncommitted_bytes: of(UNSYNCED) / 2,
            unsynced_bytes: of(UNSYNCED),
            unapplied_bytes: of(UNAPPLIED),
            entry_cache_bytes: of(ENTRY_CACHE),
            inflight_bytes: (of(PEERS) / FOLLOWERS_MAX as usize).max(INFLIGHT_BYTES_MIN),
        }
    }

    /// Bytes of large messages and replies that all connections together may hold.
    pub fn message_bytes(self) -> usize {
        usize::try_from(self.messages_share()).unwrap_or(usize::MAX)
    }

    /// Bytes that sorts and groups of all queries together may hold.
    pub fn query_bytes(self) -> usize {
        usize::try_from(share(self.bytes, QUERIES)).unwrap_or(usize::MAX)
    }

    /// Bytes that small idle cursors may hold together. Large ones count as queries.
    pub fn cursor_bytes(self) -> usize {
        usize::try_from(share(self.bytes, CURSORS)).unwrap_or(usize::MAX)
    }
}

/// Bounds of the queues between a node's threads, in bytes of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueLimits {
    /// The limit on entries that are proposed but not committed.
    pub uncommitted_bytes: usize,
    /// The limit on entries that the leader has not synced yet, while faster members keep
    /// committing.
    pub unsynced_bytes: usize,
    /// The limit on entries that wait to be applied. A member at this limit accepts no new entries.
    pub unapplied_bytes: usize,
    /// The size of the leader's cache of entries for followers.
    pub entry_cache_bytes: usize,
    /// The limit on entries in flight to one follower.
    pub inflight_bytes: usize,
}

impl Default for QueueLimits {
    fn default() -> Self {
        MemoryBudget::default().queues()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_fit_the_budget_and_each_meets_its_minimum() {
        for mib in [0, 128, 200, 512, 700, 1024, 4096, 1 << 20] {
            let budget = MemoryBudget::new(mib * MIB);
            let parts: u64 = budget.parts().iter().map(|(_, bytes)| bytes).sum();
            assert!(parts < budget.bytes(), "{mib}");
            let memtables = budget.memtable_bytes() * (SEALED_MEMTABLES_MAX as u64 + 1);
            assert!(MemoryBudget::memtables_bytes(memtables) <= budget.parts()[0].1);
            let queues = budget.queues();
            assert!(queues.uncommitted_bytes < queues.unsynced_bytes);
            assert!(queues.inflight_bytes >= APPEND_BYTES_MAX);
            assert!(budget.cursor_bytes() >= 5 << 20);
        }
    }

    #[test]
    fn overriding_one_share_leaves_the_others_unchanged() {
        let budget = MemoryBudget::new(1000 * MIB);
        let own = budget.with_cache(2048 * MIB).with_memtables(MIB);
        assert_eq!(own.cache_bytes(), 2048 * MIB);
        assert_eq!(own.memtable_bytes(), MIB);
        assert_eq!(own.parts()[1], ("block_cache", 2048 * MIB));
        assert_eq!(own.parts()[2..], budget.parts()[2..]);
        assert_eq!(own.queues(), budget.queues());
        let memtables = MemoryBudget::memtables_bytes(9 * MIB);
        assert_eq!(own.parts()[0], ("memtables", memtables));
        // The remaining shares, including `PROGRAM`, add up to 66%.
        assert_eq!(own.bytes(), (660 + 2048) * MIB + memtables);
    }

    #[test]
    fn the_default_budget_scales_with_the_machines_memory() {
        for (limit, default) in [
            (100, 128),
            (600, 300),
            (2048, 1024),
            (4096, 1024),
            (65_536, 16_384),
        ] {
            let budget = MemoryBudget::for_machine(Some(limit * MIB));
            assert_eq!(budget.bytes(), default * MIB, "{limit}");
        }
        assert_eq!(MemoryBudget::for_machine(None), MemoryBudget::default());
    }

    #[test]
    fn threads_follow_the_cpus_as_far_as_memory_allows() {
        for (mib, cpus, threads) in [
            (128, 2, 2),
            (128, 64, 4),
            (1024, 64, 8),
            (16_384, 48, 48),
            (65_536, 256, 64),
        ] {
            let budget = MemoryBudget::new(mib * MIB);
            assert_eq!(
                budget.worker_threads(cpus),
                threads,
                "{mib} MiB, {cpus} CPUs"
            );
        }
    }

    #[test]
    fn the_cache_gets_what_capped_parts_leave() {
        let percent = |mib: u64| MemoryBudget::new(mib * MIB).cache_bytes() * 100 / (mib * MIB);
        assert_eq!([128, 1024, 8192, 65_536].map(percent), [22, 24, 50, 69]);
        let queues = |mib: u64| MemoryBudget::new(mib * MIB).queues();
        assert_eq!(queues(2048), queues(1 << 20));
    }
}
