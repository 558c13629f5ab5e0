//! Bounds the work of custom analyzers. Work is counted, not timed, so every member stops at the
//! same token.

use std::cell::Cell;
use std::ops::ControlFlow;

const DOCUMENT_STEPS_MAX: usize = 1 << 28;
/// The analysis of one text cannot be interrupted, so a query gets less.
const QUERY_STEPS_MAX: usize = 1 << 25;
/// Ordinary patterns such as `.*@` take quadratic time on a text that they do not match.
const STEPS_PER_BYTE_SQUARED: usize = 8;
/// Enough for all n-grams of up to 50 characters.
const STEPS_PER_BYTE: usize = 4096;
const STEPS_PER_TOKEN: usize = 8;

/// The work that custom analyzers may still do for one document or query. A step is about one byte
/// that passes through one filter, or one instruction of a regular expression.
#[derive(Debug)]
pub struct Budget {
    steps_max: usize,
    steps_left: Cell<usize>,
    is_exceeded: Cell<bool>,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::new(DOCUMENT_STEPS_MAX)
    }
}

impl Budget {
    /// The budget of a query, or of one highlighted document. The default is that of an indexed one.
    pub fn for_query() -> Budget {
        Budget::new(QUERY_STEPS_MAX)
    }

    fn new(steps_max: usize) -> Budget {
        Budget {
            steps_max,
            steps_left: Cell::new(steps_max),
            is_exceeded: Cell::new(false),
        }
    }

    /// Whether a limit on work or memory has cut any text short.
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }

    pub(crate) fn note_exceeded(&self) {
        self.is_exceeded.set(true);
    }

    /// The steps that were taken so far.
    pub fn steps(&self) -> usize {
        self.steps_max - self.steps_left.get()
    }

    /// Runs `work` with the share of the budget that one text may use.
    pub(crate) fn for_text<T>(&self, text: &str, work: impl FnOnce() -> T) -> T {
        let bytes = text.len() + 4;
        // One such text must leave the other fields of its document enough.
        let quadratic = (STEPS_PER_BYTE_SQUARED * bytes * bytes).min(self.steps_left.get() / 2);
        let share = quadratic.max(STEPS_PER_BYTE * bytes);
        let withheld = self.steps_left.get().saturating_sub(share);
        self.steps_left.update(|left| left - withheld);
        let result = work();
        self.steps_left.update(|left| left + withheld);
        result
    }

    pub(crate) fn charge(&self, steps: usize) -> ControlFlow<()> {
        self.steps_left.update(|left| left.saturating_sub(steps));
        if self.steps_left.get() == 0 {
            self.note_exceeded();
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    pub(crate) fn charge_term(&self, term: &str, steps_per_byte: usize) -> ControlFlow<()> {
        self.charge(STEPS_PER_TOKEN + term.len() * steps_per_byte)
    }
}
