//! Linearizable reads with ReadIndex (Raft thesis §6.4). The leader records its commit index after
//! the read arrives and confirms its leadership with a quorum. The read may be served once that
//! index is applied.
//!
//! The leader knows the commit index only after committing an entry of its own term; reads wait for
//! that. Followers request the index from the leader and serve the read themselves. A waiting read
//! fails if the replica's role or leader changes, and may be retried.

pub(crate) mod forwarded;
pub(crate) mod lease;
pub(crate) mod rounds;

use crate::messages::Message;
use crate::position::{LogIndex, NodeId, ReadTicket};
use crate::replica::Replica;
use crate::roles::Role;
use rounds::Reader;

/// The maximum number of reads waiting on one replica; further reads fail at once.
pub(crate) const READS_WAITING_MAX: usize = 65_536;
/// The timeout of a forwarded read, in multiples of the maximum election timeout. It is needed when
/// the follower receives the leader's heartbeats, but the leader does not receive the follower's
/// requests.
const READ_ELECTION_TIMEOUTS: u32 = 100;
/// The round trips that a forwarded read may take: one to the leader, one for the ReadIndex round
/// already in flight, and one for the read's own round.
const FORWARDED_READ_ROUND_TRIPS: u32 = 3;

impl Replica {
    pub(crate) fn read(&mut self, tickets: Vec<ReadTicket>) {
        for ticket in tickets {
            match &mut self.role {
                Role::Leader(leader) if leader.reads.len() < READS_WAITING_MAX => {
                    leader.reads.gather(Reader::Local(ticket));
                }
                Role::Follower(follower)
                    if follower.leader.is_some() && follower.reads.len() < READS_WAITING_MAX =>
                {
                    follower.reads.gather(ticket);
                }
                _ => self.out.reads_failed.push(ticket),
            }
        }
    }

    pub(crate) fn read_index_requested(&mut self, from: NodeId, request: u64) {
        let known = self.memberships.latest().members.contains_key(&from);
        match &mut self.role {
            Role::Leader(leader) if known && leader.reads.len() < READS_WAITING_MAX => {
                leader.reads.gather(Reader::Remote { from, request });
            }
            _ => self.send_now(
                from,
                Message::ReadIndexReply {
                    request,
                    index: None,
                },
            ),
        }
    }

    pub(crate) fn read_index_replied(&mut self, request: u64, index: Option<LogIndex>) {
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        let tickets = follower.reads.answered(request);
        match index {
            Some(index) => {
                self.out
                    .reads_ready
                    .extend(tickets.into_iter().map(|ticket| (ticket, index)));
            }
            None => self.out.reads_failed.extend(tickets),
        }
    }

    pub(crate) fn tick_forwarded_reads(&mut self) {
        let timeout = self.config.election_ticks_max;
        let travel_ticks = FORWARDED_READ_ROUND_TRIPS * self.voter_round_trip_ticks();
        let again_ticks = timeout.saturating_add(travel_ticks);
        let ticks_max = timeout.saturating_mul(READ_ELECTION_TIMEOUTS);
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        let (expired, again) = follower.reads.tick(ticks_max, again_ticks);
        let leader = follower.leader;
        self.out.reads_failed.extend(expired);
        for (to, request) in leader
            .into_iter()
            .flat_map(|to| again.iter().map(move |it| (to, *it)))
        {
            self.send_now(to, Message::ReadIndexRequest { request });
        }
    }

    /// Sends the leader one read index request for all reads in this batch of inputs.
    pub(crate) fn forward_reads(&mut self) {
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        let (Some(leader), true) = (follower.leader, follower.reads.has_gathered()) else {
            return;
        };
        let request = self.next_read_number;
        self.next_read_number += 1;
        follower.reads.ask(request);
        self.send_now(leader, Message::ReadIndexRequest { request });
    }

    /// Completes the current ReadIndex round if a quorum has confirmed it, and starts the next
    /// round.
    pub(crate) fn advance_read_rounds(&mut self) {
        loop {
            let own = self.config.id;
            let Role::Leader(leader) = &mut self.role else {
                return;
            };
            if let Some((index, readers)) = leader.reads.finish(own, self.memberships.latest()) {
                for reader in readers {
                    self.answer_reader(reader, index);
                }
                continue;
            }
            let knows_commit = self.commit >= leader.term_start;
            let latest = self.memberships.latest();
            if knows_commit && leader.lease.as_ref().is_some_and(|l| l.holds(own, latest)) {
                let index = self.commit;
                for reader in leader.reads.take_gathered() {
                    self.answer_reader(reader, index);
                }
                return;
            }
            if !knows_commit || !leader.reads.can_start() {
                return;
            }
            leader.reads.start(self.next_read_number, self.commit);
            self.next_read_number += 1;
            if !self.memberships.latest().has_quorum(|id| id == own) {
                self.ask_for_confirmation();
                return;
            }
        }
    }

    /// Invalidates the lease, if any, because its age is no longer known.
    pub(crate) fn ticks_skipped(&mut self) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(lease) = &mut leader.lease
        {
            lease.forget();
        }
    }

    /// With leases, gives the periodic heartbeat a new number, so that a reply identifies its send
    /// time.
    pub(crate) fn number_heartbeat(&mut self) {
        if let Role::Leader(leader) = &mut self.role
            && leader.lease.is_some()
        {
            leader.reads.renumber(self.next_read_number);
            self.next_read_number += 1;
        }
    }

    /// If the current round was sent only to the fastest voters and is still unconfirmed, sends it
    /// to all voters.
    pub(crate) fn tick_read_rounds(&mut self) {
        if let Role::Leader(leader) = &mut self.role
            && leader.reads.tick()
        {
            self.ask_for_confirmation();
        }
    }

    fn ask_for_confirmation(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            let membership = self.memberships.latest();
            let followers = leader.reads.choose_followers(self.config.id, membership);
            self.send_heartbeats(&followers);
        }
    }

    fn answer_reader(&mut self, reader: Reader, index: LogIndex) {
        match reader {
            Reader::Local(ticket) => self.out.reads_ready.push((ticket, index)),
            Reader::Remote { from, request } => {
                self.send_now(
                    from,
                    Message::ReadIndexReply {
                        request,
                        index: Some(index),
                    },
                );
            }
        }
    }
}

#[cfg(test)]
mod tests;
