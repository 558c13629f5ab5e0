//! Gradual write throttling while flushes and compactions are behind.
//!
//! There is no delay below a threshold. Above it, the delay grows smoothly with the backlog, so
//! that writers slow down to the rate of flushes and compactions but never stall completely. All
//! writers share one rate limit, in order of arrival.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The number of sorted runs up to which writes are not throttled.
const STALL_BEGINS_RUNS: u64 = 20;
/// From this many runs on, writes are limited to the lowest rate.
const STALL_WORST_RUNS: u64 = 44;
/// The highest and the lowest rate limit, in bytes of commands per second.
const RATE_MAX: f64 = (32 << 20) as f64;
const RATE_MIN: f64 = (1 << 20) as f64;
/// The longest delay of a write.
const DELAY_MAX: Duration = Duration::from_millis(250);

const _: () = assert!(STALL_BEGINS_RUNS < STALL_WORST_RUNS);

/// The write rate limiter, shared by all writers of a node.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    next_turn: Mutex<Option<Instant>>,
}

impl Throttle {
    /// Whether writes are throttled with a backlog of `runs` sorted runs.
    pub fn slows(runs: u64) -> bool {
        runs > STALL_BEGINS_RUNS
    }

    /// How long a command of `bytes` bytes must wait with a backlog of `runs` sorted runs.
    pub fn delay(&self, bytes: usize, runs: u64, now: Instant) -> Duration {
        if !Self::slows(runs) {
            return Duration::ZERO;
        }
        let cost = Duration::from_secs_f64(bytes as f64 / rate(runs));
        let mut next_turn = self.next_turn.lock();
        let turn = next_turn
            .map_or(now, |turn| turn.max(now))
            .min(now + DELAY_MAX);
        *next_turn = Some(turn + cost);
        turn - now
    }
}

fn rate(runs: u64) -> f64 {
    let left = STALL_WORST_RUNS.saturating_sub(runs) as f64
        / (STALL_WORST_RUNS - STALL_BEGINS_RUNS) as f64;
    RATE_MIN + (RATE_MAX - RATE_MIN) * left * left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_write_delay_grows_with_the_backlog_up_to_a_maximum() {
        let now = Instant::now();
        let second_of = |runs| {
            let throttle = Throttle::default();
            assert_eq!(throttle.delay(100_000, runs, now), Duration::ZERO);
            throttle.delay(100_000, runs, now)
        };
        let delays: Vec<_> = (STALL_BEGINS_RUNS..=STALL_WORST_RUNS + 5)
            .map(second_of)
            .collect();
        assert_eq!(delays[0], Duration::ZERO);
        assert!(delays.is_sorted());
        assert!(delays[1] > Duration::ZERO && delays[1] < Duration::from_millis(5));
        assert_eq!(
            delays.last(),
            delays.get((STALL_WORST_RUNS - STALL_BEGINS_RUNS) as usize)
        );
        let throttle = Throttle::default();
        for _ in 0..1000 {
            let delay = throttle.delay(1 << 20, STALL_WORST_RUNS, now);
            assert!(delay <= DELAY_MAX);
        }
        let later = now + Duration::from_secs(60);
        assert_eq!(throttle.delay(1, STALL_WORST_RUNS, later), Duration::ZERO);
    }
}
