//! The documents for which an index may differ from a snapshot.
//!
//! A document is *pending* if it has changed and awaits indexing. Let `until` be the log index up
//! to which the registry has dispatched the change history. While a backlog is [`Coverage::Exact`],
//! the index holds the version at `until` of every document that is not pending. The index
//! therefore differs from the snapshot at `s <= until` at most in the pending documents and in
//! those that changed after `s`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use crate::documents::Key;

/// The estimated bookkeeping memory per stored key, in addition to the key's bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// How completely the backlog lists the documents that are out of date in the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Coverage {
    /// Changes were missed, so the backlog is unusable and records no new changes.
    #[default]
    Lost,
    /// New changes are recorded, while a scan or a replay is still handling the earlier ones.
    Collecting,
    /// The backlog lists every out-of-date document; see the invariant at the top of this file.
    Exact,
}

#[derive(Default)]
pub(crate) struct Backlog {
    coverage: Coverage,
    /// Each document that awaits indexing, with the log index of its last change.
    pending: BTreeMap<Key, u64>,
    /// The next batch starts after it, so that frequently changed documents cannot starve others.
    last_indexed: Key,
    /// All changes after `recent_since`, in log order.
    recent: VecDeque<(u64, Key)>,
    recent_since: u64,
    recent_max: usize,
    recent_bytes: usize,
    pending_bytes: usize,
}

/// The documents that a search must evaluate from its snapshot instead of the index.
pub(crate) struct Differences {
    /// May contain duplicates.
    pub keys: Vec<Key>,
    /// Changes after the snapshot and up to this log index are missing from `keys`.
    pub incomplete_until: u64,
}

impl Backlog {
    /// Creates an empty backlog that will record every change after the log index `since`.
    pub fn collecting(since: u64, recent_max: usize) -> Backlog {
        Backlog {
            coverage: Coverage::Collecting,
            recent_since: since,
            recent_max,
            ..Backlog::default()
        }
    }

    pub fn coverage(&self) -> Coverage {
        self.coverage
    }

    /// Marks the coverage as exact, once the scan or replay has finished. Returns false if the
    /// backlog was lost in the meantime.
    pub fn complete(&mut self) -> bool {
        if self.coverage == Coverage::Collecting {
            self.coverage = Coverage::Exact;
        }
        self.coverage == Coverage::Exact
    }

    /// Records the next change in log order.
    pub fn record(&mut self, log_index: u64, key: &Key) {
        if self.coverage == Coverage::Lost {
            return;
        }
        self.add_pending(log_index, key);
        self.recent.push_back((log_index, key.clone()));
        self.recent_bytes += bytes_of(key);
        // Long keys count as several.
        while (self.recent.len() > self.recent_max
            || self.recent_bytes > self.recent_max * 2 * KEY_OVERHEAD_BYTES)
            && let Some((oldest, key)) = self.recent.pop_front()
        {
            self.recent_since = oldest;
            self.recent_bytes -= bytes_of(&key);
        }
    }

    /// Marks a document as pending. Also used for changes from before the backlog was started.
    pub fn add_pending(&mut self, log_index: u64, key: &Key) {
        let changed = self.pending.entry(key.clone()).or_insert_with(|| {
            self.pending_bytes += bytes_of(key);
            log_index
        });
        *changed = log_index.max(*changed);
    }

    pub fn may_be_pending(&self, key: &Key) -> bool {
        self.coverage == Coverage::Lost || self.pending.contains_key(key)
    }

    pub fn pending(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.pending.keys()
    }

    /// Returns at most `count` pending documents, in round-robin order. They remain pending.
    pub fn batch(&self, count: usize) -> Vec<Key> {
        let last = || self.last_indexed.clone();
        let rest = self
            .pending
            .range((Bound::Excluded(last()), Bound::Unbounded));
        let all = rest.chain(self.pending.range(..=last()));
        all.map(|(key, _)| key.clone()).take(count).collect()
    }

    /// Notes that the index now has the versions at `as_of` of the start of a batch.
    pub fn indexed(&mut self, keys: &[Key], as_of: u64) {
        for key in keys {
            if self.pending.get(key).is_some_and(|it| *it <= as_of) {
                self.pending.remove(key);
                self.pending_bytes -= bytes_of(key);
            }
        }
        self.last_indexed = keys.last().cloned().unwrap_or_default();
    }

    /// The documents that may differ between the index and the snapshot at `as_of`, if known.
    pub fn differences(&self, as_of: u64) -> Option<Differences> {
        let later = self.recent.iter().rev().take_while(|it| it.0 > as_of);
        let keys = self.pending().chain(later.map(|(_, key)| key));
        (self.coverage == Coverage::Exact).then(|| Differences {
            keys: keys.cloned().collect(),
            incomplete_until: self.recent_since,
        })
    }

    pub fn memory_bytes(&self) -> usize {
        self.pending_bytes + self.recent_bytes
    }

    /// The part of that memory that indexing frees.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }
}

fn bytes_of(key: &Key) -> usize {
    key.len() + KEY_OVERHEAD_BYTES
}
