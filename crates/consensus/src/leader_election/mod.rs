//! Leader election: pre-votes, votes and role transitions (Raft §5.2, §5.4.1; thesis §4.2.3, §9.6).
//!
//! A replica grants a pre-vote, or considers a vote request of a newer term, only if it has not
//! recently heard from a leader, so a partitioned replica cannot disrupt the cluster. Two
//! concurrent pre-candidates break the tie by log, priority and id, which avoids a split vote.

pub(crate) mod adaptive_timeouts;
pub(crate) mod full_disk;
pub(crate) mod log_fetch;
pub(crate) mod priority;
pub(crate) mod reachability;
pub(crate) mod reply_times;
pub(crate) mod round_trip;
mod shortcuts;
pub(crate) mod timer;
pub(crate) mod transfer;

use std::collections::BTreeMap;

use crate::effects::LeadEnd;
use crate::linearizable_reads::forwarded::ForwardedReads;
use crate::linearizable_reads::lease::Lease;
use crate::linearizable_reads::rounds::{ReadRounds, Reader};
use crate::log_replication::progress::Progress;
use crate::membership::quorum::VoteOutcome;
use crate::messages::Message;
use crate::position::{EntryKind, LogPosition, NodeId, Term};
use crate::replica::Replica;
use crate::roles::{Candidate, Follower, Leader, PreCandidate, Role};
use crate::witness::batching::Batching;
use crate::witness::floor::FloorState;
use timer::ElectionTimer;
use transfer::Transfer;

/// A disk counts as stalled once a write has been pending for this many maximum election timeouts.
/// A replica with a stalled disk must not lead.
const DISK_STALL_ELECTION_TIMEOUTS: u32 = 4;

impl Replica {
    // ---- role transitions ----

