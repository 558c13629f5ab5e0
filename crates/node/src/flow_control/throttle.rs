//! Gradual write throttling while flushes and compactions are behind.
//!
//! There is no delay below a threshold. Above it, the delay grows smoothly with the backlog, so
//! that writers slow down to the rate of flushes and compactions but never stall completely. All
//! writers share one rate limit, in order of arrival. While the backlog is moderate, a small write
//! waits only for other small ones, and the next large write waits longer instead.
//!
//! A small command can rewrite a large document. So if the backlog keeps growing, writers also pay for
//! the documents that they have rewritten, and the rate of large writes keeps falling.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The number of sorted runs up to which writes are not throttled.
const STALL_BEGINS_RUNS: u64 = 20;
/// From this many runs on, compaction does not pause, and rewritten bytes count.
const REWRITTEN_RUNS: u64 = 30;
/// They are divided by this, because they pass neither the network nor the WAL.
const REWRITTEN_DIVISOR: u64 = 8;
/// At this many runs, writes are limited to `RATE_MIN`.
const STALL_WORST_RUNS: u64 = 44;
/// Each time that the backlog grows by this much beyond that, the rate halves and the longest delay
/// doubles, up to `HALVINGS_MAX` times.
const HALVING_RUNS: u64 = 3;
const HALVINGS_MAX: u64 = 4;
/// Smaller writes are still charged at `RATE_MIN`, because they cannot cause such a backlog.
const LARGE_BYTES_MIN: u64 = 4 << 10;
/// The highest and the lowest rate limit, in bytes of commands per second.
const RATE_MAX: f64 = (32 << 20) as f64;
const RATE_MIN: f64 = (1 << 20) as f64;
/// The longest delay of a write.
const DELAY_MAX: Duration = Duration::from_millis(250);

const _: () = assert!(STALL_BEGINS_RUNS < STALL_WORST_RUNS);

/// The write rate limiter, shared by all writers of a node.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// When the next write may run, and the rewritten bytes that earlier ones have paid for.
    next_turn: Mutex<Option<(Instant, u64)>>,
    /// When the next small write may run, if it overtakes the large ones.
    next_small_turn: Mutex<Option<Instant>>,
}

impl Throttle {
    /// Whether writes are throttled with a backlog of `runs` sorted runs.
    pub fn slows(runs: u64) -> bool {
        runs > STALL_BEGINS_RUNS
    }

    /// How long a command of `bytes` bytes must wait with a backlog of `runs` sorted runs.
    /// `rewritten_bytes` is a running total.
    pub fn delay(&self, bytes: usize, rewritten_bytes: u64, runs: u64, now: Instant) -> Duration {
        if !Self::slows(runs) {
            return Duration::ZERO;
        }
        let mut next_turn = self.next_turn.lock();
        let (turn, paid_bytes) = next_turn.unwrap_or((now, rewritten_bytes));
        let unpaid = rewritten_bytes.saturating_sub(paid_bytes) / REWRITTEN_DIVISOR;
        let bytes = if runs >= REWRITTEN_RUNS {
            unpaid.max(bytes as u64)
        } else {
            bytes as u64
        };
        let factor = 1 << (runs.saturating_sub(STALL_WORST_RUNS) / HALVING_RUNS).min(HALVINGS_MAX);
        let cost = Duration::from_secs_f64(bytes as f64 / rate(runs));
        let cost = if bytes < LARGE_BYTES_MIN {
            cost
        } else {
            cost * factor
        };
        let turn = turn.clamp(now, now + DELAY_MAX * factor);
        *next_turn = Some((turn + cost, rewritten_bytes.max(paid_bytes)));
        // Once rewritten bytes count, the size of a command does not show that its write is small.
        if bytes >= LARGE_BYTES_MIN || runs >= REWRITTEN_RUNS {
            return turn - now;
        }
        let mut next_small_turn = self.next_small_turn.lock();
        let small_turn = next_small_turn.unwrap_or(now).clamp(now, turn);
        *next_small_turn = Some(small_turn + cost);
        small_turn - now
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
    fn small_writes_overtake_a_large_one_unless_the_backlog_is_long() {
        let now = Instant::now();
        let delays = |runs| {
            let throttle = Throttle::default();
            [10 << 20, 100, 100, 10 << 20].map(|bytes| throttle.delay(bytes, 0, runs, now))
        };
        let runs = REWRITTEN_RUNS - 1;
        let small_cost = Duration::from_secs_f64(100.0 / rate(runs));
        assert_eq!(delays(runs)[1..], [Duration::ZERO, small_cost, DELAY_MAX]);
        assert_eq!(delays(REWRITTEN_RUNS)[1..], [DELAY_MAX; 3]);
    }

    #[test]
    fn with_a_long_backlog_small_commands_pay_for_what_they_rewrite() {
        let now = Instant::now();
        let third_of = |runs| {
            let throttle = Throttle::default();
            [0, 1, 2].map(|count| throttle.delay(100, count << 20, runs, now))[2]
        };
        assert!(third_of(REWRITTEN_RUNS) > third_of(REWRITTEN_RUNS - 1) * 500);
    }

    #[test]
    fn the_write_delay_grows_with_the_backlog_up_to_a_maximum() {
        let now = Instant::now();
        let second_of = |runs| {
            let throttle = Throttle::default();
            assert_eq!(throttle.delay(100_000, 0, runs, now), Duration::ZERO);
            throttle.delay(100_000, 0, runs, now)
        };
        let delays: Vec<_> = (STALL_BEGINS_RUNS..=STALL_WORST_RUNS + 30)
            .map(second_of)
            .collect();
        assert_eq!(delays[0], Duration::ZERO);
        assert!(delays.is_sorted());
        assert!(delays[1] > Duration::ZERO && delays[1] < Duration::from_millis(5));
        assert_eq!(delays.last(), Some(&(second_of(STALL_WORST_RUNS) * 16)));
        let throttle = Throttle::default();
        for _ in 0..1000 {
            let delay = throttle.delay(1 << 20, 0, STALL_WORST_RUNS, now);
            assert!(delay <= DELAY_MAX);
        }
        let later = now + Duration::from_secs(60);
        assert_eq!(
            throttle.delay(1, 0, STALL_WORST_RUNS, later),
            Duration::ZERO
        );
    }
}
