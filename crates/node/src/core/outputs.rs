//! Translates consensus effects into work for the node's threads.

use consensus::{
    Effects, Entry, Envelope, LeadEnd, LogIndex, LogPosition, Persist, PersistPosition, ProposalId,
    ProposalResult, ReadTicket, SnapshotMeta, Term,
};

use super::{Answer, Core};
use crate::events::waiter::Waiter;
use crate::events::{
    ApplyWork, BackgroundWork, LogWork, ProposeOutcome, ReadDone, ReadError, StagedSnapshot,
    VerifiedDone,
};
use crate::log_sizes::LogSizes;

/// The work that a batch of events produces. It must be dispatched in the order of the fields.
#[derive(Default)]
pub(crate) struct Outputs {
    /// A snapshot to install before anything else is done.
    pub install: Option<StagedSnapshot>,
    pub log: Vec<LogWork>,
    /// Messages that need not wait for the sync.
    pub send_now: Vec<Envelope>,
    pub apply: Vec<ApplyWork>,
    pub status_changed: bool,
    pub lead_ended: Option<LeadEnd>,
    pub transfer_term: Option<Term>,
    /// Confirmed reads, each with its read index.
    pub reads: Vec<(LogIndex, ReadDone)>,
    pub answers: Vec<Answer>,
    pub background: Vec<BackgroundWork>,
    /// Callers that wait for a majority to confirm the checksum at an index.
    pub verifications: Vec<(LogIndex, VerifiedDone)>,
    /// See [`crate::events::Event::ReportReceived`].
    pub has_report: bool,
}

impl Outputs {
    /// Queues a call of `done` with `outcome`.
    pub fn answer<T: Send + 'static>(&mut self, done: impl FnOnce(T) + Send + 'static, outcome: T) {
        self.answers.push(Box::new(move || done(outcome)));
    }

    /// Answers a waiter whose proposal did not get applied here.
    pub fn not_applied(&mut self, waiter: Waiter, outcome: ProposeOutcome) {
        if !matches!(waiter, Waiter::Nobody) {
            self.answer(|outcome| waiter.not_applied(outcome), outcome);
        }
    }
}

impl Core {
    /// Adds the work for `effects` to `out`.
    pub(super) fn carry_out(&mut self, effects: Effects, out: &mut Outputs) {
        self.check_effects(&effects);
        let Effects {
            persist,
            send_now,
            send_after_sync,
            sync_position,
            apply,
            proposals,
            reads_ready,
            reads_failed,
            fetch,
            send_snapshot,
            install_snapshot,
            reset_witness,
            status_changed,
            lead_ended,
            transfer_term,
        } = effects;
        // A staged snapshot that consensus did not accept is dropped.
        let staged = self.staged.take();
        for (id, result) in proposals {
            self.proposal_answered(id, result, out);
        }
        if let Some(accepted) = install_snapshot {
            out.install = Some(self.install(accepted, staged));
        }
        if let Some(reset) = &reset_witness {
            self.restart_log_at(reset.position.index);
        }
        self.persist(persist, send_after_sync, sync_position, out);
        out.send_now.extend(send_now);
        for entry in apply {
            let work = self.apply(entry, out);
            out.apply.push(work);
        }
        if let Some(reset) = reset_witness {
            self.reset_witness(reset, out);
        }
        for (ticket, index) in reads_ready {
            let done = self.reader_of(ticket);
            out.reads.push((index, done));
        }
        for ticket in reads_failed {
            out.answer(self.reader_of(ticket), Err(ReadError::NoLeader));
        }
        let fetches = fetch.into_iter().map(BackgroundWork::Fetch);
        out.background.extend(fetches);
        for to in send_snapshot {
            if self.retention.indexed_from.is_some() {
                // Older WAL entries are still being indexed, and may be enough for the member to
                // catch up. Consensus repeats the request.
                out.background.push(BackgroundWork::PostponeSnapshot { to });
                continue;
            }
            // Hold the log from the last flush on, because a checkpoint contains only flushed
            // entries.
            self.snapshots
                .entry(to)
                .or_insert(self.flushed.min(self.applied));
            let term = self.replica.term();
            out.background
                .push(BackgroundWork::SendSnapshot { to, term });
        }
        out.status_changed |= status_changed;
        out.lead_ended = lead_ended.or(out.lead_ended);
        out.transfer_term = transfer_term.or(out.transfer_term);
    }

