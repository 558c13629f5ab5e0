//! A follower's reads that wait for the leader's read index.
//!
//! The time until the leader replies depends on the network and the leader's load. An unanswered
//! request is resent under the same id in case it was lost, and a reply to any copy counts. The
//! reads fail only after a timeout that is much longer than the resend interval.

use std::collections::BTreeMap;

use crate::position::ReadTicket;

#[derive(Clone, Debug, Hash)]
struct Question {
    tickets: Vec<ReadTicket>,
    age_ticks: u32,
}

/// The reads waiting on a follower. All reads that arrive in one batch of inputs share one request.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ForwardedReads {
    gathering: Vec<ReadTicket>,
    asked: BTreeMap<u64, Question>,
    waiting: usize,
}

impl ForwardedReads {
    /// The number of waiting reads.
    pub(crate) fn len(&self) -> usize {
        self.waiting
    }

    pub(crate) fn gather(&mut self, ticket: ReadTicket) {
        self.gathering.push(ticket);
        self.waiting += 1;
    }

    pub(crate) fn has_gathered(&self) -> bool {
        !self.gathering.is_empty()
    }

    /// Assigns all queued reads to `request`.
    pub(crate) fn ask(&mut self, request: u64) {
        let question = Question {
            tickets: std::mem::take(&mut self.gathering),
            age_ticks: 0,
        };
        let reused = self.asked.insert(request, question);
        assert!(reused.is_none(), "request {request} is asked a second time");
    }

    /// Removes and returns the reads of `request`.
    pub(crate) fn answered(&mut self, request: u64) -> Vec<ReadTicket> {
        let tickets = self
            .asked
            .remove(&request)
            .map_or_else(Vec::new, |question| question.tickets);
        self.waiting -= tickets.len();
        tickets
    }

    /// Advances time by one tick. Returns the reads that have waited longer than `ticks_max`, and
    /// the ids of the requests to resend. A request is resent every `again_ticks`.
    pub(crate) fn tick(&mut self, ticks_max: u32, again_ticks: u32) -> (Vec<ReadTicket>, Vec<u64>) {
        for question in self.asked.values_mut() {
            question.age_ticks += 1;
        }
        let mut expired = Vec::new();
        // Request ids ascend, so the oldest comes first.
        while let Some(entry) = self
            .asked
            .first_entry()
            .filter(|e| e.get().age_ticks > ticks_max)
        {
            expired.extend(entry.remove().tickets);
        }
        self.waiting -= expired.len();
        let due = |question: &Question| question.age_ticks.is_multiple_of(again_ticks);
        let again = self.asked.iter().filter(|(_, question)| due(question));
        (expired, again.map(|(request, _)| *request).collect())
    }

    /// All waiting reads, in order of arrival.
    pub(crate) fn into_tickets(self) -> Vec<ReadTicket> {
        let asked = self
            .asked
            .into_values()
            .flat_map(|question| question.tickets);
        asked.chain(self.gathering).collect()
    }
}
