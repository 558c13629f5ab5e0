//! The network round trip to each other member, and the timeouts derived from it, in ticks.
//!
//! The host measures continuously ([`crate::Input::RoundTrip`]). The estimate is the median of the
//! latest samples, so a single stall changes nothing. A round trip below one tick counts as zero,
//! so every timeout keeps its configured value.
//!
//! A timeout that concerns one member grows with the round trip to that member, and the timeouts
//! during an election grow with the round trip to the farthest voter. A non-voter therefore never
//! delays a voter. The wait for the campaign of a refused successor ignores the former leader.
//!
//! Safety does not depend on these values. They only lengthen timeouts, by a bounded time; leases
//! and the refusal of votes depend on [`Config::election_ticks_min`] alone.

use std::collections::{BTreeMap, VecDeque};

use crate::input::Config;
use crate::position::NodeId;
use crate::replica::Replica;

/// The number of samples whose median is the estimate.
const SAMPLES: usize = 5;
/// The longest sample that is used. A longer one indicates a stall rather than network latency.
const SAMPLE_TICKS_MAX: u32 = 100;

/// The latest samples of one member, oldest first, and their lower median.
#[derive(Clone, Debug, Default)]
struct Estimate {
    samples: VecDeque<u32>,
    median: u32,
}

impl Estimate {
    fn add(&mut self, ticks: u32) {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(ticks);
        let mut sorted = Vec::from(self.samples.clone());
        sorted.sort_unstable();
        self.median = sorted[(sorted.len() - 1) / 2];
    }
}

/// The estimates for all members that were measured.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoundTrips(BTreeMap<NodeId, Estimate>);

impl RoundTrips {
    /// The estimate for `peer` plus a quarter for jitter; 0 before the first sample.
    pub(crate) fn to(&self, peer: NodeId) -> u32 {
        let median = self.0.get(&peer).map_or(0, |estimate| estimate.median);
        median + median / 4
    }
}

impl Config {
    /// How much longer than configured a member with this `round_trip` may be silent. The
    /// retransmission of one lost packet blocks a connection, heartbeats included, for about a
    /// round trip.
    pub(crate) fn extra_silence_ticks(&self, round_trip: u32) -> u32 {
        if self.fixed_election_timeout {
            0
        } else {
            round_trip
        }
    }
}

impl Replica {
    pub(crate) fn round_trip_measured(&mut self, peer: NodeId, ticks: u32) {
        self.reachability.sampled(peer);
        if ticks > SAMPLE_TICKS_MAX {
            return;
        }
        // Drop the estimates of non-members, except `peer`'s: a joining replica hears from its
        // leader before it knows any members.
        let members = &self.memberships.latest().members;
        let estimates = &mut self.round_trips.0;
        estimates.retain(|id, _| *id == peer || members.contains_key(id));
        estimates.entry(peer).or_default().add(ticks);
    }

    /// The ticks to allow for a round trip to `peer`.
    #[must_use]
    pub fn round_trip_ticks(&self, peer: NodeId) -> u32 {
        self.round_trips.to(peer)
    }

    /// The ticks to allow for a round trip to the farthest voter.
    #[must_use]
    pub fn voter_round_trip_ticks(&self) -> u32 {
        self.voter_round_trip_ticks_without(None)
    }

    pub(crate) fn voter_round_trip_ticks_without(&self, excluded: Option<NodeId>) -> u32 {
        let latest = self.memberships.latest();
        let counts = |id: &&NodeId| latest.is_voter(**id) && Some(**id) != excluded;
        let voters = self.round_trips.0.keys().filter(counts);
        voters.map(|id| self.round_trips.to(*id)).max().unwrap_or(0)
    }

    /// The minimum election timeout in effect: how long the leader may be silent before this
    /// replica presumes it dead. A replica that follows no leader uses the round trip to the
    /// farthest voter.
    #[must_use]
    pub fn election_timeout_ticks(&self) -> u32 {
        let round_trip = match self.leader() {
            Some(leader) if leader != self.config.id => self.round_trips.to(leader),
            _ => self.voter_round_trip_ticks(),
        };
        self.timeouts_at_distance(round_trip).shortest()
    }
}
