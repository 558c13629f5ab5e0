//! The work that one log entry may do while all other writes wait.
//!
//! An entry that has spent its budget stops after the current document, and its proposer continues in
//! another entry. The evaluation of a single document has limits of its own ([`document::work`]).
//! Work is counted, never timed, so every member stops at the same document; changing what is counted
//! needs a new [`Edition`].

use std::cell::Cell;

use document::work::{self, BASE_STEPS, Limits, STEPS_PER_INPUT_BYTE};
use document::{DocumentError, Edition};

use crate::limits::{COMMAND_DOCUMENT_BYTES_MAX, ENTRY_BYTES_MAX};

/// Steps of all evaluations together, in addition to those granted per input byte. Leaves the last
/// document its full limits for parsing, filter, update and validator. Only a statement that cannot
/// stop between its candidates gets this far.
const ENTRY_STEPS_MAX: u64 = 5 * BASE_STEPS;

pub(super) struct Budget {
    edition: Edition,
    /// Old and new versions of the documents that were written.
    written_bytes: usize,
    /// Index entries that were added or removed.
    index_bytes: usize,
    /// Input of filters, updates and validators.
    evaluated_bytes: Cell<usize>,
    steps: Cell<u64>,
}

impl Budget {
    pub(super) fn new(edition: Edition) -> Budget {
        Budget {
            edition,
            written_bytes: 0,
            index_bytes: 0,
            evaluated_bytes: Cell::new(0),
            steps: Cell::new(0),
        }
    }

    /// Runs a parser, filter, update or validator over `input_bytes` within the work limits.
    pub(super) fn evaluate<T>(
        &self,
        input_bytes: usize,
        evaluate: impl FnOnce() -> Result<T, DocumentError>,
    ) -> Result<T, DocumentError> {
        if self.edition < Edition::Third {
            return evaluate();
        }
        self.charge_input(input_bytes);
        let granted = ENTRY_STEPS_MAX + STEPS_PER_INPUT_BYTE * self.evaluated_bytes.get() as u64;
        let mut limits = Limits::for_input(input_bytes);
        limits.steps = limits.steps.min(granted - self.steps.get());
        let (outcome, steps) = work::metered(limits, evaluate);
        self.steps.set(self.steps.get() + steps);
        outcome?
    }

    /// Charges work that is linear in `bytes` and writes nothing.
    pub(super) fn charge_input(&self, bytes: usize) {
        self.evaluated_bytes
            .set(self.evaluated_bytes.get().saturating_add(bytes));
    }

    pub(super) fn charge_documents(&mut self, bytes: usize) {
        self.written_bytes = self.written_bytes.saturating_add(bytes);
    }

    pub(super) fn charge_index_entry(&mut self, bytes: usize) {
        self.index_bytes += bytes;
    }

    pub(super) fn index_bytes(&self) -> usize {
        self.index_bytes
    }

    /// Whether the entry must not start another statement.
    pub(super) fn stops_statements(&self) -> bool {
        match self.edition {
            Edition::First => false,
            Edition::Second => self.written_bytes >= COMMAND_DOCUMENT_BYTES_MAX,
            Edition::Third | Edition::Fourth => self.stops_documents(),
        }
    }

    /// Whether the last document has taken the entry far beyond its budget, so that work which
    /// another entry can do must be left to it.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.index_bytes.max(self.evaluated_bytes.get()) >= 2 * ENTRY_BYTES_MAX
            || self.steps.get() >= 2 * BASE_STEPS
    }

    /// Whether the entry must not start another document.
    pub(super) fn stops_documents(&self) -> bool {
        self.edition >= Edition::Third
            && (self.written_bytes + self.index_bytes >= ENTRY_BYTES_MAX
                || self.evaluated_bytes.get() >= ENTRY_BYTES_MAX
                || self.steps.get() >= BASE_STEPS)
    }
}
