//! Bounds the work that mispredictions waste.
//!
//! Apply stops at the first misprediction, and the rest is evaluated again. If every evaluation
//! covered the whole rest, frequent mispredictions would make a write quadratic. So a write whose
//! evaluation was mostly wasted next evaluates only twice as much as was applied.

use state_machine::limits::ATOMIC_STEPS_MAX;

/// A smaller entry would cost as much, because its replication dominates.
const WORK_MIN: usize = 16;

/// The limit on the work of a request's next evaluation; by default, there is none. Each statement,
/// and each candidate of a `multi` statement, is one unit of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Window {
    limit: Option<usize>,
    /// Whether evaluations predict duplicate keys and evictions. That repeats work of apply, so a
    /// request starts to do it only after a misprediction.
    pub predicts: bool,
}

impl Window {
    pub(super) fn is_filled_by(self, work: usize) -> bool {
        self.limit.is_some_and(|limit| work >= limit)
    }

    /// The window after an entry of which only the first `applied` units took effect. `may_predict`
    /// means that a duplicate key or an eviction may have been the cause.
    pub(super) fn after(mut self, evaluated: usize, applied: usize, may_predict: bool) -> Window {
        if may_predict && !self.predicts && applied < evaluated {
            self.predicts = true;
        } else if (applied > 0 || self.may_split(evaluated)) && 2 * applied < evaluated {
            self.limit = Some(WORK_MIN.max(2 * applied));
        } else {
            self.limit = self.limit.map(|limit| limit.max(2 * applied));
        }
        self
    }

    /// The window after an evaluation that has not reached the log: a transaction had locked one of its
    /// documents, or another write had invalidated it.
    pub(super) fn after_rejection(mut self, evaluated: usize) -> Window {
        if self.may_split(evaluated) {
            self.limit = Some(WORK_MIN.max(evaluated / 4));
        }
        self
    }

    /// The window does not split a request of few units, so that readers do not see it half applied,
    /// unless apply has split it already. Beside small writes, pacing can still split it above 1 MiB.
    fn may_split(self, evaluated: usize) -> bool {
        self.limit.is_some() || evaluated > ATOMIC_STEPS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_request_gets_a_limit_only_once_it_is_applied_in_part() {
        let after = |applied| Window::default().after(ATOMIC_STEPS_MAX, applied, false);
        assert_eq!(after(0), Window::default());
        assert!(after(1).is_filled_by(WORK_MIN));
    }
}
