//! The timeline: samples of when this member applied the entries that are not shipped yet. It shows
//! how long a write has waited to be shipped. It also supplies the time for entries that carry
//! none, such as a collection drop, however late they are shipped.

use std::collections::VecDeque;
use std::time::Duration;

/// At this many samples, every second one is dropped, which halves the time resolution.
const SAMPLES_MAX: usize = 1 << 16;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub applied: u64,
    pub last_write: u64,
    pub at: Duration,
    pub wall_ms: i64,
}

#[derive(Default)]
pub(crate) struct Timeline {
    /// Ascending in every field except `wall_ms`, since the wall clock can go back.
    samples: VecDeque<Sample>,
    latest: Option<Sample>,
}

impl Timeline {
    pub fn record(&mut self, mut sample: Sample) {
        let is_new = |it: Sample| it.applied < sample.applied || it.last_write < sample.last_write;
        if !self.latest.is_none_or(is_new) {
            return;
        }
        // Entries from before this process started may be writes, so the first sample treats them
        // as such.
        let known = self.latest.map_or(sample.applied, |it| it.last_write);
        sample.last_write = sample.last_write.max(known);
        // Two threads take samples, so they can arrive out of order; keep `applied` monotonic.
        sample.applied = sample.applied.max(self.latest.map_or(0, |it| it.applied));
        if self.samples.len() == SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        self.samples.push_back(sample);
        self.latest = Some(sample);
    }

    pub fn forget_through(&mut self, index: u64) {
        let shipped = self.samples.partition_point(|it| it.applied <= index);
        self.samples.drain(..shipped);
    }

    /// An upper bound on the time of an entry; `None` if it is newer than all samples.
    pub fn time_of(&self, index: u64) -> Option<i64> {
        let at = self.samples.partition_point(|it| it.applied < index);
        self.samples.get(at).map(|it| it.wall_ms)
    }

    /// The first sample with a write after `index`.
    pub fn first_write_after(&self, index: u64) -> Option<Sample> {
        let at = self.samples.partition_point(|it| it.last_write <= index);
        self.samples.get(at).copied()
    }
}
