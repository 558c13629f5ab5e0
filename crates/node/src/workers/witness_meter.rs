//! Measures the room that a witness has left, and the rate at which its WAL grows.
//!
//! The room ends at the reserve of its disk, or at the number of segments that its memory allows.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use platform::{Disk, FileSystemSpace};
use write_ahead_log::WalReader;

use crate::config::NodeConfig;
use crate::disk_reserve::reserve_for;
use crate::monitoring::metrics::LogMetrics;

/// The rate is the mean over this span, from samples that are at least a period apart.
const RATE_SPAN: Duration = Duration::from_secs(60);
const RATE_PERIOD: Duration = Duration::from_secs(1);
/// A full witness needs its reserve divided by this as room, so that it does not alternate.
const MARGIN_DIVISOR: u64 = 8;

/// The disk's space once the WAL has preallocated its segments. That work lags behind a burst of
/// writes, and would otherwise take the reserve from the commands in flight.
pub(crate) fn space_after_preallocation(
    disk: &impl Disk,
    log_dir: &Path,
    log: &WalReader,
) -> Option<FileSystemSpace> {
    // In this order, a concurrent allocation is counted twice rather than not at all.
    let unallocated_bytes = log.unallocated_bytes();
    let mut space = disk.space(log_dir).ok()?;
    space.available_bytes = space.available_bytes.saturating_sub(unallocated_bytes);
    Some(space)
}

pub(crate) struct WitnessMeter {
    segment_bytes: u64,
    segments_max: u64,
    /// The WAL's count of written bytes at each sample.
    samples: VecDeque<(Duration, u64)>,
    is_full: bool,
}

impl WitnessMeter {
    pub fn new(config: &NodeConfig) -> Self {
        WitnessMeter {
            segment_bytes: config.log_segment_bytes,
            segments_max: config.log_held_segments_max,
            samples: VecDeque::new(),
            is_full: false,
        }
    }

    /// Whether the last measurement found no room.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// The bytes that the WAL can add; 0 while the witness is full.
    pub fn measure_room(&mut self, space: Option<FileSystemSpace>, log: &LogMetrics) -> u64 {
        let segments = self.segments_max.saturating_sub(log.segments);
        let mut room = segments.saturating_mul(self.segment_bytes);
        let mut margin = 0;
        // Some file systems report no size.
        if let Some(space) = space.filter(|it| it.total_bytes > 0) {
            let reserve = reserve_for(space, 0);
            room = room.min(space.available_bytes.saturating_sub(reserve));
            margin = u64::from(self.is_full) * reserve / MARGIN_DIVISOR;
        }
        self.is_full = room <= margin;
        if self.is_full { 0 } else { room }
    }

    /// The bytes per second that the WAL has recently written.
    pub fn measure_rate(&mut self, now: Duration, log: &LogMetrics) -> u64 {
        let samples = &mut self.samples;
        if samples
            .back()
            .is_none_or(|(at, _)| now >= *at + RATE_PERIOD)
        {
            samples.push_back((now, log.written_bytes));
        }
        while samples
            .pop_front_if(|(at, _)| *at + RATE_SPAN < now)
            .is_some()
        {}
        let (since, before) = *samples.front().expect("a recent sample exists");
        let span = now.saturating_sub(since).max(RATE_PERIOD);
        (log.written_bytes.saturating_sub(before) as f64 / span.as_secs_f64()) as u64
    }
}

#[cfg(test)]
mod tests {
    use platform::SimulatedDisk;
    use proptest::prelude::*;
    use write_ahead_log::{Options, WriteAheadLog};

    use super::*;

    fn meter() -> WitnessMeter {
        let mut config = NodeConfig::embedded("unused".into());
        (config.log_segment_bytes, config.log_held_segments_max) = (8 << 20, 100);
        WitnessMeter::new(&config)
    }

    #[test]
    fn the_room_ends_at_the_reserve_or_at_the_last_segment_and_returns_with_a_margin() {
        let mut meter = meter();
        for (available, segments, room) in [
            (300, 1, 200),
            (300, 95, 40),
            (300, 100, 0),
            (300, 1, 200),
            (101, 1, 1),
            (100, 1, 0),
            (110, 1, 0),
            (115, 1, 15),
        ] {
            let space = FileSystemSpace {
                total_bytes: 400 << 20,
                available_bytes: available << 20,
            };
            let log = LogMetrics {
                segments,
                ..LogMetrics::default()
            };
            assert_eq!(meter.measure_room(Some(space), &log), room << 20);
            assert_eq!(meter.is_full(), room == 0, "{available} {segments}");
        }
    }

    /// Fills a disk with batches, each followed by some steps of the allocator. Sizes are in
    /// eighths of a segment.
    fn assert_preallocation_takes_no_room(eighth: u64, capacity: u64, batches: &[(u64, u32)]) {
        let (disk, dir) = (SimulatedDisk::new(1), Path::new("/wal"));
        disk.limit_capacity(Some(capacity * eighth));
        let options = Options {
            segment_bytes: 8 * eighth,
            ..Options::default()
        };
        let (mut log, _) = WriteAheadLog::open(disk.clone(), dir, options).expect("opens");
        let (mut meter, reader) = (meter(), log.reader());
        let mut room = || {
            let space = space_after_preallocation(&disk, dir, &reader);
            meter.measure_room(space, &LogMetrics::default())
        };
        for (index, (size, steps)) in (1..).zip(batches.iter().cycle()) {
            let payload = vec![1; (size * eighth) as usize];
            log.append(1, index, &[&payload]).expect("appends");
            log.sync().expect("the batch fits");
            let before = room();
            if before == 0 {
                break;
            }
            for _ in 0..*steps {
                log.housekeep().expect("the segments fit");
                assert_eq!(room(), before);
            }
        }
        while log.housekeep().expect("the segments fit") {}
    }

    proptest! {
        #[test]
        fn a_preallocation_that_lags_takes_no_room(
            capacity in 64..128_u64,
            batches in prop::collection::vec((1..12_u64, 0..3_u32), 1..8),
        ) {
            assert_preallocation_takes_no_room(128, capacity, &batches);
        }
    }

    #[test]
    fn a_segment_that_is_preallocated_in_several_steps_is_counted_once() {
        assert_preallocation_takes_no_room(40 << 10, 40, &[(5, 4)]);
    }

    #[test]
    fn the_rate_is_that_of_the_last_minute() {
        let (mut meter, mut log) = (meter(), LogMetrics::default());
        let mut rates = Vec::new();
        for second in 0..=180 {
            log.written_bytes = 1_000 * second.min(90);
            rates.push(meter.measure_rate(Duration::from_secs(second), &log));
        }
        assert_eq!(
            [1, 90, 120, 180].map(|at| rates[at]),
            [1_000, 1_000, 500, 0]
        );
    }
}
