//! Counters of connections and commands.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::failure::Code;

/// The counters reported by `serverStatus` and `/metrics`.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub connections: AtomicUsize,
    pub connections_created: AtomicU64,
    pub connections_refused: AtomicU64,
    pub protocol_errors: AtomicU64,
    pub requests: AtomicU64,
    pub failures: AtomicU64,
    pub bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
    pub inserts: AtomicU64,
    pub queries: AtomicU64,
    pub updates: AtomicU64,
    pub deletes: AtomicU64,
    pub get_mores: AtomicU64,
    pub commands: AtomicU64,
    /// Commands that failed with a panic.
    pub faults: AtomicU64,
    /// Commands that failed with a write conflict.
    pub write_conflicts: AtomicU64,
    /// Commands that exceeded their time limit.
    pub timeouts: AtomicU64,
    /// Commands that load shedding rejected.
    pub overload_rejections: AtomicU64,
}

impl Counters {
    pub(crate) fn count_failure(&self, code: Code) {
        Counters::add(&self.failures, 1);
        match code {
            Code::WriteConflict => Counters::add(&self.write_conflicts, 1),
            Code::MaxTimeMSExpired => Counters::add(&self.timeouts, 1),
            _ => {}
        }
    }

    pub(crate) fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn read(counter: &AtomicU64) -> u64 {
        counter.load(Ordering::Relaxed)
    }
}