    /// Becomes a follower in `term`. The vote is kept if the term is unchanged.
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        let timer = match leader {
            Some(leader) => self.timer_for_leader(leader),
            None => {
                let timeouts = self.timeouts();
                ElectionTimer::without_leader(&mut self.random, timeouts)
            }
        };
        self.become_follower_with(term, leader, timer);
    }

    /// The timer of a follower that has just heard from `leader`.
    fn timer_for_leader(&mut self, leader: NodeId) -> ElectionTimer {
        let timeouts = self.timeouts_at_distance(self.round_trips.to(leader));
        ElectionTimer::ordinary(&mut self.random, timeouts)
    }

    fn restart_timer(&mut self, leader: NodeId) {
        let timer = self.timer_for_leader(leader);
        if let Role::Follower(follower) = &mut self.role {
            follower.timer = timer;
        }
    }

    pub(crate) fn become_follower_with(
        &mut self,
        term: Term,
        leader: Option<NodeId>,
        timer: ElectionTimer,
    ) {
        assert!(
            term >= self.term,
            "{} cannot go back from {} to {term}",
            self.config.id,
            self.term
        );
        if let Role::Leader(leader) = &self.role {
            let outvoted = match leader.transfer.and_then(Transfer::asked) {
                Some(successor) => LeadEnd::HandedOver(successor),
                None => LeadEnd::NewerTerm,
            };
            let end = if term > self.term {
                outvoted
            } else {
                LeadEnd::NoQuorum
            };
            // Keep a more specific reason if the caller set one.
            self.out.lead_ended.get_or_insert(end);
        }
        if term > self.term {
            self.term = term;
            self.vote = None;
        }
        let reads = ForwardedReads::default();
        self.enter(Role::Follower(Follower {
            leader,
            timer,
            reads,
        }));
    }

    /// Changes the role, and fails the reads that were waiting in the old role.
    fn enter(&mut self, role: Role) {
        match std::mem::replace(&mut self.role, role) {
            Role::Follower(follower) => {
                if let Some(leader) = follower.leader {
                    self.adaptive_timeouts
                        .gave_up(leader, follower.timer.elapsed());
                }
                self.out.reads_failed.extend(follower.reads.into_tickets());
            }
            Role::Leader(leader) => {
                // Replace the predecessor, whose vote can decide the next election.
                self.adaptive_timeouts.gave_up(self.config.id, 0);
                for reader in leader.reads.into_readers() {
                    self.fail_read(reader);
                }
            }
            Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    fn fail_read(&mut self, reader: Reader) {
        match reader {
            Reader::Local(ticket) => self.out.reads_failed.push(ticket),
            Reader::Remote { from, request } => {
                self.send_now(
                    from,
                    Message::ReadIndexReply {
                        request,
                        index: None,
                    },
                );
            }
        }
    }

    /// Whether this replica is a voter and eligible to lead. A removed or demoted voter still
    /// campaigns until it knows that the change is committed, because its log may be the only one
    /// that can win (Raft thesis §4.2.2). It does not count its own vote in that case.
    pub(crate) fn may_campaign(&self) -> bool {
        let own = self.config.id;
        let latest = self.memberships.latest();
        let membership = if latest.is_voter(own) {
            latest
        } else {
            self.committed_membership()
        };
        let willing =
            (membership.priority(own) > 0 && !self.abstains) || self.precedence.is_needed();
        membership.is_voter(own) && willing && !self.disk_is_stalled() && !self.config.witness
    }

    fn disk_is_stalled(&self) -> bool {
        let wait_ticks = self
            .config
            .election_ticks_max
            .saturating_mul(DISK_STALL_ELECTION_TIMEOUTS);
        self.durability.waiting_ticks() >= wait_ticks
    }

    pub(crate) fn pre_campaign(&mut self) {
        assert!(self.may_campaign(), "{} must not campaign", self.config.id);
        let timer = self.timer().unwrap_or_else(ElectionTimer::at_once);
        let timeouts = self.timeouts();
        let timer = timer.for_pre_vote(&mut self.random, timeouts);
        let votes = BTreeMap::from([(self.config.id, true)]);
        self.enter(Role::PreCandidate(PreCandidate {
            votes,
            timer,
            stands_back: false,
            repeated: false,
        }));
        if let Some(election) = &mut self.contested {
            election.begin_pre_vote();
        }
        self.request_pre_votes(self.other_voters());
        self.count_pre_votes();
    }

    pub(crate) fn request_pre_votes(&mut self, voters: Vec<NodeId>) {
        let last = self.log.last();
        let term = self.term.next();
        for to in voters {
            self.reply_times.asked(to);
            self.send_now_in(term, to, Message::PreVoteRequest { last });
        }
    }

    /// Starts a new term and requests votes. The candidate counts its own vote, and the requests
    /// are sent, only once that vote is durable, so that no vote is based on entries that a crash
    /// could still lose.
    pub(crate) fn campaign(&mut self, transfer: bool) {
        assert!(self.may_campaign(), "{} must not campaign", self.config.id);
        let timer = self.timer().unwrap_or_else(ElectionTimer::at_once);
        let timeouts = self.timeouts();
        let mut timer = timer.for_vote(&mut self.random, timeouts);
        if transfer {
            // A transfer skips the pre-vote, which would have measured the voters' reply times, so
            // allow extra time.
            timer.extend(self.config.election_ticks_max);
        }
        self.term = self.term.next();
        self.out.transfer_term = transfer.then_some(self.term);
        self.vote = Some(self.config.id);
        let own_vote_at = self.durability.next_position();
        self.enter(Role::Candidate(Candidate {
            votes: BTreeMap::new(),
            timer,
            own_vote_at,
            early_rejections: BTreeMap::new(),
        }));
        let last = self.log.last();
        for to in self.other_voters() {
            self.send_after_sync(to, Message::VoteRequest { last, transfer });
        }
    }

    fn become_leader(&mut self) {
        assert!(
            self.vote == Some(self.config.id),
            "{} won {} without its own vote",
            self.config.id,
            self.term
        );
        let next = self.log.last_index().next();
        let own = self.config.id;
        self.contested = None;
        self.precedence.leader_found();
        let reply_ticks = self.reply_times.longest();
        self.reply_times.forget();
        let members = &self.memberships.latest().members;
        let others = members.iter().filter(|(id, _)| **id != own);
        let progress = others.map(|(id, member)| {
            let answer_ticks = reply_ticks.max(self.round_trips.to(*id));
            (*id, Progress::awaited(next, answer_ticks).of(member))
        });
        let progress = progress.collect();
        let uncommitted_bytes = self
            .log
            .cached(self.commit.next(), self.log.last_index())
            .map(|e| e.bytes())
            .sum();
        self.enter(Role::Leader(Box::new(Leader {
            progress,
            reads: ReadRounds::default(),
            transfer: None,
            departure: None,
            handover_pause: 0,
            preferred: None,
            lease: self.config.lease_ticks.map(Lease::new),
            term_start: next,
            uncommitted_bytes,
            heartbeat_elapsed: 0,
            floor: FloorState::default(),
            batching: Batching::default(),
        })));
        self.append_own(EntryKind::Noop);
    }

    // ---- votes ----

    pub(crate) fn pre_vote_requested(&mut self, from: NodeId, term: Term, last: LogPosition) {
        let own = self.log.last();
        let priority = |id| self.memberships.latest().priority(id);
        let yields = match &self.role {
            // Tie-break between pre-candidates: by log, then priority, then id.
            Role::PreCandidate(_) if term == self.term.next() && !self.is_in_stalemate() => {
                (last.term, last.index, priority(from), from)
                    > (
                        own.term,
                        own.index,
                        priority(self.config.id),
                        self.config.id,
                    )
            }
            _ => true,
        };
        let free = term > self.term && !self.hears_leader();
        let granted = free && last.is_up_to_date_with(own) && yields;
        if free && !granted && self.memberships.latest().is_voter(from) {
            self.precedence.refused_for_log();
            self.note_contested_election();
            self.campaign_in_place_of(from);
            if !last.is_up_to_date_with(own) {
                return self.refuse_and_offer_log(from);
            }
        }
        if granted {
            let timeouts = self.timeouts();
            if let Some(timer) = self.role.timer_mut() {
                timer.yield_to_other(&mut self.random, timeouts);
            }
            // Suspend this replica's own campaign. With distant members, both pre-candidates could
            // otherwise win their pre-votes and then split the vote.
            if let Role::PreCandidate(candidate) = &mut self.role
                && self.precedence.stand_back()
            {
                candidate.stands_back = true;
                candidate.timer = ElectionTimer::without_leader(&mut self.random, timeouts);
                candidate.timer.extend(self.config.election_ticks_min);
            }
            self.send_now_in(term, from, Message::PreVoteReply { granted });
        } else {
            self.send_now(from, Message::PreVoteReply { granted });
        }
    }

    /// Handles a granted pre-vote. `term` is the term in which this replica would campaign.
    pub(crate) fn pre_vote_granted(&mut self, from: NodeId, term: Term) {
        if term != self.term.next() {
            return;
        }
        match &mut self.role {
            Role::PreCandidate(candidate) => {
                candidate.votes.insert(from, true);
                self.count_pre_votes();
            }
            Role::Follower(_) => self.probe_granted(),
            Role::Candidate(_) | Role::Leader(_) => {}
        }
        self.count_potential_vote(from, None);
    }

    pub(crate) fn pre_vote_refused(&mut self, from: NodeId) {
        if let Role::PreCandidate(candidate) = &mut self.role {
            candidate.votes.entry(from).or_insert(false);
            self.count_pre_votes();
        }
    }

    fn count_pre_votes(&mut self) {
        let Role::PreCandidate(candidate) = &self.role else {
            return;
        };
        let outcome = self
            .memberships
            .latest()
            .vote_outcome(|id| candidate.votes.get(&id).copied());
        match outcome {
            VoteOutcome::Won if candidate.stands_back => {}
            VoteOutcome::Lost if candidate.repeated => {}
            VoteOutcome::Won if self.may_campaign() => self.campaign(false),
            VoteOutcome::Lost | VoteOutcome::Won => self.retry_later(),
            VoteOutcome::Pending => {}
        }
    }

    fn retry_later(&mut self) {
        let timer = self.timer().unwrap_or_else(ElectionTimer::at_once);
        let timeouts = self.timeouts();
        let timer = timer.for_retry(&mut self.random, timeouts);
        self.become_follower_with(self.term, None, timer);
    }

    /// Handles a vote request whose term this replica has already adopted. A learner votes too: it
    /// may not know yet that it was promoted.
    pub(crate) fn vote_requested(&mut self, from: NodeId, last: LogPosition) {
        let undecided = self.vote.is_none() && self.leader().is_none();
        let granted =
            (undecided || self.vote == Some(from)) && last.is_up_to_date_with(self.log.last());
        if granted && self.leader().is_none() {
            self.vote = Some(from);
            self.become_follower(self.term, None);
        }
        self.send_after_sync(from, Message::VoteReply { granted });
        if granted {
            self.reject_first_append_early(from, last);
        }
    }

    pub(crate) fn vote_replied(&mut self, from: NodeId, granted: bool) {
        if let Role::Candidate(candidate) = &mut self.role {
            candidate.votes.entry(from).or_insert(granted);
            self.count_votes();
        }
    }

    /// Counts the candidate's own vote once it is durable.
    pub(crate) fn own_vote_may_be_durable(&mut self) {
        let own = self.config.id;
        let timeouts = self.timeouts();
        if let Role::Candidate(candidate) = &mut self.role
            && self.durability.is_durable(candidate.own_vote_at)
            && candidate.votes.insert(own, true).is_none()
        {
            // The vote requests are sent only now, so the wait for replies starts here.
            candidate.timer = candidate.timer.for_vote(&mut self.random, timeouts);
            for to in self.other_voters() {
                self.reply_times.asked(to);
            }
            self.count_votes();
        }
    }

    fn count_votes(&mut self) {
        let Role::Candidate(candidate) = &self.role else {
            return;
        };
        if !self.durability.is_durable(candidate.own_vote_at) {
            return;
        }
        let outcome = self
            .memberships
            .latest()
            .vote_outcome(|id| candidate.votes.get(&id).copied());
        match outcome {
            VoteOutcome::Won => {
                let rejections = candidate.early_rejections.clone();
                self.become_leader();
                for (from, outcome) in rejections {
                    self.append_replied(from, outcome);
                }
            }
            VoteOutcome::Lost => self.retry_later(),
            VoteOutcome::Pending => {}
        }
    }

    // ---- timeouts and liveness ----

    /// Whether this replica is the leader or heard from one within the minimum election timeout.
    /// With leases, a role change does not end this period, because the leader's lease may depend
    /// on it.
    pub(crate) fn hears_leader(&self) -> bool {
        if self.lease_ticks_promised() > 0 {
            return true;
        }
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(follower) => {
                follower.leader.is_some()
                    && follower.timer.elapsed() < self.config.election_ticks_min
            }
            Role::PreCandidate(_) | Role::Candidate(_) => false,
        }
    }

    /// For how many more ticks a leader's lease may depend on this replica.
    fn lease_ticks_promised(&self) -> u32 {
        let period = (self.config.lease_ticks).map_or(0, |_| self.config.election_ticks_min);
        period.saturating_sub(self.leader_heard_ticks)
    }

    /// Accepts `from` as the leader of the current term. Returns `false` if the term has another
    /// leader.
    pub(crate) fn hear_leader(&mut self, from: NodeId) -> bool {
        let known = self.leader();
        if known == Some(self.config.id) || known.is_some_and(|leader| leader != from) {
            return false;
        }
        if let Role::Follower(follower) = &self.role
            && known == Some(from)
        {
            self.adaptive_timeouts
                .came_back(follower.timer.elapsed(), &self.config);
            self.restart_timer(from);
        } else {
            // `receive_outdated` detects a false timeout by a message from the leader of an older
            // term. A non-voter or witness that times out starts no new term, so its false timeout
            // must be detected here.
            if !self.memberships.latest().is_voter(self.config.id) || self.config.witness {
                self.adaptive_timeouts.still_leads(from, &self.config);
            }
            self.become_follower(self.term, Some(from));
            self.reply_times.forget();
        }
        self.precedence.leader_found();
        self.contested = None;
        self.leader_heard_ticks = 0;
        true
    }

    /// Advances the election timer of a replica that is not the leader.
    pub(crate) fn tick_election(&mut self) {
        if self.config.lease_ticks.is_some() {
            self.leader_heard_ticks = self.leader_heard_ticks.saturating_add(1);
        }
        if self.waits_for_own_vote() {
            return;
        }
        if let Some(election) = &mut self.contested {
            election.tick();
        }
        let Some(timer) = self.role.timer_mut() else {
            return;
        };
        timer.tick();
        if timer.is_due() {
            self.election_due();
        } else {
            self.repeat_pre_vote();
        }
    }

    /// Whether this replica's vote, for itself or another candidate, is still being written. The
    /// election timer pauses meanwhile: the vote cannot have been counted yet, and another campaign
    /// would only start a term that waits for the same disk.
    fn waits_for_own_vote(&self) -> bool {
        let undecided = self.vote.is_some() && self.leader().is_none();
        undecided && self.durability.waiting_ticks() > 0 && !self.disk_is_stalled()
    }

    fn election_due(&mut self) {
        if self.may_campaign() {
            self.pre_campaign();
        } else if self.config.witness {
            self.offer_log_to_data_voters();
        } else if let Role::Follower(follower) = &mut self.role {
            // A learner, or a voter with priority 0 or a stalled disk, forgets the leader and
            // waits.
            let silent_ticks = follower.timer.elapsed();
            if follower.leader.is_none() {
                self.probe_electable_voters(silent_ticks);
            } else if silent_ticks >= self.config.election_ticks_min {
                self.become_follower(self.term, None);
            }
        } else {
            self.become_follower(self.term, None);
        }
    }

    /// Records that `peer` is alive, as a heartbeat would, with no other effect.
    pub(crate) fn peer_heard(&mut self, peer: NodeId) {
        match &self.role {
            Role::Leader(_) => self.follower_heard(peer),
            Role::Follower(follower) if follower.leader == Some(peer) => self.restart_timer(peer),
            Role::Follower(_) | Role::PreCandidate(_) => self.source_heard(peer),
            Role::Candidate(_) => {}
        }
    }

    /// On a leader: records that `peer` is alive. Only a voter's silence lengthens the timeouts.
    pub(crate) fn follower_heard(&mut self, peer: NodeId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&peer)
        {
            if self.memberships.latest().is_voter(peer) {
                self.adaptive_timeouts
                    .came_back(progress.silent_ticks(), &self.config);
            }
            progress.heard();
        }
    }

    /// Handles a reset connection. If the peer is the leader, it has probably crashed.
    pub(crate) fn peer_disconnected(&mut self, peer: NodeId) {
        self.reply_times.disconnected(peer);
        self.follow_disconnect(peer);
        self.adaptive_timeouts.disconnected(peer);
    }

    fn follow_disconnect(&mut self, peer: NodeId) {
        match &mut self.role {
            Role::Leader(leader) => {
                if let Some(progress) = leader.progress.get_mut(&peer) {
                    progress.disconnected();
                }
            }
            // With leases, the follower waits for its normal timeout, because the leader's lease
            // outlives the connection.
            Role::Follower(_) if self.config.lease_ticks.is_some() => {}
            Role::Follower(follower) if follower.leader == Some(peer) => {
                let timeouts = self.timeouts();
                let timer = ElectionTimer::hurried(&mut self.random, timeouts);
                self.become_follower_with(self.term, None, timer);
                if timer.is_due() {
                    self.election_due();
                }
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    /// Steps down if the leader's disk has stalled or it cannot reach a quorum (check-quorum). A
    /// leader that is being removed does not count itself.
    pub(crate) fn tick_leadership(&mut self) {
        let stalled = self.disk_is_stalled() && self.other_voter_disk_is_ahead();
        let Role::Leader(leader) = &self.role else {
            return;
        };
        if stalled {
            self.abdicate(LeadEnd::DiskStalled);
            return;
        }
        let own = self.config.id;
        let wait_ticks = self.adaptive_timeouts.silence(&self.config);
        let progress = &leader.progress;
        let active = |id| {
            id == own
                || progress
                    .get(&id)
                    .is_some_and(|p| p.is_in_touch(&self.config) || p.silent_ticks() < wait_ticks)
        };
        if !self.memberships.latest().has_quorum(active) {
            self.become_follower(self.term, None);
        }
    }

    /// Whether another voter has persisted all entries that this leader issued early in its stall.
    /// If all disks stall, stepping down would not help, and a follower is usually one sync ahead.
    /// That case looks like a local stall only if no write has followed that sync early in it.
    fn other_voter_disk_is_ahead(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let early_ticks =
            (self.config.election_ticks_max).saturating_mul(DISK_STALL_ELECTION_TIMEOUTS / 2);
        let age_ticks = self.durability.waiting_ticks().saturating_sub(early_ticks);
        let overdue = self.durability.last_pending_for(age_ticks);
        let needed = Some(overdue.max(self.durability.last().next()));
        let latest = self.memberships.latest();
        let voters = || {
            leader
                .progress
                .iter()
                .filter(|(id, _)| latest.is_voter(**id))
        };
        // A witness's disk shows that the stall is local, but only a data voter can take over.
        let has_successor =
            voters().any(|(_, it)| !it.is_witness && it.is_recently_active(&self.config));
        voters().any(|(_, it)| it.match_index() >= needed && (!it.is_witness || has_successor))
    }

    pub(crate) fn timer(&self) -> Option<ElectionTimer> {
        match &self.role {
            Role::Follower(follower) => Some(follower.timer),
            Role::PreCandidate(candidate) => Some(candidate.timer),
            Role::Candidate(candidate) => Some(candidate.timer),
            Role::Leader(_) => None,
        }
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let own = self.config.id;
        let voters = self.memberships.latest().all_voters();
        voters.into_iter().filter(|id| *id != own).collect()
    }
}

impl Role {
    fn timer_mut(&mut self) -> Option<&mut ElectionTimer> {
        match self {
            Role::Follower(follower) => Some(&mut follower.timer),
            Role::PreCandidate(candidate) => Some(&mut candidate.timer),
            Role::Candidate(candidate) => Some(&mut candidate.timer),
            Role::Leader(_) => None,
        }
    }
}
