//! Schedules the comparison of the members' whole data: a *pass* is a series of `CompareData`
//! entries, each of which adds one slice to the running checksum.
//!
//! Every member follows the progress as it applies them, so a new leader continues the pass. The
//! progress is not stored: a leader that has applied no slice since its start begins a new pass.

use std::time::Duration;

use state_machine::{Command, ComparedSlice};

/// The rate limit of a pass.
const BYTES_PER_SECOND: u64 = 1 << 20;
/// The time from the end of one pass to the start of the next.
const PASS_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);

/// The progress of the comparison on one member.
#[derive(Debug, Default)]
pub(crate) struct DataComparison {
    /// The first key of the next slice; empty between passes.
    from: Vec<u8>,
    /// The pause after the last slice, until `tick` turns it into `due`. Apply has no clock.
    pause: Option<Duration>,
    due: Duration,
}

impl DataComparison {
    pub fn applied(&mut self, slice: &ComparedSlice) {
        self.from = slice.next.clone().unwrap_or_default();
        self.pause = Some(match slice.next {
            Some(_) => Duration::from_millis(slice.bytes * 1_000 / BYTES_PER_SECOND),
            None => PASS_PAUSE,
        });
    }

    /// Must be called regularly on every member, with the monotonic time.
    pub fn tick(&mut self, now: Duration) {
        if let Some(pause) = self.pause.take() {
            self.due = now + pause;
        }
    }

    /// The command for the next slice, if it is due.
    pub fn next(&self, now: Duration) -> Option<Command> {
        (self.pause.is_none() && now >= self.due).then(|| Command::CompareData {
            from: self.from.clone(),
        })
    }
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
            comparison.applied(&ComparedSlice { hash, bytes, next });
            assert_eq!(comparison.next(now), None);
            comparison.tick(now);
            now += pause;
            assert_eq!(comparison.next(now - Duration::from_millis(1)), None);
            assert_eq!(comparison.next(now), Some(Command::CompareData { from }));
        }
    }
}
