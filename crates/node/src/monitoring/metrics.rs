//! A node's metrics for the WAL, the storage engine, queues and replication.
//!
//! Counters start with the process. Each is updated by the thread that does the work and may be
//! read by any other. Each value is accurate, but they are not read as one atomic snapshot.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use state_machine::ChangeCounts;
use storage_engine::EngineStats;
use write_ahead_log::WalStats;

/// Upper bounds of the buckets of [`LogMetrics::batches`]; the last bucket is unbounded.
pub const BATCH_ENTRIES_BOUNDS: [u64; 7] = [1, 2, 4, 16, 64, 256, 1024];
const BATCH_CLASSES: usize = BATCH_ENTRIES_BOUNDS.len() + 1;

/// Upper bounds, in microseconds, of the buckets of [`ReplicationMetrics::entries`]; the last
/// bucket is unbounded.
pub const REPLICATION_MICROS_BOUNDS: [u64; 14] = [
    250, 500, 1_000, 2_000, 3_000, 5_000, 7_500, 10_000, 15_000, 20_000, 50_000, 100_000, 500_000,
    2_000_000,
];
const REPLICATION_CLASSES: usize = REPLICATION_MICROS_BOUNDS.len() + 1;

/// The counters and gauges of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metrics {
    /// The write-ahead log.
    pub log: LogMetrics,
    /// The storage engine.
    pub engine: EngineStats,
    /// The queues between the node's threads.
    pub queues: QueueBytes,
    /// Commit latency while this member was the leader.
    pub replication: ReplicationMetrics,
    /// Changes applied here from entries that other members proposed.
    pub replicated: ChangeCounts,
    /// Keys prefetched for queued entries while apply was reading from disk.
    pub prefetched_keys: u64,
}

/// Commit latency: from the leader's append until it knows that a majority has the entry on disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicationMetrics {
    /// A histogram of entries by latency, with the bounds [`REPLICATION_MICROS_BOUNDS`].
    pub entries: [u64; REPLICATION_CLASSES],
    /// The sum of the latencies of all those entries, in microseconds.
    pub total_micros: u64,
}

/// Bytes of entries in queues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueBytes {
    /// Entries that wait to be synced to this member's disk.
    pub unsynced_bytes: u64,
    /// Entries that wait to be applied on this member.
    pub unapplied_bytes: u64,
    /// Entries cached in memory for replication to followers, or until they are applied.
    pub entry_cache_bytes: u64,
}

/// Counts and sizes of the write-ahead log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogMetrics {
    /// Syncs of batches, excluding those for segment maintenance.
    pub syncs: u64,
    /// The time that writing and syncing those batches took, in microseconds.
    pub sync_micros: u64,
    /// Entries in those batches.
    pub entries: u64,
    /// Bytes written, headers included.
    pub written_bytes: u64,
    /// A histogram of syncs by number of entries, with the bounds [`BATCH_ENTRIES_BOUNDS`].
    pub batches: [u64; BATCH_CLASSES],
    /// The total size of the segment files, including preallocated ones.
    pub disk_bytes: u64,
    /// Segment files that hold records.
    pub segments: u64,
}

/// The atomic counters behind [`LogMetrics`], which the log thread updates.
#[derive(Debug, Default)]
pub(crate) struct LogCounters {
    syncs: AtomicU64,
    sync_micros: AtomicU64,
    entries: AtomicU64,
    written_bytes: AtomicU64,
    batches: [AtomicU64; BATCH_CLASSES],
    disk_bytes: AtomicU64,
    segments: AtomicU64,
}

impl LogCounters {
    /// Records a sync of `entries` entries.
    pub fn synced(&self, entries: u64) {
        let class = BATCH_ENTRIES_BOUNDS.partition_point(|bound| *bound < entries);
        self.batches[class].fetch_add(1, Ordering::Relaxed);
        self.entries.fetch_add(entries, Ordering::Relaxed);
    }

    pub fn add_sync_time(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.sync_micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Copies the WAL's own statistics.
    pub fn set(&self, stats: WalStats) {
        self.syncs.store(stats.fsyncs, Ordering::Relaxed);
        self.written_bytes
            .store(stats.written_bytes, Ordering::Relaxed);
        self.disk_bytes.store(stats.disk_bytes, Ordering::Relaxed);
        self.segments.store(stats.segments, Ordering::Relaxed);
    }

    pub fn read(&self) -> LogMetrics {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LogMetrics {
            syncs: read(&self.syncs),
            sync_micros: read(&self.sync_micros),
            entries: read(&self.entries),
            written_bytes: read(&self.written_bytes),
            batches: std::array::from_fn(|class| read(&self.batches[class])),
            disk_bytes: read(&self.disk_bytes),
            segments: read(&self.segments),
        }
    }
}

/// The atomic counters behind [`ReplicationMetrics`], which the core thread updates.
#[derive(Debug, Default)]
pub(crate) struct ReplicationCounters {
    entries: [AtomicU64; REPLICATION_CLASSES],
    total_micros: AtomicU64,
}

impl ReplicationCounters {
    /// Records `entries` entries with the latency `took`.
    fn committed(&self, entries: u64, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let class = REPLICATION_MICROS_BOUNDS.partition_point(|bound| *bound < micros);
        self.entries[class].fetch_add(entries, Ordering::Relaxed);
        self.total_micros
            .fetch_add(micros.saturating_mul(entries), Ordering::Relaxed);
    }

