//! The core: one replica's consensus and everything that waits for it, as a function of events.
//!
//! ```text
//! Event ── inputs.rs ──> Input ── consensus ──> Effects ── outputs.rs ──> Outputs
//! ```
//!
//! Promises: `process` does no I/O and takes no time but the processor's; every waiter is answered
//! exactly once (applied, refused, or unknown when leadership is lost). Reads are answered only
//! with an index that consensus confirmed. Proposals of one round are stepped together, so a batch
//! costs one append per follower.
//!
//! Assumes: the caller carries out [`Outputs`] in the order of its fields, and feeds back `Durable`
//! and `Applied`.

mod applied_by;
mod disk_space;
mod entry_waiters;
mod initial_sync;
mod inputs;
mod log_retention;
mod members;
mod outputs;
mod pending_changes;
mod transactions;

pub use members::removed_text;

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{Input, LogIndex, NodeId, Proposal, ProposalId, ReadTicket, Replica, RoleName};
use peer_transport::PeerAddress;

use applied_by::AppliedBy;
use disk_space::DiskSpace;
use entry_waiters::EntryWaiters;
use initial_sync::InitialSync;
use log_retention::LogRetention;
use transactions::{BlockedWrites, LogEndWaiter, Transactions};

use crate::events::{Event, ProposeOutcome, ReadDone, ReadError, StagedSnapshot};
use crate::flow_control::backlog::Backlog;
use crate::flow_control::rounds::{Hold, Rounds};
use crate::monitoring::metrics::QueueBytes;
use crate::workers::waiter::Waiter;

pub(crate) use log_retention::{LogSizes, RetentionLimits};
pub(crate) use outputs::Outputs;

/// A call to make once the effects are on their way.
pub(crate) type Answer = Box<dyn FnOnce() + Send>;

/// One replica between its inbox and its workers.
pub(crate) struct Core {
    replica: Replica,
    cluster_id: [u8; 16],
    retention: LogRetention,
    /// Proposed, consensus has not said where.
    proposed: BTreeMap<ProposalId, Waiter>,
    /// In the log, not applied.
    entry_waiters: EntryWaiters,
    reads: BTreeMap<ReadTicket, ReadDone>,
    next_id: u64,
    rounds: Rounds,
    /// Proposals that wait for the next round.
    waiting_proposals: Vec<Proposal>,
    /// Reads that wait for it, too: see [`Core::gathers_reads`].
    waiting_reads: Vec<ReadDone>,
    /// How many of those reads start a transaction.
    waiting_starts: usize,
    transactions: Transactions,
    blocked_writes: BlockedWrites,
    /// Empty unless `waiting_proposals` has any.
    log_end_waiters: Vec<LogEndWaiter>,
    durable: consensus::PersistPosition,
    /// Reported by the apply thread.
    applied: LogIndex,
    backlog: Backlog,
    disk_space: DiskSpace,
    /// The index up to which the engine can be reopened without the log.
    flushed: LogIndex,
    removed: LogIndex,
    /// Somebody copies the log's files.
    holds_log: bool,
    /// The last entry in the log at the start that is still there: up to it anything may have been
    /// known to be committed.
    known_at_start: LogIndex,
    initial_sync: InitialSync,
    applied_by: AppliedBy,
    /// Up to where the log is archived; `None` when it is not to be.
    archived: Option<LogIndex>,
    /// A snapshot that consensus is being offered.
    staged: Option<StagedSnapshot>,
    /// Members that a snapshot is on its way to, with the index up to which it goes.
    snapshots: BTreeMap<NodeId, LogIndex>,
    /// Where members said they are reached when they connected: newer than the membership, which a
    /// joining node has not received yet when it must answer the leader.
    introduced: BTreeMap<NodeId, PeerAddress>,
    /// Members that have left and are still to be told.
    departed: BTreeMap<NodeId, members::DepartedMember>,
    /// What this program reads.
    feature_level: u32,
    /// Changes of the voters that are not proposed yet.
    pending_changes: Vec<pending_changes::PendingChange>,
    /// Who waits for the membership that follows a joint one.
    joint: Waiter,
    told_removed: bool,
    /// Writable, settled, removed, caught up: as last shown by the status.
    shown: (bool, bool, bool, bool),
    stopping: bool,
}

