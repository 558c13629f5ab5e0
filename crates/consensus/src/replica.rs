//! One Raft replica: its state, the dispatch of inputs, and the collection of their effects.
//!
//! A *wake-up* is one batch of inputs, passed to `step_all`. Within a wake-up, inputs only change
//! the state. The resulting appends, ReadIndex rounds, disk write and entries to apply are batched
//! at the end of the wake-up.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use splitmix::Random;

use crate::durability::Durability;
use crate::effects::{Effects, Persist};
use crate::input::{Config, HardState, Input, Recovered};
use crate::leader_election::adaptive_timeouts::AdaptiveTimeouts;
use crate::leader_election::log_fetch::ContestedElection;
use crate::leader_election::priority::Precedence;
use crate::leader_election::reachability::Reachability;
use crate::leader_election::reply_times::ReplyTimes;
use crate::leader_election::round_trip::RoundTrips;
use crate::leader_election::timer::{ElectionTimer, TimeoutRange};
use crate::linearizable_reads::forwarded::ForwardedReads;
use crate::log::Log;
use crate::membership::Membership;
use crate::membership::history::MembershipHistory;
use crate::messages::{Envelope, Message};
use crate::position::{Entry, EntryKind, LogIndex, LogPosition, NodeId, Term};
use crate::roles::{Follower, Role, RoleName};

/// A message with a term or index above this is dropped, so that arithmetic on values from peers
/// cannot overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

/// A follower's replication progress, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProgress {
    /// The highest index up to which the follower's log is known to be durable and equal to the
    /// leader's; `None` if not known yet.
    pub match_index: Option<LogIndex>,
    /// The next index to send.
    pub next_index: LogIndex,
    /// Whether the follower lacks only a few entries, or those of about one election timeout.
    pub caught_up: bool,
    /// Whether the follower was heard from within the maximum election timeout.
    pub recently_active: bool,
    /// Ticks since the follower's last message; `None` if this leader has never heard from it.
    pub heard_ticks_ago: Option<u32>,
    /// Whether the follower's last heartbeat reply reported a full disk.
    pub disk_full: bool,
    /// Whether the follower is a witness that is behind the leader's log, and cannot be reset until
    /// an absent data member returns or is removed.
    pub awaits_floor: bool,
}

/// One replica of the log: a pure function of its inputs.
#[derive(Clone, Debug)]
pub struct Replica {
    pub(crate) config: Config,
    pub(crate) random: Random,
    pub(crate) term: Term,
    pub(crate) vote: Option<NodeId>,
    /// The hard state as of the last write that was issued.
    written: HardState,
    pub(crate) log: Log,
    pub(crate) memberships: MembershipHistory,
    pub(crate) durability: Durability,
    pub(crate) commit: LogIndex,
    /// The last index that was returned to the host in `Effects::apply`.
    pub(crate) released: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) role: Role,
    pub(crate) precedence: Precedence,
    pub(crate) contested: Option<ContestedElection>,
    /// The voters for whose log requests the host is reading entries or sending a snapshot.
    pub(crate) pending_log_requests: BTreeSet<NodeId>,
    pub(crate) reachability: Reachability,
    pub(crate) round_trips: RoundTrips,
    pub(crate) reply_times: ReplyTimes,
    pub(crate) adaptive_timeouts: AdaptiveTimeouts,
    /// Whether the local disk is full, as reported by the host.
    pub(crate) disk_full: bool,
    /// See [`Input::Abstain`].
    pub(crate) abstains: bool,
    /// See [`Input::LogNeededAfter`].
    pub(crate) needed_after: LogIndex,
    /// See [`Replica::witness_floor`].
    pub(crate) witness_floor: LogIndex,
    /// Ticks since this replica heard from a leader or started, regardless of role changes. Counted
    /// only with leases, and only while the replica is not the leader.
    pub(crate) leader_heard_ticks: u32,
    /// The number for the next ReadIndex round or forwarded read request. No number is used twice.
    pub(crate) next_read_number: u64,
    pub(crate) out: Effects,
}

/// For state-space exploration. Covers the state that determines behavior, except for the random
/// generator, the configuration, and measured latencies, which only lengthen waits.
impl Hash for Replica {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.term, self.vote, self.written, self.commit).hash(state);
        (self.released, self.applied, self.next_read_number).hash(state);
        (&self.log, &self.memberships, &self.durability).hash(state);
        (&self.role, &self.precedence, self.leader_heard_ticks).hash(state);
        (&self.contested, &self.pending_log_requests).hash(state);
        self.disk_full.hash(state);
        (self.abstains, self.witness_floor).hash(state);
    }
}

