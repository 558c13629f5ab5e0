//! Tracks the time series measurements that another client's update moved to a new key while a
//! multi-document statement was running. Without this, two concurrent updates of one series could
//! each miss a part of it.

use std::collections::BTreeSet;

use bson::{RawBson, RawDocument};
use document::raw;
use state_machine::catalog::time_series::Candidate;

/// The state of a statement that searches in rounds: first for all matches, then for the matches
/// that had vanished from their keys in the previous round. Each measurement is written at most
/// once.
#[derive(Debug, Default)]
pub(crate) struct MovedMeasurements {
    /// The record ids to search for in this round; `None` in the first round.
    wanted: Option<BTreeSet<u64>>,
    vanished: BTreeSet<u64>,
}

impl MovedMeasurements {
    /// Moves the measurements marked as vanished from `remaining`, the candidates that a command
    /// returned, to the next round.
    pub fn collect(&mut self, remaining: &mut Vec<RawBson>) {
        remaining.retain(|candidate| {
            let Candidate::Vanished(record_id) = Candidate::parse(candidate.as_raw_bson_ref())
            else {
                return true;
            };
            self.vanished.insert(record_id);
            false
        });
    }

    /// Whether a row of the search belongs to this round.
    pub fn is_wanted(&self, row: &RawDocument) -> bool {
        self.wanted.as_ref().is_none_or(|wanted| {
            let candidate = raw::field(row, "_id").map(Candidate::parse);
            matches!(candidate, Some(Candidate::At(key)) if wanted.contains(&key.record_id))
        })
    }

    /// Begins another round; false if none is needed.
    pub fn next_round(&mut self) -> bool {
        let wanted = self.wanted.insert(std::mem::take(&mut self.vanished));
        !wanted.is_empty()
    }
}
