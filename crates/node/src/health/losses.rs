//! Counts the probes of one link that TCP had to retransmit.
//!
//! The waits alone show random loss badly: most probes are fast, and a few late ones in a row look
//! like distance. A late probe that is followed by a fast one cannot be distance. It can be a queue
//! that has drained, so the caller excuses the losses around a burst of entries.

use std::time::Duration;

use super::report::Waits;

/// Linux retransmits after 200 ms at the earliest. This leaves room for jitter.
const RETRANSMISSION_MIN: Duration = Duration::from_millis(150);
/// The wait that a lossy link reports.
pub(super) const RETRANSMISSION: Duration = Duration::from_millis(200);
/// The loss is sustained if this many of the last 32 probes were retransmitted. One outage counts
/// once, however long it is.
const SUSTAINED_LOSSES: u32 = 3;

#[derive(Default)]
pub(super) struct Losses {
    /// One bit for each of the last 64 probes; the latest is the lowest.
    retransmitted: u64,
    /// The same for the last 32, without the excused ones.
    unexcused: u32,
    latest_round_trip: Duration,
}

impl Losses {
    pub fn record(&mut self, round_trip: Duration) {
        let previous = std::mem::replace(&mut self.latest_round_trip, round_trip);
        let is_loss = previous >= round_trip + RETRANSMISSION_MIN;
        self.retransmitted = self.retransmitted << 1 | u64::from(is_loss);
        self.unexcused = self.unexcused << 1 | u32::from(is_loss);
    }

    /// Attributes the losses so far to load.
    pub fn excuse(&mut self) {
        self.unexcused = 0;
    }

    /// A single loss raises the high estimate, so that members with equally lossy links are not
    /// witnesses against each other.
    pub fn waits(&self) -> Waits {
        let is_sustained = self.unexcused.count_ones() >= SUSTAINED_LOSSES;
        Waits {
            sustained: RETRANSMISSION * u32::from(is_sustained),
            high: RETRANSMISSION * u32::from(self.retransmitted != 0),
        }
    }
}
