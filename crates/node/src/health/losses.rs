//! Infers from the round trips of one link's probes that TCP has retransmitted them.
//!
//! The waits alone show random loss badly: most probes are fast, and a few late ones in a row look
//! like distance. A late probe that is followed by a fast one cannot be distance. It can be a queue
//! that has drained, so only a rapid series counts, and the caller excuses those around a burst of
//! entries.

use std::collections::VecDeque;
use std::time::Duration;

use super::report::Waits;

/// Linux retransmits after 200 ms at the earliest. This leaves room for jitter.
const RETRANSMISSION_MIN: Duration = Duration::from_millis(150);
/// The wait that a lossy link reports.
pub(super) const RETRANSMISSION: Duration = Duration::from_millis(200);
/// The loss is sustained after this many losses within `SERIES_SPAN`. One outage counts once,
/// however long it is.
const SERIES_LOSSES: usize = 3;
const SERIES_SPAN: Duration = Duration::from_millis(1_200);
/// How long a series counts. It bridges the random gaps between losses.
const SERIES_MEMORY: Duration = Duration::from_millis(1_500);

#[derive(Default)]
pub(super) struct Losses {
    /// One bit for each of the last 64 probes; the latest is the lowest.
    retransmitted: u64,
    /// The times of the losses within `SERIES_SPAN`, without the excused ones.
    series: VecDeque<Duration>,
    sustained_until: Duration,
    latest_round_trip: Duration,
}

impl Losses {
    /// Records a probe that was sent at `sent_at` and has returned.
    pub fn record(&mut self, sent_at: Duration, round_trip: Duration) {
        let previous = std::mem::replace(&mut self.latest_round_trip, round_trip);
        let is_loss = previous >= round_trip + RETRANSMISSION_MIN;
        self.retransmitted = self.retransmitted << 1 | u64::from(is_loss);
        if is_loss {
            self.series.retain(|at| sent_at <= *at + SERIES_SPAN);
            self.series.push_back(sent_at);
            if self.series.len() >= SERIES_LOSSES {
                self.sustained_until = sent_at + SERIES_MEMORY;
            }
        }
    }

    /// Attributes the losses so far to load.
    pub fn excuse(&mut self) {
        self.series.clear();
        self.sustained_until = Duration::ZERO;
    }

    /// A single loss raises the high estimate, so that members with equally lossy links are not
    /// witnesses against each other.
    pub fn waits(&self, now: Duration) -> Waits {
        let is_sustained = now < self.sustained_until;
        Waits {
            sustained: RETRANSMISSION * u32::from(is_sustained),
            high: RETRANSMISSION * u32::from(is_sustained || self.retransmitted != 0),
        }
    }
}
