//! Bounds the work of custom analyzers. Work is counted, not timed, so every member stops at the
//! same token.

use std::cell::Cell;
use std::ops::ControlFlow;

const STEPS_MAX: usize = 1 << 28;
/// Enough for all n-grams of up to 50 characters.
const STEPS_PER_BYTE: usize = 4096;
const STEPS_PER_TOKEN: usize = 8;

/// The work that custom analyzers may still do for one document or query. A step is about one byte
/// that passes through one filter, or one instruction of a regular expression.
#[derive(Debug)]
pub struct Budget {
    steps_left: Cell<usize>,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget {
            steps_left: Cell::new(STEPS_MAX),
        }
    }
}

impl Budget {
    /// The steps that were taken so far.
    pub fn steps(&self) -> usize {
        STEPS_MAX - self.steps_left.get()
    }

    /// Runs `work` with the share of the budget that one text may use.
    pub(crate) fn for_text<T>(&self, text: &str, work: impl FnOnce() -> T) -> T {
        let share = (text.len() + 4).saturating_mul(STEPS_PER_BYTE);
        let withheld = self.steps_left.get().saturating_sub(share);
        self.steps_left.update(|left| left - withheld);
        let result = work();
        self.steps_left.update(|left| left + withheld);
        result
    }

    pub(crate) fn charge(&self, steps: usize) -> ControlFlow<()> {
        self.steps_left.update(|left| left.saturating_sub(steps));
        if self.steps_left.get() == 0 {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    pub(crate) fn charge_term(&self, term: &str, steps_per_byte: usize) -> ControlFlow<()> {
        self.charge(STEPS_PER_TOKEN + term.len() * steps_per_byte)
    }
}
