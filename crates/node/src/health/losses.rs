//! Counts the retransmissions that the gaps between one link's probes show.
//!
//! The waits alone show random loss badly, because most probes are fast. A saturated link loses
//! packets too, so the caller excuses the losses around a burst of entries.

use std::ops::Range;
use std::time::Duration;

use super::report::Waits;

/// The gaps that show the first, second and third retransmission of a probe. Linux waits 200 ms at
/// least, and doubles that each time. These leave room for jitter.
const RETRANSMISSION_GAPS: [Duration; 3] = [
    Duration::from_millis(150),
    Duration::from_millis(550),
    Duration::from_millis(1_350),
];
/// The wait that a lossy link reports.
pub(super) const RETRANSMISSION: Duration = Duration::from_millis(200);
/// The loss is sustained after this many losses within `SERIES_PAIRS`.
const SERIES_LOSSES: usize = 3;
const SERIES_PAIRS: u64 = 10;
/// A link does not count as fast for this many pairs after a loss.
const DOUBTFUL_PAIRS: u64 = 64;
/// How long a series counts. It bridges the random gaps between losses.
const SERIES_MEMORY: Duration = Duration::from_millis(2_000);

#[derive(Default)]
pub(super) struct Losses {
    /// The number of the latest pair.
    pair: u64,
    /// The pair and the time of the latest loss.
    latest: Option<(u64, Duration)>,
    /// The pairs of the losses within `SERIES_PAIRS`, without the excused ones.
    series: Vec<u64>,
    sustained_until: Duration,
}

impl Losses {
    pub fn begin_pair(&mut self) {
        self.pair += 1;
    }

    /// The gap of the latest pair has grown through `gaps`.
    pub fn watch_gap(&mut self, now: Duration, gaps: Range<Duration>) {
        if RETRANSMISSION_GAPS.iter().any(|gap| gaps.contains(gap)) {
            self.latest = Some((self.pair, now));
            self.series.retain(|pair| self.pair < pair + SERIES_PAIRS);
            self.series.push(self.pair);
            if self.series.len() >= SERIES_LOSSES {
                self.sustained_until = now + SERIES_MEMORY;
            }
        }
    }

    /// Attributes the losses so far to load.
    pub fn excuse(&mut self) {
        self.series.clear();
        self.sustained_until = Duration::ZERO;
    }

    pub fn has_recent_loss(&self, now: Duration) -> bool {
        self.latest.is_some_and(|(_, at)| now < at + SERIES_MEMORY)
    }

    pub fn are_repeated(&self, now: Duration) -> bool {
        self.series.len() > 1 && self.has_recent_loss(now)
    }

    /// A single loss raises the high estimate, so that members with equally lossy links are not
    /// evidence against each other.
    pub fn waits(&self, now: Duration) -> Waits {
        let is_sustained = now < self.sustained_until;
        let is_doubtful = (self.latest).is_some_and(|(pair, _)| self.pair < pair + DOUBTFUL_PAIRS);
        Waits {
            sustained: RETRANSMISSION * u32::from(is_sustained),
            high: RETRANSMISSION * u32::from(is_sustained || is_doubtful),
        }
    }
}
