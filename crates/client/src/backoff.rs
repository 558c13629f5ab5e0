//! The pauses between attempts while a cluster is unavailable.

use std::fmt::Display;
use std::time::{Duration, Instant};

use super::Access;

const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// An ordinary election is over before the first notice.
const FIRST_NOTICE_AFTER: Duration = Duration::from_secs(1);
const NOTICE_EVERY: Duration = Duration::from_secs(10);

/// One outage, which lasts at most [`Access::patience`].
pub struct Backoff {
    patience: Duration,
    notify: fn(&str),
    began: Instant,
    next_notice: Duration,
}

impl Backoff {
    /// An outage that begins now.
    pub fn begin(access: &Access) -> Backoff {
        Backoff {
            patience: access.patience,
            notify: access.on_outage,
            began: Instant::now(),
            next_notice: FIRST_NOTICE_AFTER,
        }
    }

    /// Sleeps until the next attempt is due. Returns `false` at once if the time is up.
    pub fn pause(&mut self, cause: &dyn Display) -> bool {
        let elapsed = self.began.elapsed();
        let left = self.patience.saturating_sub(elapsed);
        if left.is_zero() {
            return false;
        }
        if elapsed >= self.next_notice {
            self.next_notice = elapsed + NOTICE_EVERY;
            let seconds = left.as_secs() + 1;
            (self.notify)(&format!("retrying for up to {seconds} s: {cause}"));
        }
        // Pauses grow exponentially, but prolong an outage by at most a tenth.
        std::thread::sleep((elapsed / 10).clamp(PAUSE_MIN, PAUSE_MAX).min(left));
        true
    }
}
