//! Probes the link to one peer with packets of full size, which the peer's transport echoes.
//!
//! Probes use the connection for appends. From a follower to the leader that one is idle, so the
//! followers can test the leader's links in both directions without queueing behind its load.
//!
//! Small probes follow a slow one. Distance and queues delay both sizes alike, but a narrow link
//! delays only the large one.

use std::collections::VecDeque;
use std::time::Duration;

use super::losses::Losses;
use super::report::{PROBE_TAG, Waits};
use super::window::{Progress, QueueTimer, SLOW, Window};

/// More than the payload of an Ethernet frame.
const PROBE_BYTES: usize = 1_600;
/// Random loss shows only in a rapid series of probes.
const BURST_INTERVAL: Duration = Duration::from_millis(20);
const BURST_PROBES: u32 = 250;
/// Bounds the traffic during a long suspicion.
const STEADY_INTERVAL: Duration = Duration::from_millis(250);
/// Few, so that a change of the distance is soon accepted as normal.
const ROUND_TRIPS_MAX: usize = 3;
/// The first small probe may queue behind a repetition of the large one.
const SMALL_PROBES_MAX: u32 = 2;
/// The losses outlast a pause in the probes, because a lossy link also delays the peer's reports.
const LOSS_MEMORY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Link {
    round_trips: VecDeque<Duration>,
    probes: Window,
    losses: Losses,
    /// Identifies the latest probe.
    number: u64,
    /// The age of that probe, until it returns.
    outstanding: Option<Duration>,
    /// The small probes before the next large one, including the outstanding probe.
    small_probes: u32,
    sent_at: Duration,
    /// When the probes so far would have been sent at the steady rate.
    steady_time: Duration,
    append_timer: QueueTimer,
    appends: Window,
}

/// The number of an echoed probe.
pub(super) fn probe_number(payload: &[u8]) -> Option<u64> {
    byte_fields::Fields(payload.strip_prefix(&[PROBE_TAG])?).u64()
}

impl Link {
    pub fn record_round_trip(&mut self, time: Duration) {
        if self.round_trips.len() == ROUND_TRIPS_MAX {
            self.round_trips.pop_front();
        }
        self.round_trips.push_back(time);
    }

    /// The shortest recent round trip; unbounded before the first.
    pub fn distance(&self) -> Duration {
        let shortest = self.round_trips.iter().min();
        shortest.copied().unwrap_or(Duration::MAX)
    }

    pub fn probe_returned(&mut self, number: u64) {
        if number == self.number
            && let Some(age) = self.outstanding.take()
        {
            self.record_round_trip(age);
            self.losses.record(self.sent_at, age);
            self.small_probes = match self.small_probes {
                _ if age < SLOW => 0,
                0 => SMALL_PROBES_MAX,
                left => left - 1,
            };
        }
    }

    /// Returns the probe to send at this tick, if one is due.
    pub fn probe(&mut self, now: Duration, elapsed: Duration) -> Option<Vec<u8>> {
        if let Some(age) = self.outstanding {
            self.outstanding = Some(age + elapsed);
            let wait = self.beyond_distance(age + elapsed);
            self.probes.record(now, wait, Duration::ZERO);
            // A connection that breaks loses its probe, so it is repeated.
            if now < self.sent_at + STEADY_INTERVAL {
                return None;
            }
        } else {
            let is_exhausted = self.steady_time > now + STEADY_INTERVAL * BURST_PROBES;
            if is_exhausted || now < self.sent_at + BURST_INTERVAL {
                return None;
            }
            if now >= self.sent_at + LOSS_MEMORY {
                self.losses = Losses::default();
            }
            self.steady_time = self.steady_time.max(now) + STEADY_INTERVAL;
            self.number += 1;
            self.outstanding = Some(Duration::ZERO);
            self.probes.record(now, Duration::ZERO, Duration::ZERO);
        }
        self.sent_at = now;
        let mut payload = vec![PROBE_TAG];
        payload.extend(self.number.to_le_bytes());
        if self.small_probes == 0 {
            payload.resize(PROBE_BYTES, 0);
        }
        Some(payload)
    }

    /// Forgets the waits too, so that a member is not blamed for the time that it was down.
    pub fn stop_probing(&mut self) {
        self.outstanding = None;
        self.probes = Window::default();
    }

    pub fn excuse_losses(&mut self) {
        self.losses.excuse();
    }

    pub fn waits(&self, now: Duration) -> Waits {
        let losses = self.losses.waits(now);
        Waits {
            sustained: self.probes.sustained(now).max(losses.sustained),
            high: self.probes.high(now).max(losses.high),
        }
    }

    pub fn time_appends(&mut self, now: Duration, appends: Progress, elapsed: Duration) {
        if let Some(wait) = self.append_timer.tick(appends, elapsed) {
            let wait = self.beyond_distance(wait);
            self.appends.record(now, wait, Duration::ZERO);
        }
    }

    /// Late acknowledgements only start the probes, because load or the peer's disk delay them too.
    pub fn is_suspicious(&self, now: Duration) -> bool {
        self.appends.is_suspicious(now)
    }

    fn beyond_distance(&self, wait: Duration) -> Duration {
        wait.saturating_sub(self.distance().saturating_mul(2))
    }
}
