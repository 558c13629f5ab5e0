//! Leadership transfer (Raft thesis §3.10).
//!
//! The leader refuses proposals, brings its successor's log up to date, and then sends
//! `TimeoutNow`. If the successor does not take over within an election timeout plus the required
//! round trips, the leader aborts the transfer.
//!
//! A leader whose removal is committed differs in two ways. It delays `TimeoutNow` until all its
//! proposals are committed, so that it can report their results. And it does not abort: it tries
//! one successor after another, and finally steps down without a successor.

use crate::effects::LeadEnd;
use crate::leader_election::full_disk::HANDOVER_PAUSE_ELECTION_TIMEOUTS;
use crate::leader_election::timer::ElectionTimer;
use crate::messages::Message;
use crate::position::{LogIndex, NodeId};
use crate::replica::Replica;
use crate::roles::Role;

/// How long a removed leader tries to find a successor, in multiples of the transfer timeout.
const DEPARTURE_TRANSFER_TIMEOUTS: u32 = 4;
/// The round trips that a transfer needs: one to complete the successor's log, and one for
/// `TimeoutNow` and the successor's vote request.
const TRANSFER_ROUND_TRIPS: u32 = 2;

/// A transfer in progress.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Transfer {
    to: NodeId,
    elapsed: u32,
    /// Ticks since the successor was asked to campaign.
    asked: Option<u32>,
}

/// The state of a leader whose removal is committed.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Departure {
    elapsed: u32,
    /// The successor of the last transfer that timed out. Other voters are tried first.
    avoid: Option<NodeId>,
}

impl Transfer {
    fn new(to: NodeId) -> Transfer {
        Transfer {
            to,
            elapsed: 0,
            asked: None,
        }
    }

    /// The successor, once it was asked to campaign.
    pub(crate) fn asked(self) -> Option<NodeId> {
        self.asked.map(|_| self.to)
    }
}

impl Replica {
    pub(crate) fn transfer_requested(&mut self, to: Option<NodeId>) {
        let successor = match to {
            Some(to) => Some(to).filter(|to| self.can_succeed(*to)),
            None => self.best_successor(),
        };
        if let Some(to) = successor {
            self.begin_transfer(to);
        }
    }

    pub(crate) fn begin_transfer(&mut self, to: NodeId) {
        if let Role::Leader(leader) = &mut self.role
            && leader.transfer.is_none_or(|transfer| transfer.to != to)
        {
            leader.transfer = Some(Transfer::new(to));
        }
    }

    pub(crate) fn can_succeed(&self, id: NodeId) -> bool {
        let latest = self.memberships.latest();
        let abstains = matches!(&self.role, Role::Leader(leader)
            if leader.progress.get(&id).is_some_and(|progress| progress.abstains));
        id != self.config.id && latest.voters.contains(&id) && latest.priority(id) > 0 && !abstains
    }

