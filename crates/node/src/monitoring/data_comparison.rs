//! Schedules the comparison of the members' whole data: a *pass* is a series of `CompareData`
//! entries, each of which adds one slice to the running checksum.
//!
//! Every member follows the progress as it applies them, so a new leader continues the pass. The
//! progress is not stored: a leader that has applied no slice since its start begins a new pass.

use std::time::Duration;

use state_machine::{Command, ComparedSlice, ComparisonScope};

/// The rate limit of a pass.
const BYTES_PER_SECOND: u64 = 1 << 20;
/// The time from the end of one pass to the start of the next.
const PASS_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);
/// How long before it is due a slice is planned.
const PLAN_AHEAD: Duration = Duration::from_millis(100);

/// The progress of the comparison on one member.
#[derive(Debug, Default)]
pub(crate) struct DataComparison {
    /// The first key of the next slice; empty between passes.
    from: Vec<u8>,
    /// Fixed when this member first plans a slice of a pass that has begun.
    scope: Option<ComparisonScope>,
    /// The pause after the last slice, until `tick` turns it into `due`. Apply has no clock.
    pause: Option<Duration>,
    due: Duration,
    plan: Plan,
}

/// The command for the next slice, which the leader's background thread prepares.
#[derive(Debug, Default, PartialEq)]
enum Plan {
    #[default]
    Missing,
    Requested,
    Ready(Box<Command>),
}

impl DataComparison {
    pub fn applied(&mut self, slice: &ComparedSlice) {
        self.plan = Plan::Missing;
        self.scope.take_if(|_| slice.is_first);
        self.from = slice.next.clone().unwrap_or_default();
        self.pause = Some(match slice.next {
            Some(_) => Duration::from_millis(slice.bytes * 1_000 / BYTES_PER_SECOND),
            None => PASS_PAUSE,
        });
    }

    /// Must be called when a snapshot replaces the state, because another pass may have begun.
    pub fn forget_scope(&mut self) {
        self.scope = None;
        self.plan = Plan::Missing;
    }

    /// The scope of the current pass, if it is fixed.
    pub fn scope(&self) -> Option<ComparisonScope> {
        self.scope
    }

    /// Must be called regularly on every member, with the monotonic time.
    pub fn tick(&mut self, now: Duration) {
        if let Some(pause) = self.pause.take() {
            self.due = now + pause;
        }
    }

    /// The first key of the next slice, if the caller must now have it planned.
    pub fn request_plan(&mut self, now: Duration) -> Option<Vec<u8>> {
        if self.plan != Plan::Missing || self.pause.is_some() || now + PLAN_AHEAD < self.due {
            return None;
        }
        self.plan = Plan::Requested;
        Some(self.from.clone())
    }

    /// Ignores a plan that an applied slice has made obsolete.
    pub fn planned(&mut self, from: &[u8], scope: ComparisonScope, command: Command) {
        if self.plan == Plan::Requested && from == self.from {
            self.scope = Some(scope);
            self.plan = Plan::Ready(Box::new(command));
        }
    }

    /// The command for the next slice, if it is planned and due.
    pub fn next(&self, now: Duration) -> Option<Command> {
        match &self.plan {
            Plan::Ready(command) if now >= self.due => Some(Command::clone(command)),
            _ => None,
        }
    }
}

/// Whether a cluster at this feature level compares its data.
pub(crate) fn is_enabled(feature_level: u32) -> bool {
    let (from, last) = (Vec::new(), None);
    feature_level >= Command::CompareData { from, last }.feature_level()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_are_paced_by_their_size_and_passes_repeat() {
        let (mut comparison, mut now) = (DataComparison::default(), Duration::ZERO);
        for (next, pause) in [(Some(vec![3]), Duration::from_secs(16)), (None, PASS_PAUSE)] {
            let from = next.clone().unwrap_or_default();
            let (hash, bytes) = (0, 16 << 20);
            comparison.applied(&ComparedSlice {
                is_first: false,
                hash,
                bytes,
                next,
            });
            assert_eq!(comparison.request_plan(now), None);
            comparison.tick(now);
            assert_eq!(comparison.request_plan(now), None);
            now += pause;
            assert_eq!(comparison.request_plan(now), Some(from.clone()));
            assert_eq!(comparison.request_plan(now), None);
            let command = Command::CompareData {
                from: from.clone(),
                last: None,
            };
            comparison.planned(&from, ComparisonScope::default(), command.clone());
            assert_eq!(comparison.next(now - Duration::from_millis(1)), None);
            assert_eq!(comparison.next(now), Some(command));
        }
    }
}
