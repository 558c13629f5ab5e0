//! Bounds the work that mispredictions waste.
//!
//! Apply stops at the first misprediction, and the rest is evaluated again. If every evaluation
//! covered the whole rest, frequent mispredictions would make a write quadratic. So a write whose
//! evaluation was mostly wasted next evaluates only twice as much as was applied.

use crate::limits::ATOMIC_STEPS_MAX;

/// A smaller entry would cost as much, because its replication dominates.
const WORK_MIN: usize = 16;

/// The limit on the work of a request's next evaluation; by default, there is none. Each statement,
/// and each candidate of a `multi` statement, is one unit of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Window(Option<usize>);

impl Window {
    /// Whether mispredictions have wasted an evaluation of this request.
    pub(super) fn is_limited(self) -> bool {
        self.0.is_some()
    }

    pub(super) fn is_filled_by(self, work: usize) -> bool {
        self.0.is_some_and(|limit| work >= limit)
    }

    /// The window after an entry of which only the first `applied` units took effect.
    pub(super) fn after(self, evaluated: usize, applied: usize) -> Window {
        // A small request stays in one entry, so that readers do not see it half applied.
        let may_split = self.0.is_some() || evaluated > ATOMIC_STEPS_MAX;
        if may_split && 2 * applied < evaluated {
            return Window(Some(WORK_MIN.max(2 * applied)));
        }
        Window(self.0.map(|limit| limit.max(2 * applied)))
    }
}
