//! The leader's ReadIndex rounds.
//!
//! One round is in flight while reads queue for the next. A round's index is fixed at its start,
//! after all its reads arrived. A quorum that acknowledges a heartbeat sent after that start proves
//! that no other leader had committed anything by then (Raft thesis §6.4). Round numbers are never
//! reused.
//!
//! The first round of each tick asks every voter. Later rounds in that tick ask only the voters
//! that formed the previous round's quorum, which saves messages. If one of those voters fails to
//! reply, the next tick asks all voters.

use std::collections::BTreeSet;

use crate::membership::Membership;
use crate::position::{LogIndex, NodeId, ReadTicket};

/// The origin of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reader {
    /// A read that was submitted on the leader itself.
    Local(ReadTicket),
    /// A read that a follower forwarded, with the follower's request id.
    Remote { from: NodeId, request: u64 },
}

#[derive(Clone, Debug, Hash)]
struct Round {
    number: u64,
    index: LogIndex,
    readers: Vec<Reader>,
    confirmed_by: BTreeSet<NodeId>,
    /// Whether the round was sent only to the fastest voters.
    is_partial: bool,
}

/// The reads waiting on a leader.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ReadRounds {
    under_way: Option<Round>,
    gathering: Vec<Reader>,
    newest: u64,
    /// The followers that completed the quorum of the latest round in this tick.
    fastest: BTreeSet<NodeId>,
}

impl ReadRounds {
    /// The number of waiting reads.
    pub(crate) fn len(&self) -> usize {
        self.gathering.len()
            + self
                .under_way
                .as_ref()
                .map_or(0, |round| round.readers.len())
    }

    /// The number of the newest round started; 0 before the first round.
    pub(crate) fn newest(&self) -> u64 {
        self.newest
    }

    pub(crate) fn gather(&mut self, reader: Reader) {
        self.gathering.push(reader);
    }

    /// Whether reads are queued and no round is in flight.
    pub(crate) fn can_start(&self) -> bool {
        self.under_way.is_none() && !self.gathering.is_empty()
    }

    /// Starts a round for all queued reads.
    pub(crate) fn start(&mut self, number: u64, index: LogIndex) {
        assert!(
            self.can_start(),
            "a round is under way, or nobody waits for one"
        );
        assert!(number > self.newest, "round {number} was used before");
        self.newest = number;
        self.under_way = Some(Round {
            number,
            index,
            readers: std::mem::take(&mut self.gathering),
            confirmed_by: BTreeSet::new(),
            is_partial: false,
        });
    }

    /// The followers to ask for the round that was just started.
    pub(crate) fn choose_followers(&mut self, own: NodeId, membership: &Membership) -> Vec<NodeId> {
        let fastest = std::mem::take(&mut self.fastest);
        let is_partial = membership.has_quorum(|id| id == own || fastest.contains(&id));
        if let Some(round) = &mut self.under_way {
            round.is_partial = is_partial;
        }
        let asked = if is_partial {
            fastest
        } else {
            membership.all_voters()
        };
        asked.into_iter().filter(|id| *id != own).collect()
    }

    /// Starts a new tick. Returns whether the round in flight was sent only to the fastest voters,
    /// and must now be sent to all.
    pub(crate) fn tick(&mut self) -> bool {
        self.fastest.clear();
        let round = self.under_way.as_mut();
        round.is_some_and(|round| std::mem::take(&mut round.is_partial))
    }

    /// Assigns a new heartbeat number without starting a round.
    pub(crate) fn renumber(&mut self, number: u64) {
        assert!(number > self.newest, "round {number} was used before");
        self.newest = number;
    }

    /// Records a heartbeat reply, which confirms a round that started before the heartbeat was
    /// sent.
    pub(crate) fn confirm(&mut self, from: NodeId, number: u64) {
        let newest = self.newest;
        if let Some(round) = self
            .under_way
            .as_mut()
            .filter(|round| round.number <= number && number <= newest)
        {
            round.confirmed_by.insert(from);
        }
    }

    /// Takes the queued reads, to serve them without a round.
    pub(crate) fn take_gathered(&mut self) -> Vec<Reader> {
        std::mem::take(&mut self.gathering)
    }

    /// Completes the current round if a quorum, including the leader `own`, confirmed it.
    pub(crate) fn finish(
        &mut self,
        own: NodeId,
        membership: &Membership,
    ) -> Option<(LogIndex, Vec<Reader>)> {
        let round = self.under_way.as_ref()?;
        if !membership.has_quorum(|id| id == own || round.confirmed_by.contains(&id)) {
            return None;
        }
        let round = self.under_way.take()?;
        self.fastest = round.confirmed_by;
        Some((round.index, round.readers))
    }

    /// All waiting reads, in order of arrival.
    pub(crate) fn into_readers(self) -> Vec<Reader> {
        let mut readers = self.under_way.map_or_else(Vec::new, |round| round.readers);
        readers.extend(self.gathering);
        readers
    }
}
