//! The recent waits for one kind of work, and the statistics that members compare.

use std::collections::VecDeque;
use std::time::Duration;

/// A shorter wait is never a fault, however fast the other members are.
pub(super) const SLOW: Duration = Duration::from_millis(50);
/// A sample is the longest wait in one slot of this length. A slot without work has no sample.
const SLOT: Duration = Duration::from_millis(100);
/// Ten complete samples and the current one.
const SAMPLES_MAX: usize = 11;
/// A sustained wait occurs in this many samples within `SUSTAINED_SPAN`.
const SUSTAINED_SAMPLES: usize = 6;
const SUSTAINED_SPAN: Duration = Duration::from_secs(3);
/// A sustained wait has ended after this long without a slow sample.
const SUSTAINED_GAP_MAX: Duration = Duration::from_millis(250);
const SUSPICIOUS_SPAN: Duration = Duration::from_secs(1);
/// How long samples count while no new work replaces them.
const HIGH_SPAN: Duration = Duration::from_secs(12);

/// The state of a queue at a tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// A number that changes whenever work is completed.
    pub done: u64,
    pub is_pending: bool,
}

/// Times a queue from one completion to the next, so that a long but moving queue is not slow.
#[derive(Default)]
pub(super) struct QueueTimer {
    last: Progress,
    wait: Duration,
}

#[derive(Default)]
pub(super) struct Window(VecDeque<Sample>);

struct Sample {
    at: Duration,
    wait: Duration,
    /// The part of the wait that load does not explain.
    unexplained: Duration,
}

pub(super) fn slot_of(time: Duration) -> u128 {
    time.as_millis() / SLOT.as_millis()
}

impl QueueTimer {
    /// The wait that continues or has just ended; `None` if the queue has been idle.
    pub fn tick(&mut self, progress: Progress, elapsed: Duration) -> Option<Duration> {
        let last = std::mem::replace(&mut self.last, progress);
        let has_moved = last.done != progress.done;
        if last.is_pending && progress.is_pending && !has_moved {
            self.wait += elapsed;
            return Some(self.wait);
        }
        let ended = std::mem::take(&mut self.wait);
        (has_moved || progress.is_pending).then_some(ended)
    }
}

impl Window {
    /// Records a wait, of which load can explain up to `explained`.
    pub fn record(&mut self, now: Duration, wait: Duration, explained: Duration) {
        let mut sample = Sample {
            at: now,
            wait,
            unexplained: wait.saturating_sub(explained),
        };
        if let Some(last) = self.0.pop_back_if(|last| slot_of(last.at) == slot_of(now)) {
            sample.wait = sample.wait.max(last.wait);
            sample.unexplained = sample.unexplained.max(last.unexplained);
        }
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// An optimistic estimate, by which a member is judged: the unexplained wait of most samples.
    pub fn sustained(&self, now: Duration) -> Duration {
        if !self.is_slow(now) {
            return Duration::ZERO;
        }
        let samples = self.within(now, SUSTAINED_SPAN);
        ranked(samples.map(|it| it.unexplained), SUSTAINED_SAMPLES)
    }

    /// A pessimistic estimate, against which others are judged: the second longest wait.
    pub fn high(&self, now: Duration) -> Duration {
        ranked(self.within(now, HIGH_SPAN).map(|it| it.wait), 2)
    }

    pub fn is_slow(&self, now: Duration) -> bool {
        self.slow_samples(now, SUSTAINED_GAP_MAX) > 0
    }

    pub fn is_suspicious(&self, now: Duration) -> bool {
        self.slow_samples(now, SUSPICIOUS_SPAN) >= 2
    }

    fn slow_samples(&self, now: Duration, span: Duration) -> usize {
        let samples = self.within(now, span);
        samples.filter(|it| it.unexplained >= SLOW).count()
    }

    fn within(&self, now: Duration, span: Duration) -> impl Iterator<Item = &Sample> {
        self.0.iter().filter(move |sample| now <= sample.at + span)
    }
}

/// The longest wait for rank 1, and so on; zero if there are fewer.
fn ranked(waits: impl Iterator<Item = Duration>, rank: usize) -> Duration {
    let mut waits: Vec<_> = waits.collect();
    waits.sort_unstable();
    waits.into_iter().nth_back(rank - 1).unwrap_or_default()
}
