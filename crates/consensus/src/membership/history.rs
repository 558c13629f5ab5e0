//! The history of memberships, kept so that truncating the log can restore an earlier one.

use crate::membership::Membership;
use crate::position::LogIndex;

/// The memberships in log order, each with the index at which it takes effect. Never empty.
#[derive(Clone, Debug, Hash)]
pub(crate) struct MembershipHistory {
    entries: Vec<(LogIndex, Membership)>,
    /// Incremented on every change, so that callers can detect one.
    version: u64,
}

impl MembershipHistory {
    /// Starts with the membership as of the start of the log.
    pub(crate) fn new(index: LogIndex, membership: Membership) -> MembershipHistory {
        MembershipHistory {
            entries: vec![(index, membership)],
            version: 0,
        }
    }

    fn newest(&self) -> &(LogIndex, Membership) {
        self.entries.last().expect("a history is never empty")
    }

    /// The membership in force.
    pub(crate) fn latest(&self) -> &Membership {
        &self.newest().1
    }

    /// The index at which the latest membership took effect.
    pub(crate) fn latest_index(&self) -> LogIndex {
        self.newest().0
    }

    /// The membership that was in force at `index`, and the index at which it took effect.
    pub(crate) fn as_of(&self, index: LogIndex) -> (LogIndex, &Membership) {
        let after = self.entries.partition_point(|(from, _)| *from <= index);
        let (from, membership) = &self.entries[after.saturating_sub(1)];
        (*from, membership)
    }

    /// The membership that was in force at `index`, and all later ones.
    pub(crate) fn since(&self, index: LogIndex) -> impl Iterator<Item = &Membership> {
        let after = self.entries.partition_point(|(from, _)| *from <= index);
        let entries = self.entries[after.saturating_sub(1)..].iter();
        entries.map(|(_, membership)| membership)
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Records an appended membership entry.
    pub(crate) fn append(&mut self, index: LogIndex, membership: Membership) {
        assert!(
            index > self.latest_index(),
            "a membership at {index} is not the newest"
        );
        self.entries.push((index, membership));
        self.version += 1;
    }

    /// Rolls back the memberships at index `from` and later, whose entries were truncated.
    pub(crate) fn truncate(&mut self, from: LogIndex) {
        while self.entries.len() > 1 && self.latest_index() >= from {
            self.entries.pop();
            self.version += 1;
        }
    }

    /// Drops memberships superseded at or before `index`, which truncation can no longer restore.
    pub(crate) fn compact(&mut self, index: LogIndex) {
        let after = self.entries.partition_point(|(from, _)| *from <= index);
        self.entries.drain(..after.saturating_sub(1));
    }

    /// Replaces the history with the membership of an installed snapshot.
    pub(crate) fn reset(&mut self, index: LogIndex, membership: Membership) {
        self.entries = vec![(index, membership)];
        self.version += 1;
    }

    pub(crate) fn check_invariants(&self, last: LogIndex) {
        assert!(
            self.entries.windows(2).all(|pair| pair[0].0 < pair[1].0),
            "memberships are out of order"
        );
        assert!(
            self.entries.len() == 1 || self.latest_index() <= last,
            "a membership lies past the end of the log"
        );
        for (index, membership) in &self.entries {
            assert!(
                membership
                    .voters
                    .iter()
                    .chain(membership.outgoing.iter().flatten())
                    .all(|id| membership.members.contains_key(id)),
                "the membership at {index} has a voter that is no member"
            );
        }
    }
}
