//! Decides how long a command repeats a request that fails for a temporary reason.

use std::hash::{BuildHasher, RandomState};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const PERIOD_DEFAULT: Duration = Duration::from_secs(600);
/// The default until the store has answered once, because the endpoint may be mistyped.
const FIRST_CONTACT_PERIOD: Duration = Duration::from_secs(10);
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(15);
/// Parallel requests share one notice in this period.
const NOTICE_PERIOD: Duration = Duration::from_secs(10);

pub(super) struct Patience {
    period: Option<Duration>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    has_answered: bool,
    /// The command is about to fail, and its remaining requests must not wait for a period each.
    has_given_up: bool,
    noticed_at: Option<Instant>,
}

impl Patience {
    pub(super) fn new(period: Option<Duration>) -> Patience {
        Patience {
            period,
            state: Mutex::default(),
        }
    }

    pub(super) fn note_answer(&self) {
        self.state.lock().has_answered = true;
    }

    /// Reports a request that has been failing for `elapsed`, and waits until it is to be repeated.
    /// Returns false at once if it is not.
    pub(super) fn back_off(&self, elapsed: Duration, problem: &str) -> bool {
        let Some(left) = self.time_left(elapsed) else {
            return false;
        };
        let mut state = self.state.lock();
        if state
            .noticed_at
            .is_none_or(|at| at.elapsed() >= NOTICE_PERIOD)
        {
            state.noticed_at = Some(Instant::now());
            let (mut stderr, seconds) = (std::io::stderr(), left.as_secs_f64().ceil());
            // On a terminal, a progress bar occupies the line.
            let clear = if stderr.is_terminal() { "\r\x1b[K" } else { "" };
            writeln!(
                stderr,
                "{clear}cstore: {problem}; retrying for up to {seconds} s"
            )
            .ok();
        }
        drop(state);
        std::thread::sleep(jitter((elapsed / 2).clamp(DELAY_MIN, DELAY_MAX)).min(left));
        true
    }

    fn time_left(&self, elapsed: Duration) -> Option<Duration> {
        let mut state = self.state.lock();
        let default = if state.has_answered {
            PERIOD_DEFAULT
        } else {
            FIRST_CONTACT_PERIOD
        };
        let left = self.period.unwrap_or(default).saturating_sub(elapsed);
        state.has_given_up |= left.is_zero();
        (!state.has_given_up).then_some(left)
    }
}

/// Between a quarter of `delay` and all of it, so that competing clients drift apart.
pub(super) fn jitter(delay: Duration) -> Duration {
    delay * (25 + (random() % 76) as u32) / 100
}

pub(super) fn random() -> u64 {
    RandomState::new().hash_one(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_has_answered_gets_the_whole_period_and_only_once() {
        let minute = Duration::from_secs(60);
        assert_eq!(Patience::new(None).time_left(minute), None);
        assert_eq!(
            Patience::new(Some(3 * minute)).time_left(minute),
            Some(2 * minute)
        );
        let patience = Patience::new(None);
        patience.note_answer();
        assert_eq!(patience.time_left(minute), Some(9 * minute));
        assert_eq!(patience.time_left(10 * minute), None);
        assert_eq!(patience.time_left(Duration::ZERO), None);
    }
}
