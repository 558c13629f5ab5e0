//! Tracks the work queued for the other threads, so that a member that falls behind applies
//! backpressure instead of growing its queues.
//!
//! Work is counted until its thread reports it as done. Only the core uses the counts, so they need
//! no locks or atomics.
//!
//! Over a limit, a leader rejects proposals and a follower drops incoming entries. The leader
//! retransmits them, which slows it down to that follower's rate, and heartbeats still get through.

use std::collections::VecDeque;

use consensus::{LogIndex, PersistPosition};

use crate::flow_control::memory::{QueueLimits, SEALED_MEMTABLES_MAX};

/// A queue of outstanding work items, each a position and a size. An item is done once its thread
/// reports that position.
#[derive(Default)]
struct Pieces {
    waiting: VecDeque<(u64, usize)>,
    bytes: usize,
}

impl Pieces {
    fn add(&mut self, mark: u64, bytes: usize) {
        self.waiting.push_back((mark, bytes));
        self.bytes += bytes;
    }

    fn done(&mut self, through: u64) {
        while let Some((_, bytes)) = self.waiting.pop_front_if(|(mark, _)| *mark <= through) {
            self.bytes -= bytes;
        }
    }
}

/// The outstanding work of the log thread, the apply thread and the engine.
#[derive(Default)]
pub(crate) struct Backlog {
    unsynced: Pieces,
    unapplied: Pieces,
    /// Memtables that wait to be flushed. Each has size 1, so `bytes` is their number.
    sealed: Pieces,
    limits: QueueLimits,
    appended_bytes: u64,
}

impl Backlog {
    /// An empty backlog with these limits.
    pub fn within(limits: QueueLimits) -> Self {
        Backlog {
            limits,
            ..Backlog::default()
        }
    }

    /// The unsynced and the unapplied bytes.
    pub fn bytes(&self) -> (usize, usize) {
        (self.unsynced.bytes, self.unapplied.bytes)
    }

    /// Records `bytes` of entries queued for the log thread.
    pub fn persisting(&mut self, position: PersistPosition, bytes: usize) {
        self.unsynced.add(position.0, bytes);
        self.appended_bytes += bytes as u64;
    }

    /// The bytes of all entries that were queued for the log thread.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Records that the log thread has synced up to `position`.
    pub fn durable(&mut self, position: PersistPosition) {
        self.unsynced.done(position.0);
    }

    /// Records an entry queued for the apply thread.
    pub fn applying(&mut self, index: LogIndex, bytes: usize) {
        self.unapplied.add(index.0, bytes);
    }

    /// The apply thread has applied up to `index`.
    pub fn applied(&mut self, index: LogIndex) {
        self.unapplied.done(index.0);
    }

    /// Records that the engine has sealed a memtable that ends at `index`.
    pub fn sealed(&mut self, index: LogIndex) {
        self.sealed.add(index.0, 1);
    }

    /// The engine's SSTables, or an installed snapshot, hold everything up to `index`.
    pub fn flushed(&mut self, index: LogIndex) {
        self.sealed.done(index.0);
    }

    /// The number of memtables that wait to be flushed.
    pub fn sealed_count(&self) -> usize {
        self.sealed.bytes
    }

    /// The memory for deletes that cannot be flushed: the share that rejected writes leave unused.
    pub fn unflushed_deletes_bytes_max(&self) -> u64 {
        self.limits.unsynced_bytes as u64
    }

    /// Whether the log thread or the apply thread is too far behind.
    pub fn has_full_queue(&self) -> bool {
        self.unapplied.bytes >= self.limits.unapplied_bytes
            || self.unsynced.bytes >= self.limits.unsynced_bytes
    }

    /// Whether this member should take no more entries for now.
    pub fn is_full(&self) -> bool {
        self.unapplied.bytes >= self.limits.unapplied_bytes
            || self.sealed.bytes >= SEALED_MEMTABLES_MAX
    }

    /// Whether a leader should reject proposals for now. Unsynced bytes count too, because a
    /// majority can keep committing while the leader's own disk falls behind.
    pub fn is_full_for_a_leader(&self) -> bool {
        self.is_full() || self.waits_for_the_disk()
    }

    /// Whether a leader rejects proposals until a sync or a flush ends.
    pub fn waits_for_the_disk(&self) -> bool {
        self.unsynced.bytes >= self.limits.unsynced_bytes
            || self.sealed.bytes >= SEALED_MEMTABLES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completed_work_leaves_the_backlog() {
        let mut backlog = Backlog::default();
        let limits = QueueLimits::default();
        backlog.applying(LogIndex(1), limits.unapplied_bytes - 1);
        assert!(!backlog.is_full());
        backlog.applying(LogIndex(2), 1);
        assert!(backlog.is_full() && !backlog.waits_for_the_disk());
        backlog.applied(LogIndex(1));
        assert!(!backlog.is_full() && backlog.unapplied.bytes == 1);
        for index in 0..SEALED_MEMTABLES_MAX as u64 {
            assert!(!backlog.is_full());
            backlog.sealed(LogIndex(index));
        }
        assert!(backlog.is_full() && backlog.waits_for_the_disk());
        backlog.flushed(LogIndex(0));
        assert!(!backlog.is_full());
        backlog.persisting(PersistPosition(1), limits.unsynced_bytes);
        assert!(!backlog.is_full() && backlog.is_full_for_a_leader());
        backlog.durable(PersistPosition(1));
        assert!(!backlog.is_full_for_a_leader());
    }
}
