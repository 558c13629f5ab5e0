//! Tracks which versions of the state are readable: every version in a recent *window*, and
//! individual older versions that are registered (by a snapshot) or leased (for a limited time, by
//! a snapshot read). The engine may discard the versions in between, so an open snapshot retains
//! only one version.
//!
//! A version that has become unreadable stays so. Times come from the host's monotonic clock and
//! affect only what this member can read, never the replicated state.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use bson::Timestamp;
use storage_engine::{Engine, Readers};

use crate::limits::{DROPPED_DATA_READABLE, READABLE_WINDOW, SNAPSHOT_LEASE};

/// The memory of all leases. Beyond it the oldest end early, since their versions cost the most.
const LEASES_BYTES_MAX: usize = 4 << 20;
/// The memory of one lease, here and in the engine.
const LEASE_BYTES: usize = 64;
/// Reporting the readable versions takes time for each lease. So leases expire in batches, and the
/// window moves in steps of at least one entry for this many leases.
const LEASE_EXPIRY_PERIOD: Duration = Duration::from_secs(1);
const LEASES_PER_ENTRY: usize = 8;

/// Whether a registration keeps one version readable, or also all later ones.
#[derive(Debug, Clone, Copy)]
pub(super) enum Extent {
    One,
    AndLater,
}

/// The versions in use.
#[derive(Default)]
pub(crate) struct Versions {
    /// Every version from this one on is readable.
    since: u64,
    /// The start of the window. `since` advances to it unless a registration in `ranges` is older.
    window: u64,
    /// Registrations of [`Extent::One`] per version.
    singles: BTreeMap<u64, usize>,
    /// Registrations of [`Extent::AndLater`] per version.
    ranges: BTreeMap<u64, usize>,
    /// The versions that snapshot reads may request again, and when each lease expires. That is
    /// `None` until [`Versions::expire`] supplies the time.
    leases: BTreeMap<u64, Option<Duration>>,
    /// The log index of the last prefix deletion since [`Versions::expire`] was called.
    new_deletion: Option<u64>,
    /// For each earlier deletion, the time at which the window moves past it, and its log index.
    /// Each call of `expire` adds at most one.
    deletions: VecDeque<(Duration, u64)>,
    /// The first cluster time of each readable entry that has filled in timestamps. Such an entry
    /// can skip times, and the stored clock has only its last one.
    first_times: BTreeMap<u64, Timestamp>,
    next_lease_expiry: Duration,
    /// Whether the current set of readable versions has been reported to the engine.
    is_declared: bool,
}

impl Versions {
    pub(super) fn new(applied: u64) -> Versions {
        Versions {
            since: applied,
            window: applied,
            ..Versions::default()
        }
    }

    /// The oldest readable version that is not below `version`.
    pub(super) fn first_from(&self, version: u64) -> u64 {
        if version >= self.since {
            return version;
        }
        let single = self.singles.range(version..).next().map(|(at, _)| *at);
        let leased = self.leases.range(version..).next().map(|(at, _)| *at);
        single.into_iter().chain(leased).fold(self.since, u64::min)
    }

    /// The version from which all are readable.
    pub(super) fn since(&self) -> u64 {
        self.since
    }

    pub(super) fn snapshots(&self) -> usize {
        self.singles.values().sum()
    }

    pub(super) fn register(&mut self, version: u64, extent: Extent) {
        *self.counts(extent).entry(version).or_default() += 1;
    }

    pub(super) fn unregister(&mut self, version: u64, extent: Extent) {
        let counts = self.counts(extent);
        let count = counts.get_mut(&version).expect("it was registered");
        *count -= 1;
        if *count == 0 {
            counts.remove(&version);
            self.is_declared &= version >= self.since || self.leases.contains_key(&version);
        }
    }

    /// Starts or renews a lease, but only inside the window. Otherwise a client could keep dropped
    /// data forever by renewing. Returns whether the lease now lasts longer.
    pub(super) fn lease(&mut self, version: u64) -> bool {
        if version < self.window {
            return false;
        }
        let previous = self.leases.insert(version, None);
        if self.leases.len() > LEASES_BYTES_MAX / LEASE_BYTES {
            // The engine learns of this when the window next moves.
            self.leases.pop_first();
        }
        previous != Some(None)
    }

    /// Notes that the entry at `index` has deleted key prefixes. Their disk space is freed only
    /// once the older versions are released.
    pub(crate) fn note_deletion(&mut self, index: u64) {
        self.new_deletion = Some(index);
    }

    /// Call before the entry at `index` is published.
    pub(crate) fn note_first_time(&mut self, index: u64, time: Timestamp) {
        self.first_times.insert(index, time);
    }

    pub(super) fn first_time(&self, index: u64) -> Option<Timestamp> {
        self.first_times.get(&index).copied()
    }

    /// Moves the window along with the log.
    pub(super) fn slide(&mut self, applied: u64) {
        let start = applied.saturating_sub(READABLE_WINDOW);
        if start >= self.window + (self.leases.len() / LEASES_PER_ENTRY) as u64 {
            self.shorten(start);
        }
    }

    /// Moves the window's start forward to `start`, which must be applied.
    pub(super) fn shorten(&mut self, start: u64) {
        self.window = self.window.max(start);
    }

    /// Ends expired leases, and moves the window past deletions that are old enough.
    pub(super) fn expire(&mut self, now: Duration) {
        let due = now + DROPPED_DATA_READABLE;
        let new = self.new_deletion.take();
        self.deletions.extend(new.map(|index| (due, index)));
        while let Some((_, index)) = self.deletions.pop_front_if(|(due, _)| *due <= now) {
            self.shorten(index);
        }
        if now >= self.next_lease_expiry {
            self.next_lease_expiry = now + LEASE_EXPIRY_PERIOD;
            let before = self.leases.len();
            self.leases
                .retain(|_, end| now < *end.get_or_insert(now + SNAPSHOT_LEASE));
            self.is_declared &= self.leases.len() == before;
        }
    }

    /// Reports the readable versions to the engine, if they have changed.
    pub(super) fn declare(&mut self, engine: &dyn Engine) {
        let held = self.ranges.keys().next();
        let since = held.map_or(self.window, |held| self.window.min(*held));
        assert!(since >= self.since, "a released version is never restored");
        if since == self.since && self.is_declared {
            return;
        }
        (self.since, self.is_declared) = (since, true);
        let is_held = |at: &u64| self.singles.contains_key(at) || self.leases.contains_key(at);
        let released = self.first_times.extract_if(..since, |at, _| !is_held(at));
        released.for_each(drop);
        let singles = self.singles.range(..since).map(|(at, _)| *at);
        let leased = self.leases.range(..since).map(|(at, _)| *at);
        engine.set_readers(Readers::new(since, singles.chain(leased)));
    }

    pub(super) fn end_leases_below(&mut self, end: u64) {
        for (version, _) in self.leases.extract_if(..end, |_, _| true) {
            self.is_declared &= version >= self.since;
        }
    }

    fn counts(&mut self, extent: Extent) -> &mut BTreeMap<u64, usize> {
        match extent {
            Extent::One => &mut self.singles,
            Extent::AndLater => &mut self.ranges,
        }
    }
}
