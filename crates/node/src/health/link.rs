//! Probes the link to one peer with pairs of pings, which the peer's transport echoes.
//!
//! A small probe uses the control connection, and one of full packet size the connection for
//! appends. From a follower to the leader that one is idle, so the followers can test the leader's
//! links in both directions without waiting behind its appends.
//!
//! Only the *gap* between the two echoes counts against a member. Distance and queues delay both
//! probes alike. A lost packet delays only its own connection, and low bandwidth the large probe.

use std::collections::VecDeque;
use std::time::Duration;

use super::losses::Losses;
use super::probe::{ProbeId, Size};
use super::report::{LinkReport, Waits};
use super::window::{Progress, QueueTimer, SLOW, Window};

/// Random loss shows only in a rapid series of probes.
const BURST_INTERVAL: Duration = Duration::from_millis(20);
const BURST_PROBES: u32 = 250;
/// Bounds the traffic during a long suspicion.
const STEADY_INTERVAL: Duration = Duration::from_millis(250);
/// Few, so that a change of the distance is soon accepted as normal.
const ROUND_TRIPS_MAX: usize = 3;
/// How long a lossy link is probed without a report from the peer, which the losses delay too.
const LOSS_MEMORY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Link {
    round_trips: VecDeque<Duration>,
    probes: Window,
    losses: Losses,
    /// Identifies the latest pair.
    number: u64,
    /// That pair, until both of its probes have returned.
    outstanding: Option<Pair>,
    sent_at: Duration,
    /// When the probes so far would have been sent at the steady rate.
    steady_time: Duration,
    /// When the peer's latest report arrived.
    pub reported_at: Option<Duration>,
    /// A copy of this member's latest report, for the next large probe.
    pub unsent_report: Option<Vec<u8>>,
    append_timer: QueueTimer,
    appends: Window,
}

#[derive(Default)]
struct Pair {
    age: Duration,
    /// The probe that has returned, and the age at which it did.
    first: Option<(Size, Duration)>,
}

impl Pair {
    fn gap(&self) -> Duration {
        self.first.map_or(Duration::ZERO, |(_, age)| self.age - age)
    }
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

    pub fn probe_returned(&mut self, id: ProbeId) {
        let pair = self.outstanding.as_mut();
        let Some(pair) = pair.filter(|_| id.number == self.number) else {
            return;
        };
        match pair.first {
            None => {
                let age = pair.age;
                pair.first = Some((id.size, age));
                self.record_round_trip(age);
            }
            Some((size, _)) if size == id.size => {}
            Some(_) => self.outstanding = None,
        }
    }

    /// Returns the small and the large probe to send at this tick, if they are due.
    pub fn probe(&mut self, now: Duration, elapsed: Duration) -> Option<[Vec<u8>; 2]> {
        if let Some(pair) = &mut self.outstanding {
            let gap_before = pair.gap();
            pair.age += elapsed;
            let (age, gap) = (pair.age, pair.gap());
            self.losses.watch_gap(now, gap_before..gap);
            // Any delay keeps the link from counting as fast.
            let wait = self.beyond_distance(age).max(gap);
            self.probes.record(now, wait, wait - gap);
            // A connection that breaks loses its probe, so the pair is repeated.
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
            self.losses.begin_pair();
            self.steady_time = self.steady_time.max(now) + STEADY_INTERVAL;
            self.number += 1;
            self.outstanding = Some(Pair::default());
            self.probes.record(now, Duration::ZERO, Duration::ZERO);
        }
        self.sent_at = now;
        let report = self.unsent_report.take().unwrap_or_default();
        let number = self.number;
        Some([Size::Small, Size::Large].map(|size| ProbeId { number, size }.encode(&report)))
    }

    /// Forgets the waits too, so that a member is not blamed for the time that it was down.
    pub fn stop_probing(&mut self) {
        self.outstanding = None;
        self.unsent_report = None;
        self.probes = Window::default();
    }

    pub fn excuse_losses(&mut self) {
        self.losses.excuse();
    }

    /// Whether recent losses may be what holds up the peer's reports.
    pub fn is_losing(&self, now: Duration) -> bool {
        self.reported_at.is_some_and(|at| now < at + LOSS_MEMORY)
            && (self.losses.has_recent_loss(now) || self.probes.is_suspicious(now))
    }

    pub fn report(&self, now: Duration) -> LinkReport {
        let losses = self.losses.waits(now);
        let waits = Waits {
            sustained: self.probes.sustained(now).max(losses.sustained),
            high: self.probes.high(now).max(losses.high),
        };
        let is_suspect = waits.sustained >= SLOW || self.losses.are_repeated(now);
        LinkReport { waits, is_suspect }
    }

    pub fn time_appends(&mut self, now: Duration, appends: Progress, elapsed: Duration) {
        if let Some(wait) = self.append_timer.tick(appends, elapsed) {
            let wait = self.beyond_distance(wait);
            self.appends.record(now, wait, Duration::ZERO);
        }
    }

    /// Late acknowledgements only start the probes, because load or the peer's disk delay them too.
    pub fn is_suspicious(&self, now: Duration) -> bool {
        self.appends.is_suspicious(now) || self.is_losing(now)
    }

    fn beyond_distance(&self, wait: Duration) -> Duration {
        wait.saturating_sub(self.distance().saturating_mul(2))
    }
}
