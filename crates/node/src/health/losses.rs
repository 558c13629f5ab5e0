//! Counts the probes of one link that TCP had to retransmit.
//!
//! The waits alone show random loss badly: most probes are fast, and a few late ones in a row look
//! like distance. A late probe that is followed by a fast one cannot be distance.

use std::time::Duration;

use super::report::Waits;

/// Linux retransmits after 200 ms at the earliest. This leaves room for jitter.
const RETRANSMISSION_MIN: Duration = Duration::from_millis(150);
/// The wait that a lossy link reports.
pub(super) const RETRANSMISSION: Duration = Duration::from_millis(200);
/// The loss is sustained if this many of the last `SUSTAINED_PROBES` were retransmitted. One outage
/// counts once, however long it is.
const SUSTAINED_LOSSES: u32 = 3;
const SUSTAINED_PROBES: u32 = 32;

#[derive(Default)]
pub(super) struct Losses {
    /// One bit for each of the last 64 probes; the latest is the lowest.
    retransmitted: u64,
    latest_round_trip: Duration,
}

impl Losses {
    pub fn record(&mut self, round_trip: Duration) {
        let previous = std::mem::replace(&mut self.latest_round_trip, round_trip);
        let is_loss = previous >= round_trip + RETRANSMISSION_MIN;
        self.retransmitted = self.retransmitted << 1 | u64::from(is_loss);
    }

    /// A single loss raises the high estimate, so that members with equally lossy links are not
    /// witnesses against each other.
    pub fn waits(&self) -> Waits {
        let recent = self.retransmitted & ((1 << SUSTAINED_PROBES) - 1);
        Waits {
            sustained: RETRANSMISSION * u32::from(recent.count_ones() >= SUSTAINED_LOSSES),
            high: RETRANSMISSION * u32::from(self.retransmitted != 0),
        }
    }
}
