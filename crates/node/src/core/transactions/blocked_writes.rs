//! Writes outside transactions that wait for a lock.
//!
//! A waiting write is proposed in the same step that releases the lock, so a series of transactions
//! cannot starve a write of one document. A waiting write holds no locks and so delays no other
//! client. Each connection has at most one write here, and each write has a timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{LogIndex, Payload};
use state_machine::NoOp;

use super::{Core, Outputs, Transactions};
use crate::events::{BlockedWrite, ProposeDone, ProposeOutcome, TransactionId};

/// The writes that wait for each transaction, in order of arrival.
#[derive(Default)]
pub(in crate::core) struct BlockedWrites(BTreeMap<TransactionId, Vec<Waiting>>);

struct Waiting {
    payload: Payload,
    write: BlockedWrite,
    done: ProposeDone,
    /// When the write times out. Computed at the first tick after it was queued.
    deadline: Option<Duration>,
}

impl BlockedWrites {
    /// Rejects the writes that have timed out.
    pub fn expire(&mut self, now: Duration, out: &mut Outputs) {
        let is_due = |it: &mut Waiting| *it.deadline.get_or_insert(now + it.write.timeout) <= now;
        self.0.retain(|holder, queue| {
            for expired in queue.extract_if(.., is_due) {
                out.answer(expired.done, ProposeOutcome::HeldBy(*holder));
            }
            !queue.is_empty()
        });
    }

    /// At shutdown, rejects all waiting writes.
    pub fn stop(&mut self, out: &mut Outputs) {
        for waiting in std::mem::take(&mut self.0).into_values().flatten() {
            out.answer(waiting.done, ProposeOutcome::Stopping);
        }
    }
}

impl Transactions {
    fn is_still_valid(&self, proof: &NoOp) -> bool {
        let read_index = LogIndex(proof.read_index);
        read_index >= self.written.since
            && !self.is_newer(proof.inputs.iter(), read_index)
            && !self.pending.contains_any(proof.inputs.iter())
    }
}

impl Core {
    pub(in crate::core) fn propose_blocked(
        &mut self,
        payload: Payload,
        write: BlockedWrite,
        done: ProposeDone,
        out: &mut Outputs,
    ) {
        let waiting = Waiting {
            payload,
            write,
            done,
            deadline: None,
        };
        self.admit_or_queue(waiting, out);
    }

    /// Retries the writes that wait for transactions which have ended.
    pub(in crate::core) fn resume_blocked_writes(&mut self, out: &mut Outputs) {
        let mut resumed = Vec::new();
        self.blocked_writes.0.retain(|holder, queue| {
            if !self.transactions.open.contains_key(holder) {
                resumed.append(queue);
            }
            !queue.is_empty()
        });
        for waiting in resumed {
            self.admit_or_queue(waiting, out);
        }
    }

    fn admit_or_queue(&mut self, waiting: Waiting, out: &mut Outputs) {
        if let Some(refusal) = self.refusal(&waiting.payload) {
            return out.answer(waiting.done, refusal);
        }
        let (transactions, write) = (&self.transactions, &waiting.write);
        let blocker = match &write.no_op {
            Some(proof) if transactions.is_still_valid(proof) => {
                transactions.validator(&write.written)
            }
            _ => transactions.blocker(&write.written),
        };
        match blocker {
            Some(holder) => self
                .blocked_writes
                .0
                .entry(holder)
                .or_default()
                .push(waiting),
            None => self.admit_write(waiting.payload, waiting.write.written, waiting.done),
        }
    }
}
