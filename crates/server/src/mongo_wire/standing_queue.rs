//! Distinguishes overload from a burst, a stall, and many clients that are served quickly.
//!
//! Time is divided into intervals of at least the acceptable delay. A queue *stands* in an interval
//! if it stays long, most commands exceed the delay, and arrivals replace the commands that finish.
//! Only a finished command ends an interval, so a stall of any length is a single interval.
//!
//! After [`INTERVALS`] such intervals in a row, the queue is limited to the commands that the
//! server finishes within the delay (Little's law), until it has rejected none for equally long.
//! The limit also ends after an interval in which every finished command was quick: the rest of
//! the queue is then blocked, for example by a lock, and rejections cannot shorten it.

use std::time::{Duration, Instant};

pub(super) const INTERVALS: u32 = 5;
/// A queue is draining if it shrinks by more than the finished commands divided by this number.
const DRAIN_DIVISOR: usize = 4;
/// A command is quick if it takes less than the delay divided by this number.
pub(super) const QUICK_DIVISOR: u32 = 10;

/// The recent history of one queue.
pub(super) struct StandingQueue {
    depth_min: usize,
    delay: Duration,
    /// `None` while the queue is short.
    tracked: Option<(Phase, Interval)>,
}

#[derive(Clone, Copy)]
enum Phase {
    Long { standing_intervals: u32 },
    Shedding { depth_max: usize, until: Instant },
}

struct Interval {
    began: Instant,
    first_depth: usize,
    finished: usize,
    late: usize,
    latency_max: Duration,
}

impl StandingQueue {
    pub(super) fn new(depth_min: usize, delay: Duration) -> Self {
        StandingQueue {
            depth_min,
            delay,
            tracked: None,
        }
    }

    /// If not, commands that leave a short queue need not be recorded.
    pub(super) fn is_tracking(&self) -> bool {
        self.tracked.is_some()
    }

    /// Records a command that has run, and has left `depth` others in the queue.
    pub(super) fn record(&mut self, depth: usize, arrived: Instant, now: Instant) {
        let restart = Phase::Long {
            standing_intervals: 0,
        };
        let (phase, interval) = self
            .tracked
            .get_or_insert((restart, Interval::new(depth, now)));
        let has_recovered = match *phase {
            Phase::Long { .. } => depth <= self.depth_min,
            Phase::Shedding { until, .. } => now >= until,
        };
        if has_recovered {
            self.tracked = None;
            return;
        }
        interval.finished += 1;
        let latency = now.duration_since(arrived);
        interval.late += usize::from(latency > self.delay);
        interval.latency_max = interval.latency_max.max(latency);
        let elapsed = now.duration_since(interval.began);
        if elapsed < self.delay {
            return;
        }
        let capacity = interval.finished as f64 * self.delay.div_duration_f64(elapsed);
        let depth_max = self.depth_min.max(capacity as usize);
        *phase = match *phase {
            Phase::Shedding { .. } if interval.latency_max < self.delay / QUICK_DIVISOR => restart,
            Phase::Shedding { until, .. } => Phase::Shedding { depth_max, until },
            Phase::Long { .. } if !interval.stands(depth) => restart,
            Phase::Long { standing_intervals } if standing_intervals + 1 < INTERVALS => {
                Phase::Long {
                    standing_intervals: standing_intervals + 1,
                }
            }
            Phase::Long { .. } => Phase::Shedding {
                depth_max,
                until: now + self.delay * INTERVALS,
            },
        };
        *interval = Interval::new(depth, now);
    }

    /// Decides on a command in a queue of `depth`. A rejection prolongs the shedding.
    pub(super) fn rejects(&mut self, depth: usize, now: Instant) -> bool {
        let Some((Phase::Shedding { depth_max, until }, _)) = &mut self.tracked else {
            return false;
        };
        let is_rejected = depth > *depth_max && now < *until;
        if is_rejected {
            *until = now + self.delay * INTERVALS;
        }
        is_rejected
    }
}

impl Interval {
    fn new(first_depth: usize, began: Instant) -> Self {
        Interval {
            began,
            first_depth,
            finished: 0,
            late: 0,
            latency_max: Duration::ZERO,
        }
    }

    fn stands(&self, last_depth: usize) -> bool {
        let is_draining = last_depth + self.finished / DRAIN_DIVISOR < self.first_depth;
        self.late > self.finished / 2 && !is_draining
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    /// A server that finishes commands in arrival order, in simulated time.
    struct Model {
        standing: StandingQueue,
        queue: VecDeque<Instant>,
        now: Instant,
    }

    impl Model {
        fn new() -> Self {
            Model {
                standing: StandingQueue::new(1_000, 10 * TICK),
                queue: VecDeque::new(),
                now: Instant::now(),
            }
        }

        /// In each tick, `arrivals(depth)` commands arrive and up to `capacity` finish. Returns the
        /// number of rejections.
        fn run(&mut self, ticks: u32, capacity: usize, arrivals: impl Fn(usize) -> usize) -> usize {
            let mut rejected = 0;
            for _ in 0..ticks {
                let depth = self.queue.len();
                self.queue.resize(depth + arrivals(depth), self.now);
                self.now += TICK;
                while self.standing.rejects(self.queue.len(), self.now) {
                    self.queue.pop_front();
                    rejected += 1;
                }
                for _ in 0..capacity.min(self.queue.len()) {
                    let arrived = self.queue.pop_front().expect("counted");
                    self.standing.record(self.queue.len(), arrived, self.now);
                }
            }
            rejected
        }
    }

    #[test]
    fn lasting_overload_rejects_exactly_the_excess() {
        for (capacity, depth_max) in [(50, 1_000), (400, 4_000)] {
            let mut model = Model::new();
            assert_eq!(model.run(50, capacity, |_| 3 * capacity), 0);
            model.run(50, capacity, |_| 3 * capacity);
            assert_eq!(model.run(100, capacity, |_| 3 * capacity), 200 * capacity);
            assert_eq!(model.queue.len() + capacity, depth_max);
        }
    }

    #[test]
    fn closed_loops_of_few_clients_or_quick_commands_are_served() {
        for (clients, capacity) in [(1_000_usize, 1), (1_000, 50), (5_000, 600)] {
            assert_eq!(Model::new().run(200, capacity, |depth| clients - depth), 0);
        }
    }

    #[test]
    fn the_backlog_of_a_stall_is_served() {
        let mut model = Model::new();
        assert_eq!(model.run(300, 0, |_| 25), 0);
        assert_eq!(model.run(300, 50, |_| 25), 0);
        assert!(model.queue.is_empty() && !model.standing.is_tracking());
    }

    #[test]
    fn blocked_commands_do_not_prolong_shedding() {
        let mut model = Model::new();
        assert!(model.run(100, 50, |_| 150) > 0);
        let blocked = 2_000;
        for tick in 0..100 {
            model.now += TICK;
            let is_rejected = model.standing.rejects(blocked + 1, model.now);
            assert!(tick < 20 || !is_rejected, "tick {tick}");
            model.standing.record(blocked, model.now, model.now);
        }
    }

    #[test]
    fn a_burst_is_served_even_after_an_earlier_overload() {
        let mut model = Model::new();
        assert!(model.run(100, 50, |_| 150) > 0);
        assert_eq!(model.run(60, 50, |_| 0), 0);
        assert_eq!(model.run(1, 50, |_| 10_000), 0);
        assert_eq!(model.run(200, 50, |_| 0), 0);
        assert!(model.queue.is_empty());
    }
}
