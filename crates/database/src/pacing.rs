//! Sizes the entries of large writes by time, while small writes wait behind them.
//!
//! The log is replicated and applied in order, so a small write waits for every entry ahead of it.
//! Large entries are cheaper per document, so they stay large until a small write is proposed while
//! one of them is in flight. During such *contention*, each large write scales its next entry to a
//! time budget. Its latency includes the wait for other large writes, so they all share that budget.
//!
//! A size is a number of documents or the equivalent in bytes; see [`writes::Outcomes::size`]. The
//! limits affect only speed. This module reads no clock; the caller passes the time.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use state_machine::limits::ATOMIC_STEPS_MAX;

/// The lowest limit. An entry below this size is small, and is never split.
const LIMIT_MIN: usize = 128;
/// How much longer than the fastest entry a large one may take during contention. Each entry has a
/// fixed cost of a millisecond or two, so a smaller budget would noticeably slow a single bulk.
const BUDGET_MIN: Duration = Duration::from_millis(30);
/// The budget is at least this multiple of the fastest entry's latency. With distant members or
/// slow disks, a large write would otherwise spend most of its time waiting for replication.
const BUDGET_ROUNDS: u32 = 2;
/// How long contention lasts after a small write has waited.
const CONTENTION_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(LIMIT_MIN > ATOMIC_STEPS_MAX);

/// The measurements that the writes of one member share.
#[derive(Default)]
pub(crate) struct Pacer(Mutex<Measurements>);

#[derive(Default)]
struct Measurements {
    small_writes: u64,
    /// The lowest latency of an entry: the cost of a replication round alone.
    fastest: Option<Duration>,
    contended_until: Option<Instant>,
    /// The limit that was chosen last, with which a write starts during contention.
    latest_limit: Option<usize>,
}

/// Chooses the entry sizes of one write.
pub(crate) struct EntrySizer<'a> {
    pacer: &'a Pacer,
    limit: Option<usize>,
    /// Whether the write has many statements, or has had a large entry.
    is_large: bool,
    /// The latest entry of a large write.
    last: Option<TimedEntry>,
}

struct TimedEntry {
    size: usize,
    proposed_at: Instant,
    small_writes_before: u64,
}

impl Pacer {
    /// Call before proposing a small write that has no [`EntrySizer`].
    pub(crate) fn note_small_write(&self) {
        self.0.lock().small_writes += 1;
    }

    /// Records the time from the proposal of any entry until it was applied.
    pub(crate) fn record_latency(&self, latency: Duration) {
        self.0.lock().lower_fastest(latency);
    }

    /// Records the network's round trip to a quorum, which grows when a nearby voter fails or a
    /// distant one joins. If the measurement is too high, the next fast entry corrects it.
    pub(crate) fn record_round_trip(&self, time: Duration) {
        if let Some(fastest) = &mut self.0.lock().fastest {
            *fastest = time.max(*fastest);
        }
    }

    /// The latency of a replication round alone; zero until one is measured.
    pub(crate) fn round_time(&self) -> Duration {
        self.0.lock().fastest.unwrap_or_default()
    }

    /// Begins a write. `now` is called only during contention.
    pub(crate) fn sizer(&self, now: impl FnOnce() -> Instant) -> EntrySizer<'_> {
        let mut shared = self.0.lock();
        if shared.latest_limit.is_some() && !shared.is_contended(now()) {
            shared.latest_limit = None;
        }
        EntrySizer {
            pacer: self,
            limit: shared.latest_limit,
            is_large: false,
            last: None,
        }
    }
}

impl EntrySizer<'_> {
    /// Declares the number of statements, because a latch can cut a bulk's first entry short.
    pub(crate) fn with_statements(mut self, statements: usize) -> Self {
        self.is_large = statements >= LIMIT_MIN;
        self
    }

    /// The size at which the next entry should end, if any.
    pub(crate) fn limit(&self) -> Option<usize> {
        self.limit
    }

    /// Records that an entry enters the log. `now` is called only for a large write.
    pub(crate) fn proposed(&mut self, size: usize, now: impl FnOnce() -> Instant) {
        // The remainder of a large write is not a small write, or bulks would slow each other down.
        self.is_large |= size >= LIMIT_MIN;
        if !self.is_large {
            self.pacer.note_small_write();
            return;
        }
        self.last = Some(TimedEntry {
            size,
            proposed_at: now(),
            small_writes_before: self.pacer.0.lock().small_writes,
        });
    }

    /// Records that the entry is applied, and chooses the next limit.
    pub(crate) fn applied(&mut self, now: impl FnOnce() -> Instant) {
        // The latency of a remainder does not show what a document costs.
        let Some(entry) = self.last.as_ref().filter(|entry| entry.size >= LIMIT_MIN) else {
            return;
        };
        let now = now();
        let mut shared = self.pacer.0.lock();
        if shared.small_writes != entry.small_writes_before {
            shared.contended_until = Some(now + CONTENTION_TIMEOUT);
        }
        self.limit = if shared.is_contended(now) {
            let latency = now.saturating_duration_since(entry.proposed_at);
            shared.next_limit(self.limit, entry.size, latency)
        } else {
            None
        };
        shared.latest_limit = self.limit.or(shared.latest_limit);
    }
}

impl Measurements {
    fn is_contended(&self, now: Instant) -> bool {
        self.contended_until.is_some_and(|until| now < until)
    }

    fn lower_fastest(&mut self, latency: Duration) -> Duration {
        let fastest = self.fastest.unwrap_or(latency).min(latency);
        self.fastest = Some(fastest);
        fastest
    }

    fn next_limit(
        &mut self,
        limit: Option<usize>,
        size: usize,
        latency: Duration,
    ) -> Option<usize> {
        let fastest = self.lower_fastest(latency);
        let budget = BUDGET_MIN.max(fastest * BUDGET_ROUNDS);
        // An entry at most doubles, because one measurement may have been lucky.
        let excess = (latency - fastest).max(budget / 2);
        let fitting = (size as u128 * budget.as_nanos() / excess.as_nanos()) as usize;
        if excess <= budget {
            return limit.map(|limit| limit.max(fitting));
        }
        // Even the smallest entries are too slow, so replication itself may have become slower. If
        // it has not, the next fast entry corrects this.
        if limit == Some(LIMIT_MIN) && size < 2 * LIMIT_MIN {
            self.fastest = Some(latency);
        }
        Some(fitting.max(LIMIT_MIN))
    }
}

#[cfg(test)]
mod tests;