impl Core {
    pub fn new(
        replica: Replica,
        cluster_id: [u8; 16],
        feature_level: u32,
        retention: RetentionLimits,
        flushed: LogIndex,
    ) -> Self {
        let removed = LogIndex(replica.first_index().0.saturating_sub(1));
        let known_at_start = replica.last().index;
        Core {
            initial_sync: InitialSync::of(&replica),
            applied_by: AppliedBy::default(),
            replica,
            cluster_id,
            retention: LogRetention::new(retention, removed),
            proposed: BTreeMap::new(),
            entry_waiters: EntryWaiters::default(),
            reads: BTreeMap::new(),
            next_id: 1,
            rounds: Rounds::default(),
            waiting_proposals: Vec::new(),
            waiting_reads: Vec::new(),
            waiting_starts: 0,
            transactions: Transactions::default(),
            blocked_writes: BlockedWrites::default(),
            log_end_waiters: Vec::new(),
            durable: consensus::PersistPosition(0),
            applied: flushed,
            backlog: Backlog::default(),
            disk_space: DiskSpace::default(),
            flushed,
            removed,
            holds_log: false,
            known_at_start,
            archived: None,
            staged: None,
            snapshots: BTreeMap::new(),
            introduced: BTreeMap::new(),
            departed: BTreeMap::new(),
            feature_level,
            pending_changes: Vec::new(),
            joint: Waiter::Nobody,
            told_removed: false,
            shown: (false, false, false, false),
            stopping: false,
        }
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// What waits for the node's other threads, and what is kept for followers.
    pub fn queue_bytes(&self) -> QueueBytes {
        let (unsynced, unapplied) = self.backlog.bytes();
        QueueBytes {
            unsynced_bytes: unsynced as u64,
            unapplied_bytes: unapplied as u64,
            entry_cache_bytes: self.replica.cached_bytes() as u64,
        }
    }

    /// A leader takes writes and reads once it has committed an entry of its own term (Raft §8),
    /// and until it hands leadership over.
    pub fn writable(&self) -> bool {
        self.replica.role() == RoleName::Leader
            && !self.stopping
            && !self.replica.transferring()
            && self.replica.term_at(self.replica.commit()) == Some(self.replica.term())
    }

    /// Whether all is applied that this member may have known to be committed before it started.
    /// Its own word for that lags behind, so everything in its log counts that no leader has
    /// replaced since. A new member must also have finished its initial sync.
    pub fn caught_up(&self) -> bool {
        self.applied >= self.known_at_start && self.initial_sync == InitialSync::Done
    }

    /// Refuses new work from now on; what is under way still ends.
    pub fn set_stopping(&mut self) {
        self.stopping = true;
    }

    /// Carries out what consensus asked for when it was made.
    pub fn begin(&mut self, effects: consensus::Effects) -> Outputs {
        let mut out = Outputs::default();
        self.carry_out(effects, &mut out);
        out
    }

    /// Steps everything in `events` plus `ticks` ticks; proposals when it is time for their round,
    /// of which [`Core::rest`] tells.
    pub fn process(&mut self, events: &mut Vec<Event>, ticks: u32, now: Duration) -> Outputs {
        let mut out = Outputs::default();
        let mut inputs = Vec::with_capacity(events.len() + ticks as usize);
        for event in events.drain(..) {
            self.translate(event, &mut inputs, &mut out);
        }
        if ticks > 0 {
            // Before the ticks, which send the heartbeats.
            self.tick_retention(ticks, &mut inputs, &mut out);
        }
        inputs.extend((0..ticks).map(|_| Input::Tick));
        if ticks > 0 {
            self.tick_pending_changes(ticks, &mut inputs);
            self.tick_disk_space(ticks, &mut out);
            self.promote_caught_up_learner(&mut inputs);
            self.poll_applied(&mut inputs);
        }
        let effects = self.replica.step_all(inputs);
        self.carry_out(effects, &mut out);
        self.end_transactions_of_a_lost_leadership();
        if ticks > 0 {
            self.resume_blocked_writes(&mut out);
            self.blocked_writes.expire(now, &mut out);
        }
        self.begin_round(now, &mut out);
        self.drop_waiters_of_a_lost_leadership(ticks, &mut out);
        self.answer_applied_by(ticks, &mut out);
        self.initial_sync.advance(&self.replica);
        self.note_changes(ticks, &mut out);
        out
    }

    /// The thread that runs this had to wait so long for a processor of late, on the average of its
    /// turns.
    pub fn waited_for_processor(&mut self, mean: Duration) {
        self.rounds.waited_for_processor(mean);
    }

    /// Whether reads ask the followers together with the next round of proposals, instead of at
    /// once: where processors are short, and the answer takes messages.
    pub fn gathers_reads(&self) -> bool {
        let leads = self.replica.role() == RoleName::Leader;
        leads && self.rounds.are_dear() && !self.replica.confirms_alone()
    }

    fn hold(&self, now: Duration) -> Option<Hold> {
        // A proposal must not wait beyond the term for which it was admitted.
        if self.replica.role() != RoleName::Leader {
            return None;
        }
        let under_way = self.replica.last().index > self.replica.commit();
        // A writer that waits for the start of its transaction cannot propose before this round.
        let writers = self.waiting_proposals.len() + self.waiting_starts;
        self.rounds.hold(writers, under_way, now)
    }

    /// How long to sleep until `tick`, and how many proposals may come in meanwhile: none, where
    /// one that comes goes at once.
    pub fn rest(&self, now: Duration, tick: Duration) -> Hold {
        let until = |time| Hold {
            time,
            until_more: 0,
        };
        match self.hold(now) {
            Some(hold) => Hold {
                time: hold.time.min(tick),
                ..hold
            },
            None if self.has_held_work() => until(Duration::ZERO),
            None => until(tick),
        }
    }

    /// Whether proposals or reads wait for the next round.
    pub fn has_held_work(&self) -> bool {
        !self.waiting_proposals.is_empty() || !self.waiting_reads.is_empty()
    }

    /// Steps what waits for a round, if it is time for the next.
    fn begin_round(&mut self, now: Duration, out: &mut Outputs) {
        if !self.has_held_work() || self.hold(now).is_some() {
            return;
        }
        self.waiting_starts = 0;
        let mut inputs = Vec::new();
        for done in std::mem::take(&mut self.waiting_reads) {
            self.read(done, &mut inputs, out);
        }
        if !self.waiting_proposals.is_empty() {
            self.rounds.begin(self.waiting_proposals.len(), now);
            inputs.push(Input::Propose(std::mem::take(&mut self.waiting_proposals)));
        }
        let effects = self.replica.step_all(inputs);
        self.carry_out(effects, out);
        self.answer_log_end_waiters(out);
    }

    /// Answers requests that will not be looked at; for the end of the node.
    pub fn turn_away(&mut self, events: &mut Vec<Event>) -> Vec<Answer> {
        let mut out = Outputs::default();
        self.blocked_writes.stop(&mut out);
        self.stop_log_end_waiters(&mut out);
        for held in std::mem::take(&mut self.waiting_proposals) {
            if let Some(waiter) = self.proposed.remove(&held.id) {
                out.not_applied(waiter, ProposeOutcome::Stopping);
            }
        }
        let waiting_reads = std::mem::take(&mut self.waiting_reads).into_iter();
        events.extend(waiting_reads.map(|done| Event::Read { done }));
        let turned_away = events.drain(..).filter_map(inputs::turn_away);
        out.answers.extend(turned_away);
        out.answers
    }

    /// Answers everybody who still waits; for the end of the node.
    pub fn abandon(&mut self) -> Vec<Answer> {
        let mut out = Outputs::default();
        for (_, waiter) in std::mem::take(&mut self.proposed) {
            out.not_applied(waiter, ProposeOutcome::Unknown);
        }
        for waiter in self.entry_waiters.give_up() {
            out.not_applied(waiter, ProposeOutcome::Unknown);
        }
        let joint = std::mem::replace(&mut self.joint, Waiter::Nobody);
        out.not_applied(joint, ProposeOutcome::Unknown);
        self.abandon_pending_changes(&mut out);
        self.applied_by.abandon(&mut out);
        self.blocked_writes.stop(&mut out);
        self.stop_log_end_waiters(&mut out);
        for (_, done) in std::mem::take(&mut self.reads) {
            out.answer(done, Err(ReadError::Stopping));
        }
        out.answers
    }

    fn drop_waiters_of_a_lost_leadership(&mut self, ticks: u32, out: &mut Outputs) {
        let leads = self.replica.role() == RoleName::Leader;
        let round_trip = self.replica.voter_round_trip_ticks();
        for waiter in self.entry_waiters.pass(leads, ticks, round_trip) {
            out.not_applied(waiter, ProposeOutcome::Unknown);
        }
        if !leads {
            let joint = std::mem::replace(&mut self.joint, Waiter::Nobody);
            out.not_applied(joint, ProposeOutcome::Unknown);
        }
    }

    /// What the status shows besides what consensus says of itself.
    fn note_changes(&mut self, ticks: u32, out: &mut Outputs) {
        let shown = (
            self.writable(),
            self.settled(),
            self.removed(),
            self.caught_up(),
        );
        out.status_changed |= shown != self.shown;
        self.shown = shown;
        if out.status_changed || !self.departed.is_empty() {
            self.note_departures(ticks, out);
        }
    }
}

#[cfg(test)]
mod tests;
