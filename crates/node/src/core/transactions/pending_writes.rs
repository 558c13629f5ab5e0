//! Writes that are proposed but not applied yet. Each may change any or none of the documents in
//! its write set; which ones is known only after apply.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use consensus::{LogIndex, ProposalId};

#[derive(Default)]
pub(super) struct PendingWrites {
    /// How many times each hash occurs in `unplaced` and `placed`.
    counts: HashMap<u64, usize>,
    /// Proposals that have no log index yet.
    unplaced: BTreeMap<ProposalId, Vec<u64>>,
    placed: BTreeMap<LogIndex, Vec<u64>>,
}

impl PendingWrites {
    pub fn contains_any<'h>(&self, mut hashes: impl Iterator<Item = &'h u64>) -> bool {
        hashes.any(|hash| self.counts.contains_key(hash))
    }

    /// The number of proposals that have no log index yet.
    pub fn unplaced(&self) -> usize {
        self.unplaced.len()
    }

    pub fn add(&mut self, id: ProposalId, hashes: Vec<u64>) {
        for hash in &hashes {
            *self.counts.entry(*hash).or_default() += 1;
        }
        self.unplaced.insert(id, hashes);
    }

    /// Records a proposal's log index, or its rejection if `index` is `None`.
    pub fn place(&mut self, id: ProposalId, index: Option<LogIndex>) {
        let Some(hashes) = self.unplaced.remove(&id) else {
            return;
        };
        match index {
            Some(index) => self.placed.entry(index).or_default().extend(hashes),
            None => self.uncount(&hashes),
        }
    }

    /// The lowest log index of a pending write.
    pub fn first(&self) -> Option<LogIndex> {
        self.placed.keys().next().copied()
    }

    /// Removes the write at this index, if there is one, and returns the hashes of its write set.
    pub fn remove(&mut self, index: LogIndex) -> Vec<u64> {
        let hashes = self.placed.remove(&index).unwrap_or_default();
        self.uncount(&hashes);
        hashes
    }

    fn uncount(&mut self, hashes: &[u64]) {
        for hash in hashes {
            let Entry::Occupied(mut count) = self.counts.entry(*hash) else {
                unreachable!("every hash was counted when its write was added");
            };
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
