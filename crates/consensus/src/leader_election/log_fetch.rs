//! Lets a voter with a stale log win an election when no other voter reaches a quorum.
//!
//! A leaderless replica that refuses a pre-vote because its own log is newer *offers* that log.
//! Normally it then wins the election itself. If no leader appears for a while (a *stalemate*), a
//! voter whose grants and offers form a quorum copies the newest offered log, one batch at a time,
//! and campaigns under Raft's unchanged rules. A source that has compacted the entries sends a
//! snapshot first. In a stalemate, pre-candidates also stop breaking ties, because the winner of
//! the tie may be the one that reaches no quorum.
//!
//! A witness cannot win, so its log is fetched without that wait (`witness/offers.rs`). It has no
//! snapshot, and ignores a request for compacted entries; only a non-voter can need those.
//!
//! # Safety
//! Every log is a prefix of the log of the leader that wrote its last entry. Each batch names the
//! end of its source's log and is judged alone, so lost, repeated and late batches, a change of
//! source, and a crash halfway need no further rule.
//!
//! 1. **A batch must follow a matching entry**, as an append must. This preserves log matching, and
//!    the result is again a prefix of a leader's log, with that prefix's membership.
//! 2. **The source's log must be newer than the receiver's.** Suppose that a quorum, including the
//!    receiver, acknowledges an entry in that entry's term. A newer log ends later in that term or
//!    in a later term, whose leader has the entry by induction. So no batch conflicts with the
//!    entry, and the quorum keeps it. That is what leader completeness needs (Raft §5.4.3).
//! 3. **Entries known to be committed are never replaced.** Unlike a leader's log, a newer log can
//!    conflict with them, if they were committed by a later entry that both logs lack (Figure 8).
//! 4. **The receiver starts a new term before it truncates.** It may have acknowledged the removed
//!    entries to the leader of its term, whose heartbeats would then commit their replacements
//!    unchecked. The term reaches the disk before the entries do.
//! 5. **Fetched entries are not acknowledged**, so they commit nothing. The source's commit index
//!    is adopted only as far as the logs match, and together with the source's term.
//! 6. **A candidate or leader takes no batch**, because its votes were given for the log it has.
//!
//! Leases are unaffected: a fetch neither grants a vote nor shortens the time for which one is
//! refused.

use std::collections::{BTreeMap, BTreeSet};

use crate::effects::Fetch;
use crate::log_replication::follower::is_well_formed;
use crate::messages::{LogBatch, Message};
use crate::position::{Entry, LogPosition, NodeId};
use crate::replica::Replica;
use crate::roles::Role;

/// How long the better candidate has to win, in multiples of the maximum election timeout.
const STALEMATE_ELECTION_TIMEOUTS: u32 = 2;
/// The round trips that are added to that time.
const STALEMATE_ROUND_TRIPS: u32 = 4;

/// The state of an election in which a pre-vote was refused for a log or a tie. It is dropped once
/// there is a leader.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ContestedElection {
    /// Ticks until the election counts as a stalemate.
    ticks_left: u32,
    /// In a stalemate: the voters that granted the latest pre-vote (`None`), or offered a log with
    /// this end.
    replies: BTreeMap<NodeId, Option<LogPosition>>,
    /// The voters that were asked for their logs.
    sources: BTreeSet<NodeId>,
    /// The witnesses that offered their logs. This replica's membership may not have them yet.
    witnesses: BTreeSet<NodeId>,
    /// The end of the log that is being fetched, if its source is a witness.
    witness_log: Option<LogPosition>,
    /// Ticks until the latest request counts as lost.
    request_ticks_left: u32,
}

impl ContestedElection {
    pub(super) fn tick(&mut self) {
        self.ticks_left = self.ticks_left.saturating_sub(1);
        self.request_ticks_left = self.request_ticks_left.saturating_sub(1);
    }

    pub(super) fn begin_pre_vote(&mut self) {
        self.replies.clear();
    }
}

impl Replica {
    // ---- the stalemate ----

    pub(crate) fn note_contested_election(&mut self) {
        let ticks_left = self.stalemate_ticks();
        self.contested.get_or_insert(ContestedElection {
            ticks_left,
            ..ContestedElection::default()
        });
    }