    /// Records whether `from` declined leadership in its heartbeat reply.
    pub(crate) fn record_abstention(&mut self, from: NodeId, abstains: bool) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&from)
        {
            progress.abstains = abstains;
        }
    }

    /// The best successor, preferring a voter that is recently active, has free disk space and all
    /// committed entries, and then the highest priority.
    fn best_successor(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let avoid = leader.departure.and_then(|departure| departure.avoid);
        let others = leader.progress.iter();
        others
            .filter(|(id, _)| self.can_succeed(**id))
            .max_by_key(|(id, progress)| {
                (
                    avoid != Some(**id),
                    progress.is_recently_active(&self.config),
                    progress.disk_full != Some(true),
                    progress.match_index() >= Some(self.commit),
                    self.memberships.latest().priority(**id),
                    progress.match_index(),
                )
            })
            .map(|(id, _)| *id)
    }

    /// The voter with the longest log, preferably a recently active one. That voter can win without
    /// receiving further entries from this leader.
    fn longest_log(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let others = leader.progress.iter();
        others
            .filter(|(id, _)| self.can_succeed(**id))
            .max_by_key(|(_, progress)| {
                let active = progress.is_recently_active(&self.config);
                (active, progress.match_index())
            })
            .map(|(id, _)| *id)
    }

    pub(crate) fn tick_transfer(&mut self) {
        let election_ticks_max = self.config.election_ticks_max;
        let heartbeat_ticks = self.config.heartbeat_ticks;
        let timeout =
            |round_trip: u32| election_ticks_max.saturating_add(TRANSFER_ROUND_TRIPS * round_trip);
        let farthest = self.voter_round_trip_ticks();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if let Some(departure) = &mut leader.departure {
            departure.elapsed += 1;
            let wait_ticks = timeout(farthest).saturating_mul(DEPARTURE_TRANSFER_TIMEOUTS);
            if departure.elapsed >= wait_ticks {
                self.abdicate(LeadEnd::Removed);
                return;
            }
        }
        let Some(transfer) = &mut leader.transfer else {
            return;
        };
        transfer.elapsed += 1;
        // `TimeoutNow` may have been lost, so clear `asked` after a heartbeat interval to have it
        // resent.
        transfer.asked = transfer
            .asked
            .map(|ago| ago + 1)
            .filter(|ago| *ago < heartbeat_ticks);
        if transfer.elapsed >= timeout(self.round_trips.to(transfer.to)) {
            if let Some(departure) = &mut leader.departure {
                departure.avoid = Some(transfer.to);
            }
            leader.transfer = None;
            leader.handover_pause =
                election_ticks_max.saturating_mul(HANDOVER_PAUSE_ELECTION_TIMEOUTS);
        }
    }

    /// Asks the successor to campaign once its log is complete.
    pub(crate) fn advance_transfer(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let Some(transfer) = leader.transfer else {
            return;
        };
        let possible = self.can_succeed(transfer.to);
        let last = self.log.last_index();
        let answers_for_all = leader.departure.is_none() || self.commit == last;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if !possible {
            leader.transfer = None;
            return;
        }
        let successor = leader.progress.get(&transfer.to);
        let reached = successor.and_then(|progress| progress.match_index());
        if transfer.asked.is_none() && reached == Some(last) && answers_for_all {
            leader.transfer = Some(Transfer {
                asked: Some(0),
                ..transfer
            });
            if let Some(lease) = &mut leader.lease {
                lease.end();
            }
            self.send_now(transfer.to, Message::TimeoutNow);
        }
    }

    /// Transfers leadership or steps down, because this leader's removal is committed.
    pub(crate) fn step_down_after_removal(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.departure.get_or_insert_default();
        if leader.transfer.is_some() {
            return;
        }
        match self.best_successor() {
            Some(to) => self.begin_transfer(to),
            None => self.abdicate(LeadEnd::Removed),
        }
    }

    pub(crate) fn resign(&mut self) {
        if matches!(self.role, Role::Leader(_)) {
            self.abdicate(LeadEnd::Resigned);
        }
    }

    /// Steps down at once, and asks the voter with the longest log to campaign.
    pub(crate) fn abdicate(&mut self, why: LeadEnd) {
        self.out.lead_ended = Some(why);
        if let Some(to) = self.longest_log() {
            self.send_now(to, Message::TimeoutNow);
        }
        self.become_follower(self.term, None);
    }

    /// Handles `TimeoutNow`: campaigns without a pre-vote if the current leader sent it.
    pub(crate) fn timeout_now(&mut self, from: NodeId) {
        let asked_by_leader =
            matches!(&self.role, Role::Follower(follower) if follower.leader == Some(from));
        if asked_by_leader && self.may_campaign() {
            self.campaign(true);
        }
    }

    /// Called after answering a successor's vote request. A leader that resigns cannot know which
    /// log is longest if acknowledgements are late. A voter that had to refuse its choice therefore
    /// campaigns soon, unless the successor wins without it.
    pub(crate) fn prepare_to_replace_successor(&mut self) {
        if self.vote.is_none() && self.leader().is_none() {
            let timeouts = self.timeouts();
            // A witness offers its log without waiting for the outcome, which takes two round trips
            // on the links that may have made the leader resign. With five voters or more, the
            // successor might have won, and the offer then causes a needless fetch and term.
            let timer = if self.config.witness {
                let mut timer = ElectionTimer::hurried(&mut self.random, timeouts);
                // It ignores log requests while a leader's lease may depend on it.
                timer.extend(self.lease_ticks_promised());
                timer
            } else {
                // The former leader's round trip is excluded: its links may be why it resigned, and
                // it would normally refuse the successor too. `reply_times` is not used, because it
                // may include that leader's replies.
                let reply_ticks = self
                    .voter_round_trip_ticks_without(self.adaptive_timeouts.former_leader())
                    .saturating_add(self.adaptive_timeouts.disk());
                ElectionTimer::hurried_after_vote(&mut self.random, timeouts, reply_ticks)
            };
            self.become_follower_with(self.term, None, timer);
        }
    }

    /// The index of the first entry of the current term, if this replica is the leader.
    pub(crate) fn term_start(&self) -> Option<LogIndex> {
        match &self.role {
            Role::Leader(leader) => Some(leader.term_start),
            _ => None,
        }
    }
}
