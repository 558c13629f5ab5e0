//! Exponential reconnection backoff, with jitter so that members do not all redial at once.

use std::time::Duration;

/// The backoff state for one connection. The caller supplies the random bits.
#[derive(Debug)]
pub struct BackOff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl BackOff {
    /// Starts at `min` and doubles up to `max`.
    pub fn new(min: Duration, max: Duration) -> Self {
        assert!(
            min <= max && !min.is_zero(),
            "a back-off grows from a positive pause"
        );
        BackOff {
            min,
            max,
            next: min,
        }
    }

    /// Returns a random delay between half and all of the current backoff interval, and doubles the
    /// interval for the next failure.
    pub fn pause(&mut self, random: u64) -> Duration {
        let step = self.next;
        self.next = (step * 2).min(self.max);
        let half = step / 2;
        let spread_nanos = u64::try_from((step - half).as_nanos())
            .unwrap_or(u64::MAX)
            .saturating_add(1);
        half + Duration::from_nanos(random % spread_nanos)
    }

    /// Restores the minimum pause after a success.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_the_maximum_with_jitter_and_resets() {
        let (min, max) = (Duration::from_millis(50), Duration::from_secs(2));
        let mut back_off = BackOff::new(min, max);
        for (attempt, step) in [50, 100, 200, 400, 800, 1600, 2000, 2000]
            .into_iter()
            .enumerate()
        {
            let step = Duration::from_millis(step);
            let pause = back_off.pause(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(attempt as u64 + 1));
            assert!(
                pause >= step / 2 && pause <= step,
                "{pause:?} for a step of {step:?}"
            );
        }
        back_off.reset();
        assert!(back_off.pause(u64::MAX) <= min);
    }
}
