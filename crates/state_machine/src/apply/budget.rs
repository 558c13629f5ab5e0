//! Limits the work of applying one log entry, because all other writes wait for it.
//!
//! An entry that has spent its budget stops after the current document, and its proposer continues
//! in another entry. The evaluation of a single document has limits of its own
//! ([`document::work`]). Work is counted, never timed, so every member stops at the same document.
//! Changing what is counted therefore needs a new [`Edition`] of the apply rules.

use std::cell::Cell;

use document::work::{self, BASE_STEPS, Limits, STEPS_PER_INPUT_BYTE};
use document::{DocumentError, Edition};

use crate::limits::{COMMAND_DOCUMENT_BYTES_MAX, ENTRY_BYTES_MAX};

/// The hard limit on the evaluation steps of one entry, in addition to the steps granted per input
/// byte. It is high enough to leave the last document its full limits for parsing, filter, update
/// and validator. Only a statement that cannot be suspended between its candidate documents reaches
/// it.
const ENTRY_STEPS_MAX: u64 = 5 * BASE_STEPS;

pub(super) struct Budget {
    edition: Edition,
    /// The total size of the old and new versions of the written documents.
    written_bytes: usize,
    /// The total size of the index entries that were added or removed.
    index_bytes: usize,
    /// The total input size of filters, updates and validators.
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

    pub(super) fn edition(&self) -> Edition {
        self.edition
    }

    pub(super) fn input_bytes(&self) -> usize {
        self.evaluated_bytes.get()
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

    /// Whether the current document has taken the entry far beyond its budget, so that any work
    /// that can be deferred must be left to another entry.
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