    pub(crate) fn is_in_stalemate(&self) -> bool {
        self.contested.as_ref().is_some_and(|it| it.ticks_left == 0)
    }

    fn stalemate_ticks(&self) -> u32 {
        let timeout = self.config.election_ticks_max;
        timeout
            .saturating_mul(STALEMATE_ELECTION_TIMEOUTS)
            .saturating_add(STALEMATE_ROUND_TRIPS * self.voter_round_trip_ticks())
    }

    // ---- the stale voter ----

    pub(crate) fn log_offered(&mut self, from: NodeId, last: LogPosition) {
        if self.leader().is_none() {
            self.note_contested_election();
            self.count_potential_vote(from, Some(last));
        }
    }

    /// Handles a witness's offer of a newer log. The caller has noted the contested election.
    pub(crate) fn fetch_from_witness(&mut self, witness: NodeId, last: LogPosition) {
        let election = self.contested.as_mut().expect("an offer has state");
        election.witnesses.insert(witness);
        // In a stalemate, the witness's vote may complete a quorum whose newest log is another's.
        self.count_potential_vote(witness, Some(last));
        self.begin_fetch(witness, last);
    }

    /// Requests a log that ends at `last`, unless another fetch is in progress. A witness's log
    /// gives way to a newer one, because rule 3 may forbid fetching it however often it is offered.
    fn begin_fetch(&mut self, source: NodeId, last: LogPosition) {
        let election = self.contested.as_mut().expect("an offer has state");
        let is_newer = (election.witness_log).is_some_and(|it| !it.is_up_to_date_with(last));
        if election.request_ticks_left == 0 || is_newer {
            election.witness_log = election.witnesses.contains(&source).then_some(last);
            self.request_log(source, self.log.last());
        }
    }

    /// Records a granted pre-vote or an offer, and starts a fetch if that would win the election.
    pub(super) fn count_potential_vote(&mut self, from: NodeId, offer: Option<LogPosition>) {
        let may_fetch = self.is_in_stalemate() && self.may_fetch() && self.may_campaign();
        let Some(election) = self.contested.as_mut().filter(|_| may_fetch) else {
            return;
        };
        election.replies.insert(from, offer);
        let would_vote = |id| id == self.config.id || election.replies.contains_key(&id);
        if !self.memberships.latest().has_quorum(would_vote) {
            return;
        }
        let replies = election.replies.iter();
        let offers = replies.filter_map(|(id, last)| Some((*id, (*last)?)));
        if let Some((source, last)) = offers.max_by_key(|(_, last)| (last.term, last.index))
            && !self.log.last().is_up_to_date_with(last)
        {
            self.begin_fetch(source, last);
        }
    }

    pub(crate) fn may_fetch(&self) -> bool {
        let is_candidate = matches!(self.role, Role::Candidate(_));
        self.leader().is_none() && !is_candidate
    }

    fn has_offer_from_witness(&self, peer: NodeId) -> bool {
        let election = self.contested.as_ref();
        election.is_some_and(|it| it.witnesses.contains(&peer))
    }

    /// Whether this replica has asked `peer` for its log since it last knew a leader.
    fn fetches_from(&self, peer: NodeId) -> bool {
        let election = self.contested.as_ref();
        election.is_some_and(|it| it.sources.contains(&peer))
    }

    fn request_log(&mut self, source: NodeId, previous: LogPosition) {
        let ticks = self.stalemate_ticks();
        let election = self.contested.as_mut().expect("a stalemate has state");
        election.sources.insert(source);
        election.request_ticks_left = ticks;
        // Waiting for the sync keeps the source from outrunning this disk. A witness's log may be
        // long, so one batch is read and sent while the previous one is being written.
        let is_synced = (self.durability).is_durable(self.durability.issued_position());
        let request = Message::LogRequest { previous };
        if is_synced && self.has_offer_from_witness(source) {
            self.send_now(source, request);
        } else {
            self.send_after_sync(source, request);
        }
    }

    /// Extends the wait for a batch that is still arriving. On a narrow link, each repeated request
    /// would queue another copy ahead of the next batch.
    pub(super) fn source_heard(&mut self, peer: NodeId) {
        let ticks = self.stalemate_ticks();
        if let Some(election) = &mut self.contested
            && election.sources.contains(&peer)
        {
            election.request_ticks_left = ticks;
        }
    }

