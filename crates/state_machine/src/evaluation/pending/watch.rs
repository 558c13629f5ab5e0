//! The entries that a search must consider besides its snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{PendingEntry, PendingWrites, Target, Ticket};
use crate::catalog::{Catalog, Namespace};
use crate::limits::{WATCHED_BYTES_MAX, WATCHED_WRITES_MAX};

/// A watch may hold this many bytes even if all watches together exceed their limit.
const WATCHED_BYTES_FREE: usize = 1 << 20;
/// The parts and attempts of one command may together test this many writes of its watch, or each
/// write [`PASSES_MAX`] times.
const TESTED_WRITES_FREE: usize = 16_384;
const PASSES_MAX: usize = 8;

/// Collects the proposals on one collection that a snapshot taken after the start of the watch may
/// be missing.
pub struct Watch {
    pending: PendingWrites,
    pub(super) ticket: Ticket,
    pub(in crate::evaluation) target: Target,
    /// See [`Watch::end_with_entry_of`].
    last_entry_statements: AtomicUsize,
}

/// Some entries of a [`Watch`], in log order. They share its list until that grows.
pub(in crate::evaluation) struct WatchedEntries {
    all: Arc<Vec<Arc<PendingEntry>>>,
    from: usize,
}

impl std::ops::Deref for WatchedEntries {
    type Target = [Arc<PendingEntry>];

    fn deref(&self) -> &Self::Target {
        &self.all[self.from..]
    }
}

pub(super) struct Watched {
    target: Target,
    /// The watched entries, in log order; `None` once they exceeded the limits or one of them had
    /// unknown writes.
    pub entries: Option<Arc<Vec<Arc<PendingEntry>>>>,
    writes: usize,
    bytes: usize,
    /// The sum of `writes` at each [`Watch::begin_pass`].
    tested: usize,
}

impl PendingWrites {
    /// Starts a watch for a write. Call it before taking the write's snapshot, and propose
    /// the write only in the same term, because the watch does not see other leaders' entries.
    pub fn watch(&self, namespace: &Namespace, catalog: &Catalog) -> Watch {
        let target = Target::new(namespace, catalog.collection(namespace).map(|it| it.id));
        let mut watched = Watched {
            target,
            entries: Some(Arc::default()),
            writes: 0,
            tested: 0,
            bytes: 0,
        };
        let mut state = self.0.lock();
        let in_flight = state.in_flight.values().filter(|it| !it.is_settled());
        watched.add(in_flight, &state.watched_bytes);
        let ticket = state.next_ticket();
        state.watches.insert(ticket, watched);
        Watch {
            pending: self.clone(),
            ticket,
            target,
            last_entry_statements: AtomicUsize::new(usize::MAX),
        }
    }
}

impl Watched {
    pub(super) fn add<'e>(
        &mut self,
        new: impl IntoIterator<Item = &'e Arc<PendingEntry>>,
        total: &Arc<AtomicUsize>,
    ) {
        let Some(entries) = self.entries.as_mut().map(Arc::make_mut) else {
            return;
        };
        let new = new.into_iter();
        entries.reserve(new.size_hint().1.unwrap_or(0));
        for entry in new {
            let (mut is_relevant, mut is_opaque) = (false, false);
            for writes in entry.writes_to(self.target) {
                let count = writes.count();
                self.writes += count;
                is_relevant |= count > 0;
                is_opaque |= writes.is_opaque;
            }
            if is_relevant {
                // Count the whole entry: the watch also keeps its writes to other collections in
                // memory.
                self.bytes += entry.charge(total);
            }
            let is_too_large = is_relevant
                && self.bytes > WATCHED_BYTES_FREE
                && total.load(Ordering::Relaxed) > WATCHED_BYTES_MAX;
            if is_opaque || is_too_large {
                self.entries = None;
                return;
            }
            if is_relevant {
                entries.push(entry.clone());
            }
        }
    }
}

impl Watch {
    /// Makes the watch incomplete as soon as one entry with all `statements` of the command is
    /// proposed. Any that apply rejects must then be searched again.
    pub fn end_with_entry_of(&self, statements: usize) {
        self.last_entry_statements
            .store(statements, Ordering::Relaxed);
    }

    /// Reports that the watching command has proposed an entry with this many statements.
    pub(in crate::evaluation) fn note_entry(&self, statements: usize) {
        if statements == self.last_entry_statements.load(Ordering::Relaxed) {
            self.end();
        }
    }

    fn end(&self) {
        // The binding defers freeing the entries until the lock is released.
        let _watched = self.pending.0.lock().watches.remove(&self.ticket);
    }

    /// The watched entries from position `from` on, in log order; `None` if the watch is
    /// incomplete.
    pub(in crate::evaluation) fn entries(&self, from: usize) -> Option<WatchedEntries> {
        self.entries_within(from, usize::MAX)
    }

    /// Counts a pass over all entries. Returns false if there have been too many, so that a new
    /// search, which restarts the watch, is cheaper.
    pub(in crate::evaluation) fn begin_pass(&self) -> bool {
        let mut state = self.pending.0.lock();
        let Some(watched) = state.watches.get_mut(&self.ticket) else {
            return false;
        };
        watched.tested += watched.writes;
        watched.tested <= TESTED_WRITES_FREE.max(PASSES_MAX * watched.writes)
    }

    /// Like `entries`, for a claim, which looks up each written document and so accepts fewer.
    pub(in crate::evaluation) fn few_entries(&self, from: usize) -> Option<WatchedEntries> {
        self.entries_within(from, WATCHED_WRITES_MAX)
    }

    fn entries_within(&self, from: usize, writes_max: usize) -> Option<WatchedEntries> {
        let state = self.pending.0.lock();
        let watched = state.watches.get(&self.ticket);
        let all = watched
            .filter(|it| it.writes <= writes_max)?
            .entries
            .clone()?;
        Some(WatchedEntries { all, from })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.end();
    }
}