    pub fn read(&self) -> ReplicationMetrics {
        ReplicationMetrics {
            entries: std::array::from_fn(|class| self.entries[class].load(Ordering::Relaxed)),
            total_micros: self.total_micros.load(Ordering::Relaxed),
        }
    }
}

/// The atomic counters behind [`Metrics::replicated`], which the apply thread updates.
#[derive(Debug, Default)]
pub(crate) struct ReplicatedCounters {
    inserted: AtomicU64,
    updated: AtomicU64,
    deleted: AtomicU64,
    others: AtomicU64,
}

impl ReplicatedCounters {
    /// Adds the changes of one entry.
    pub fn add(&self, counts: ChangeCounts) {
        for (counter, count) in [
            (&self.inserted, counts.inserted),
            (&self.updated, counts.updated),
            (&self.deleted, counts.deleted),
            (&self.others, counts.others),
        ] {
            if count > 0 {
                counter.fetch_add(count, Ordering::Relaxed);
            }
        }
    }

    pub fn read(&self) -> ChangeCounts {
        ChangeCounts {
            inserted: self.inserted.load(Ordering::Relaxed),
            updated: self.updated.load(Ordering::Relaxed),
            deleted: self.deleted.load(Ordering::Relaxed),
            others: self.others.load(Ordering::Relaxed),
        }
    }
}

/// The append times of the leader's uncommitted entries.
#[derive(Debug, Default)]
pub(crate) struct ReplicationClock {
    /// The last index and the append time of each batch, ascending.
    taken: VecDeque<(u64, Duration)>,
    /// The last index whose latency was recorded; `None` unless this member is the leader.
    timed: Option<u64>,
}

impl ReplicationClock {
    /// Records the latencies of newly committed entries; called after each step of the core.
    /// `leads` is the leader's last index and commit index, or `None` in any other role.
    pub fn round(
        &mut self,
        leads: Option<(u64, u64)>,
        now: Duration,
        counters: &ReplicationCounters,
    ) {
        let Some((last, commit)) = leads else {
            self.taken.clear();
            self.timed = None;
            return;
        };
        // A new leader does not time the entries that were already in its log.
        let mut timed = self.timed.unwrap_or(last);
        let newest = self.taken.back().map_or(timed, |(last, _)| *last);
        if last > newest {
            self.taken.push_back((last, now));
        }
        while timed < commit
            && let Some((last, taken)) = self.taken.front().copied()
        {
            let through = last.min(commit);
            counters.committed(through - timed, now.saturating_sub(taken));
            timed = through;
            if through == last {
                self.taken.pop_front();
            }
        }
        self.timed = Some(timed);
    }
}

/// The atomic gauges behind [`QueueBytes`], which the core thread updates.
#[derive(Debug, Default)]
pub(crate) struct QueueGauges {
    unsynced: AtomicU64,
    unapplied: AtomicU64,
    entry_cache: AtomicU64,
}

impl QueueGauges {
    pub fn set(&self, bytes: QueueBytes) {
        self.unsynced.store(bytes.unsynced_bytes, Ordering::Relaxed);
        self.unapplied
            .store(bytes.unapplied_bytes, Ordering::Relaxed);
        self.entry_cache
            .store(bytes.entry_cache_bytes, Ordering::Relaxed);
    }

    pub fn read(&self) -> QueueBytes {
        QueueBytes {
            unsynced_bytes: self.unsynced.load(Ordering::Relaxed),
            unapplied_bytes: self.unapplied.load(Ordering::Relaxed),
            entry_cache_bytes: self.entry_cache.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_are_bucketed_by_their_number_of_entries() {
        let counters = LogCounters::default();
        for entries in [0, 1, 1, 2, 3, 16, 17, 2000] {
            counters.synced(entries);
        }
        let read = counters.read();
        assert_eq!(read.batches, [3, 1, 1, 1, 1, 0, 0, 1]);
        assert_eq!(read.entries, 2040);
    }

    #[test]
    fn commit_latency_is_measured_from_the_leaders_append() {
        let counters = ReplicationCounters::default();
        let mut clock = ReplicationClock::default();
        let us = Duration::from_micros;
        clock.round(None, us(0), &counters);
        // The entries up to 10, including the new leader's own first entry, are not timed.
        clock.round(Some((10, 7)), us(100), &counters);
        clock.round(Some((13, 9)), us(200), &counters);
        clock.round(Some((14, 12)), us(400), &counters);
        let read = counters.read();
        assert_eq!((read.entries[0], read.total_micros), (2, 400));
        clock.round(Some((14, 14)), us(1200), &counters);
        let read = counters.read();
        assert_eq!(read.entries[..4], [2, 0, 2, 0]);
        assert_eq!(read.total_micros, 400 + 1000 + 800);
        // Entries that another leader commits are not timed.
        clock.round(Some((20, 14)), us(1300), &counters);
        clock.round(None, us(1400), &counters);
        clock.round(Some((21, 21)), us(1500), &counters);
        assert_eq!(counters.read(), read);
    }
}