    pub(crate) fn log_received(&mut self, from: NodeId, batch: LogBatch) {
        let is_newer = !self.log.last().is_up_to_date_with(batch.last);
        let is_wanted = self.may_fetch() && self.fetches_from(from) && is_newer;
        if !is_wanted || !is_well_formed(batch.previous, &batch.entries, self.term) {
            return;
        }
        if !self.has_entry(batch.previous) {
            let earlier = self.last_possible_match(batch.previous);
            if let Some(previous) = earlier.filter(|it| it.index >= self.commit) {
                self.request_log(from, previous);
            }
            return;
        }
        // A repeated batch has no new entry, and so starts no second chain of requests.
        let mut positions = batch.entries.iter().map(Entry::position);
        let first_new = positions.find(|it| !self.has_entry(*it));
        let Some(first_new) = first_new.filter(|it| it.index > self.commit) else {
            return;
        };
        if first_new.index <= self.log.last_index() {
            // Rule 4: void the acknowledgements of the entries that are about to be replaced.
            self.become_follower(self.term.next(), None);
        }
        self.take_entries(batch.entries);
        let last = self.log.last();
        self.advance_commit(batch.commit.min(last.index).max(self.commit));
        if last != batch.last {
            self.request_log(from, last);
        } else if self.has_offer_from_witness(from) {
            self.witness_log_fetched(from);
        } else if self.may_campaign() {
            self.pre_campaign();
        }
    }

    // ---- the source ----

    /// Refuses a pre-vote because this replica's log is newer.
    pub(super) fn refuse_and_offer_log(&mut self, to: NodeId) {
        let last = self.log.last();
        if self.config.witness {
            self.send_now(to, Message::PreVoteReply { granted: false });
            self.send_now(to, Message::WitnessOffer { last });
        } else {
            self.send_now(to, Message::LogOffer { last });
        }
    }

    pub(crate) fn log_requested(&mut self, to: NodeId, previous: LogPosition) {
        if self.hears_leader() || self.pending_log_requests.contains(&to) {
            return;
        }
        let Some(previous) = self.last_possible_match(previous) else {
            return self.send_snapshot_for_fetch(to);
        };
        let from = previous.index.next();
        let mut bytes_max = self.config.append_bytes_max;
        if self.config.witness {
            // Writes wait for this fetch, and two batches may be under way.
            bytes_max = bytes_max.max(self.config.inflight_bytes_max / 2);
        }
        if from < self.log.cache_first() {
            self.pending_log_requests.insert(to);
            self.out.fetch.push(Fetch {
                to,
                from,
                bytes_max,
            });
        } else {
            self.send_log(to, previous, self.log.cached_up_to_bytes(from, bytes_max));
        }
    }

    /// Answers a request with the entries that the host has read from disk.
    pub(crate) fn requested_log_read(&mut self, to: NodeId, entries: Vec<Entry>) {
        let first = entries.first();
        let Some(previous) = first.and_then(|it| self.log.position_at(it.index.previous())) else {
            return self.send_snapshot_for_fetch(to);
        };
        // The disk may still hold a suffix that this log has replaced.
        if entries.iter().all(|it| self.has_entry(it.position())) {
            self.send_log(to, previous, entries);
        }
    }

    fn send_snapshot_for_fetch(&mut self, to: NodeId) {
        if !self.config.witness {
            self.pending_log_requests.insert(to);
            self.out.send_snapshot.push(to);
        }
    }

    fn send_log(&mut self, to: NodeId, previous: LogPosition, entries: Vec<Entry>) {
        let batch = LogBatch {
            previous,
            entries,
            commit: self.commit,
            last: self.log.last(),
        };
        self.send_now(to, Message::LogReply(batch));
    }

    // ---- both ----

    fn has_entry(&self, position: LogPosition) -> bool {
        self.log.term_at(position.index) == Some(position.term)
    }

    /// The last position up to `other` that a log containing `other` may share with this one;
    /// `None` if it was compacted.
    fn last_possible_match(&self, other: LogPosition) -> Option<LogPosition> {
        let log = &self.log;
        log.position_at(log.last_index_with_term_at_most(other.index, other.term)?)
    }
}
