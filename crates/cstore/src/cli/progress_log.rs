//! Progress as plain lines on standard error, for a log in which no progress bar can be drawn.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

const PERIOD_SECONDS: u64 = 10;

pub(super) struct ProgressLog {
    /// `None` if nothing is logged.
    started: Option<Instant>,
    logged_periods: AtomicU64,
}

impl ProgressLog {
    pub fn new(quiet: bool) -> Self {
        ProgressLog {
            started: (!quiet && !std::io::stderr().is_terminal()).then(Instant::now),
            logged_periods: AtomicU64::new(0),
        }
    }

    /// Logs at most one line in each period, and none in the first.
    pub fn at(&self, phase: &str, done: u64, total: u64) {
        let seconds = self.started.map_or(0, |it| it.elapsed().as_secs());
        let periods = seconds / PERIOD_SECONDS;
        if self.logged_periods.fetch_max(periods, Relaxed) < periods
            && let Some(percent) = done.min(total).saturating_mul(100).checked_div(total)
        {
            crate::stderr::line(format_args!(
                "cstore: {phase}: {percent}% after {seconds} s"
            ));
        }
    }
}