/// The state whose changes set `Effects::status_changed`.
#[derive(PartialEq, Eq)]
struct Status {
    role: RoleName,
    term: Term,
    leader: Option<NodeId>,
    membership_version: u64,
    committed_membership_index: LogIndex,
}

impl Replica {
    /// Creates a replica from its recovered state.
    ///
    /// # Panics
    /// If the configuration or the recovered state is invalid.
    pub fn new(config: Config, recovered: Recovered) -> (Replica, Effects) {
        config.check();
        let Recovered {
            hard_state,
            membership,
            log_start,
            applied,
            terms,
            entries,
        } = recovered;
        let mut memberships = MembershipHistory::new(log_start.index, membership);
        for entry in &entries {
            if let EntryKind::Membership(membership) = &entry.kind {
                memberships.append(entry.index, membership.clone());
            }
        }
        let on_disk = (terms, applied);
        let log = Log::new(log_start, on_disk, entries, config.cache_bytes_max);
        let last = log.last();
        assert!(
            log_start.index <= applied && applied <= last.index,
            "{} recovered a log from {log_start} to {last}, but has applied up to {applied}",
            config.id
        );
        // After a crash, an installed snapshot may have a newer term than the hard state, whose
        // write was lost. No vote can have been sent in that term.
        let (term, vote) = if last.term > hard_state.term {
            (last.term, None)
        } else {
            (hard_state.term, hard_state.vote)
        };
        let mut random = Random::new(config.seed);
        let alone = memberships.latest().has_quorum(|id| id == config.id);
        // A sole voter campaigns at once, except with leases: a previous leader's lease may depend
        // on this voter waiting for a full timeout.
        let timer = if alone && config.lease_ticks.is_none() {
            ElectionTimer::at_once()
        } else {
            ElectionTimer::ordinary(&mut random, TimeoutRange::new(&config, 0, 0))
        };
        // Start at a random number, so that a reply to a request from before a restart matches no
        // new request.
        let next_read_number = (random.next() >> 2) | 1;
        let mut replica = Replica {
            term,
            vote,
            written: hard_state,
            memberships,
            durability: Durability::new(last.index),
            commit: hard_state.commit.min(last.index).max(applied),
            released: applied,
            applied,
            role: Role::Follower(Follower {
                leader: None,
                timer,
                reads: ForwardedReads::default(),
            }),
            precedence: Precedence::default(),
            contested: None,
            pending_log_requests: BTreeSet::new(),
            reachability: Reachability::default(),
            round_trips: RoundTrips::default(),
            reply_times: ReplyTimes::default(),
            adaptive_timeouts: AdaptiveTimeouts::default(),
            disk_full: false,
            abstains: false,
            needed_after: log_start.index,
            witness_floor: LogIndex(0),
            leader_heard_ticks: 0,
            next_read_number,
            out: Effects::default(),
            log,
            random,
            config,
        };
        replica.log.evict(applied);
        replica.review_precedence();
        let effects = replica.finish(None);
        (replica, effects)
    }

    /// Moves the start of the log back to `start`, for a host that at first recovered only the end
    /// of its log. `terms` holds the first index and term of each run of entries after `start`, up
    /// to and including the current start.
    ///
    /// # Panics
    /// If the last run does not have the term of the current start.
    pub fn prepend_log(&mut self, start: LogPosition, terms: &[(LogIndex, Term)]) {
        self.log.prepend(start, terms);
    }

    /// Processes one input.
    pub fn step(&mut self, input: Input) -> Effects {
        self.step_all([input])
    }

    /// Processes all inputs of one wake-up and returns their combined effects.
    pub fn step_all(&mut self, inputs: impl IntoIterator<Item = Input>) -> Effects {
        let before = self.observe();
        let status = self.status();
        for input in inputs {
            self.handle(input);
        }
        self.advance_leader_commit();
        self.advance_witness_floor();
        self.follow_committed_membership();
        self.advance_read_rounds();
        self.advance_transfer();
        self.send_appends();
        self.forward_reads();
        self.review_precedence();
        let effects = self.finish(Some(status));
        self.check_transition(&before);
        effects
    }

