//! The entries that a search must consider besides its snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use state_machine::limits::{WATCHED_BYTES_MAX, WATCHED_WRITES_MAX};
use state_machine::{Catalog, Namespace};

use super::{PendingEntry, PendingWrites, Target, Ticket};

/// A watch may hold this many bytes even if all watches together exceed their limit.
const WATCHED_BYTES_FREE: usize = 1 << 20;

/// Collects the proposals on one collection that a snapshot taken after the start of the watch may
/// be missing.
pub struct Watch {
    pending: PendingWrites,
    pub(super) ticket: Ticket,
    pub(crate) target: Target,
}

/// Some entries of a [`Watch`], in log order. They share its list until that grows.
pub(crate) struct WatchedEntries {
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
    /// The watched entries from position `from` on, in log order; `None` if the watch is
    /// incomplete.
    pub(crate) fn entries(&self, from: usize) -> Option<WatchedEntries> {
        self.entries_within(from, usize::MAX)
    }

    /// Like `entries`, for a claim, which looks up each written document and so accepts fewer.
    pub(crate) fn few_entries(&self, from: usize) -> Option<WatchedEntries> {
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
        // The binding defers freeing the entries until the lock is released.
        let _watched = self.pending.0.lock().watches.remove(&self.ticket);
    }
}