    fn proposal_answered(&mut self, id: ProposalId, result: ProposalResult, out: &mut Outputs) {
        let waiter = self
            .proposed
            .remove(&id)
            .expect("consensus answers each proposal once");
        let end = self.replica.last().index;
        let index = match &result {
            ProposalResult::Accepted(position) => Some(position.index),
            _ => None,
        };
        self.transactions.placed(id, index, end);
        match result {
            ProposalResult::Accepted(position) => self.entry_waiters.push(position, waiter),
            ProposalResult::NotLeader { leader } => {
                out.not_applied(waiter, ProposeOutcome::NotLeader { leader });
            }
            ProposalResult::Overloaded => out.not_applied(waiter, ProposeOutcome::Overloaded),
            ProposalResult::Refused(refusal) => {
                out.answer(|refusal| waiter.refused(refusal), refusal);
            }
        }
    }

    /// Updates the core's state for a snapshot that replaces the log and the state machine.
    fn install(
        &mut self,
        accepted: SnapshotMeta,
        staged: Option<StagedSnapshot>,
    ) -> StagedSnapshot {
        let staged = staged.expect("consensus accepts only the snapshot it was offered");
        assert_eq!(
            staged.meta.position, accepted.position,
            "the staged snapshot is the accepted one"
        );
        self.restart_log_at(accepted.position.index);
        staged
    }

    fn restart_log_at(&mut self, index: LogIndex) {
        self.removed = index;
        self.retention.sizes = LogSizes::default();
        self.retention.indexed_from = None;
        self.flushed = self.flushed.max(index);
        self.applied = self.applied.max(index);
        self.backlog.flushed(index);
    }

    /// Queues the state to persist for the log thread, with the messages that must wait for its
    /// sync. If everything that they acknowledge is already durable, they are sent at once.
    fn persist(
        &mut self,
        persist: Option<Persist>,
        then_send: Vec<Envelope>,
        promised: PersistPosition,
        out: &mut Outputs,
    ) {
        if let Some(persist) = &persist {
            let bytes = persist.entries.iter().map(Entry::bytes).sum();
            self.retention.sizes.append(&persist.entries);
            self.backlog.persisting(persist.position, bytes);
        }
        let must_wait = promised > self.durable && !then_send.is_empty();
        if persist.is_some() || must_wait {
            out.log.push(LogWork::Persist { persist, then_send });
        } else {
            out.send_now.extend(then_send);
        }
    }

    /// Pairs a committed entry with its waiter.
    fn apply(&mut self, entry: Entry, out: &mut Outputs) -> ApplyWork {
        let waiter = self.waiter_of(&entry, out);
        let waiter = self.forward_joint_waiter(&entry, waiter, out);
        self.backlog.applying(entry.index, entry.bytes());
        ApplyWork::Entry { entry, waiter }
    }

    /// Returns the waiter of `entry`, if it was proposed here. Also answers the waiters whose
    /// entries can no longer be applied.
    fn waiter_of(&mut self, entry: &Entry, out: &mut Outputs) -> Waiter {
        let settlement = self.entry_waiters.settle(LogPosition {
            index: entry.index,
            term: entry.term,
        });
        let leader = self.replica.leader();
        for waiter in settlement.lost {
            out.not_applied(waiter, ProposeOutcome::NotLeader { leader });
        }
        for waiter in settlement.unknown {
            out.not_applied(waiter, ProposeOutcome::Unknown);
        }
        settlement.own
    }

    fn reader_of(&mut self, ticket: ReadTicket) -> ReadDone {
        self.reads
            .remove(&ticket)
            .expect("consensus answers each read once")
    }
}