    fn handle(&mut self, input: Input) {
        match input {
            Input::Tick => self.tick(),
            Input::Receive(envelope) => self.receive(envelope),
            Input::Propose(proposals) => self.propose(proposals),
            Input::ProposeMembership { id, change } => self.propose_membership(id, &change),
            Input::Read(tickets) => self.read(tickets),
            Input::Durable(position) => {
                let took = self.durability.durable(position);
                self.adaptive_timeouts.disk_took(took, &self.config);
                self.own_vote_may_be_durable();
            }
            Input::Applied(index) => {
                assert!(
                    index <= self.released,
                    "{} is told that {index} is applied, but released only {}",
                    self.config.id,
                    self.released
                );
                self.applied = self.applied.max(index);
                self.log.evict(self.applied);
            }
            Input::PeerHeard(peer) => self.peer_heard(peer),
            Input::RoundTrip { peer, ticks } => self.round_trip_measured(peer, ticks),
            Input::PeerDisconnected(peer) => self.peer_disconnected(peer),
            Input::EntriesFetched { to, entries } => self.entries_fetched(to, entries),
            Input::SnapshotSent {
                to,
                position,
                delivered,
            } => {
                self.pending_log_requests.remove(&to);
                if let Role::Leader(leader) = &mut self.role
                    && let Some(progress) = leader.progress.get_mut(&to)
                {
                    progress.snapshot_sent(position, delivered);
                }
            }
            Input::SnapshotStaged(meta) => self.snapshot_staged(meta),
            Input::LogCompacted(position) => self.log_compacted(position),
            Input::LogNeededAfter(index) => self.needed_after = index,
            Input::TransferLeadership { to } => self.transfer_requested(to),
            Input::Resign => self.resign(),
            Input::SendHeartbeats(to) => self.send_heartbeats(&to),
            Input::TicksSkipped => self.ticks_skipped(),
            Input::DiskFull(full) => self.disk_full = full,
            Input::Abstain(abstains) => self.abstains = abstains,
        }
    }

    fn tick(&mut self) {
        self.durability.tick();
        self.reachability.tick();
        self.reply_times.tick(self.config.election_ticks_max);
        self.adaptive_timeouts.tick(&self.config);
        self.tick_forwarded_reads();
        self.tick_precedence();
        if matches!(self.role, Role::Leader(_)) {
            self.tick_transfer();
            self.tick_full_disk();
            self.tick_heartbeat();
            self.tick_witness_floor();
            self.tick_witness_batching();
            self.tick_read_rounds();
            self.tick_leadership();
        } else {
            self.tick_election();
        }
    }

    // ---- messages ----

    pub(crate) fn send_now(&mut self, to: NodeId, message: Message) {
        self.send_now_in(self.term, to, message);
    }

    /// Sends a message with an explicit term. Only pre-vote messages carry a term other than the
    /// current one.
    pub(crate) fn send_now_in(&mut self, term: Term, to: NodeId, message: Message) {
        self.out.send_now.push(Envelope {
            from: self.config.id,
            to,
            term,
            message,
        });
    }

    pub(crate) fn send_after_sync(&mut self, to: NodeId, message: Message) {
        let envelope = Envelope {
            from: self.config.id,
            to,
            term: self.term,
            message,
        };
        self.out.send_after_sync.push(envelope);
    }

    // ---- the end of a wake-up ----

    fn finish(&mut self, before: Option<Status>) -> Effects {
        self.issue_persist();
        self.release();
        self.out.status_changed = before.is_none_or(|before| before != self.status());
        self.out.sync_position = self.durability.issued_position();
        std::mem::take(&mut self.out)
    }

    fn issue_persist(&mut self) {
        // Cap the persisted commit index at the durable index. Otherwise a torn write could keep
        // the commit index and lose the entries.
        let commit = self
            .commit
            .min(self.durability.last())
            .max(self.written.commit);
        let hard_state = HardState {
            term: self.term,
            vote: self.vote,
            commit,
        };
        let binding = (hard_state.term, hard_state.vote) != (self.written.term, self.written.vote);
        let (reset_to, from) = self.durability.pending();
        let records_commit = self.commits_witness_membership(self.written.commit, commit);
        if !binding && !records_commit && reset_to.is_none() && from.is_none() {
            return;
        }
        let last = self.log.last_index();
        let entries = from.map_or_else(Vec::new, |from| {
            self.log.cached(from, last).cloned().collect()
        });
        self.out.persist = Some(Persist {
            hard_state: (hard_state != self.written).then_some(hard_state),
            reset_to,
            entries,
            position: self.durability.issue(last),
        });
        self.written = hard_state;
    }

    /// Releases the entries that are committed and locally durable, for the host to apply.
    fn release(&mut self) {
        let through = self.commit.min(self.durability.last());
        if through > self.released {
            let entries = self.log.cached(self.released.next(), through).cloned();
            self.out.apply.extend(entries);
            self.released = through;
        }
    }

    fn status(&self) -> Status {
        Status {
            role: self.role(),
            term: self.term,
            leader: self.leader(),
            membership_version: self.memberships.version(),
            committed_membership_index: self.memberships.as_of(self.commit).0,
        }
    }

    // ---- accessors ----

    /// Whether this leader can serve reads without a ReadIndex round: it is the sole voter, or
    /// holds a lease.
    pub fn confirms_alone(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let (own, latest) = (self.config.id, self.memberships.latest());
        let lease = leader.lease.as_ref();
        latest.has_quorum(|id| id == own) || lease.is_some_and(|lease| lease.holds(own, latest))
    }

    /// Whether a leadership transfer is in progress, during which proposals are refused.
    #[must_use]
    pub fn transferring(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.transfer.is_some())
    }

    /// Removed members to which this leader is still replicating their removal.
    #[must_use]
    pub fn departing(&self) -> BTreeSet<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return BTreeSet::new();
        };
        let followed = leader.progress.iter();
        let departing = followed.filter(|(_, progress)| progress.departs_at.is_some());
        departing.map(|(id, _)| *id).collect()
    }

    /// Whether this replica's removal is committed.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        let (committed, own) = (self.committed_membership(), self.config.id);
        own.0 < committed.next_node_id && !committed.members.contains_key(&own)
    }

    /// The current role.
    #[must_use]
    pub fn role(&self) -> RoleName {
        match &self.role {
            Role::Follower(_) if !self.memberships.latest().is_voter(self.config.id) => {
                RoleName::Learner
            }
            Role::Follower(_) => RoleName::Follower,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }

    /// This replica's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// The current term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// The candidate that this replica voted for in the current term.
    pub fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// The leader, if known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower(follower) => follower.leader,
            Role::Leader(_) => Some(self.config.id),
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// The commit index.
    #[must_use]
    pub fn commit(&self) -> LogIndex {
        self.commit
    }

    /// The applied index, as reported by the state machine.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The last locally durable index.
    #[must_use]
    pub fn durable(&self) -> LogIndex {
        self.durability.last()
    }

    /// The committed entries after `after` that are not yet released for apply, because they are
    /// not locally durable.
    pub fn unreleased_after(&self, after: LogIndex) -> impl Iterator<Item = &Entry> {
        let first = self.released.max(after).next();
        self.log.cached(first, self.commit)
    }

    /// The position of the last entry.
    #[must_use]
    pub fn last(&self) -> LogPosition {
        self.log.last()
    }

    /// Bytes of the entries that are kept in memory.
    #[must_use]
    pub fn cached_bytes(&self) -> usize {
        self.log.cached_bytes()
    }

    /// The first index still in the log.
    #[must_use]
    pub fn first_index(&self) -> LogIndex {
        self.log.first_index()
    }

    /// The latest membership in the log: the one in force.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.memberships.latest()
    }

    /// The membership as of the commit index.
    #[must_use]
    pub fn committed_membership(&self) -> &Membership {
        self.memberships.as_of(self.commit).1
    }

    /// On a leader: the replication progress of the other members.
    #[must_use]
    pub fn progress(&self) -> BTreeMap<NodeId, PeerProgress> {
        let Role::Leader(leader) = &self.role else {
            return BTreeMap::new();
        };
        let members = leader.progress.iter();
        let members = members.filter(|(_, progress)| progress.departs_at.is_none());
        let peers = members.map(|(id, progress)| {
            let peer = PeerProgress {
                match_index: progress.match_index(),
                next_index: progress.next_index(),
                caught_up: progress.is_caught_up(self.log.last_index()),
                recently_active: progress.is_recently_active(&self.config),
                heard_ticks_ago: progress.heard_ticks_ago(),
                disk_full: progress.disk_full == Some(true),
                awaits_floor: self.awaits_floor(*id),
            };
            (*id, peer)
        });
        peers.collect()
    }

    /// The term of the entry at `index`, if the log knows it.
    #[must_use]
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.log.term_at(index)
    }
}
