//! Election priorities.
//!
//! A voter of lower priority waits longer before it campaigns. A leader transfers leadership to a
//! voter of higher priority that has been ready for a while. The wait doubles with each transfer,
//! so that leadership does not flap with an unstable member.
//!
//! A voter of priority 0 campaigns only after it has refused a pre-vote because its own log is
//! longer than the requester's. Its extra entries may be committed, in which case no other voter
//! could win. It then leads until another voter has caught up.
//!
//! That rule needs a pre-vote request from an electable voter, one with a priority above 0. A voter
//! that missed the entry raising its own priority from 0 never sends one. So after a long time
//! without a leader, the voter of priority 0 *probes* the electable voters with pre-vote requests
//! of its own, and campaigns if two consecutive probes are granted.

use std::collections::BTreeSet;

use crate::leader_election::timer::TimeoutRange;
use crate::messages::Message;
use crate::position::NodeId;
use crate::replica::Replica;
use crate::roles::Role;

/// How long a voter of higher priority must be ready (active and nearly caught up) before
/// leadership is transferred to it, in multiples of the maximum election timeout.
const READY_ELECTION_TIMEOUTS: u32 = 10;
/// The interval at which a leaderless voter of priority 0 probes the electable voters, in multiples
/// of the maximum election timeout.
const PROBE_ELECTION_TIMEOUTS: u32 = 5;
/// Each transfer doubles the wait before the next transfer, up to this many times.
const DOUBLINGS_MAX: u32 = 6;
/// The maximum number of committed entries that a voter may lack and still count as ready.
const READY_LAG_ENTRIES_MAX: u64 = 1_000;

/// A ready voter of higher priority than the leader.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct PreferredLeader {
    id: NodeId,
    ready_ticks: u32,
}

/// Priority state, kept across role changes.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Precedence {
    /// The number of distinct voter priorities above this replica's.
    outranked_by: u32,
    /// The membership version for which `outranked_by` was computed.
    version: Option<u64>,
    /// The number of recent transfers to voters of higher priority.
    hand_overs: u32,
    /// Ticks since the last such transfer.
    since_ticks: u32,
    /// Whether this replica must campaign even at priority 0: since it last knew a leader, it has
    /// refused a voter with a shorter log, or two consecutive probes were granted.
    needed: bool,
    /// Whether this replica has yielded to a better pre-candidate since it last knew a leader.
    stood_back: bool,
    /// Whether each of the last two probes was granted, oldest first.
    granted_probes: [bool; 2],
}

impl Precedence {
    /// Whether this replica must campaign though its priority is 0.
    pub(crate) fn is_needed(&self) -> bool {
        self.needed
    }

    /// Records that a pre-vote was refused only because the requester's log is shorter, or because
    /// the requester lost the tie-break between pre-candidates.
    pub(crate) fn refused_for_log(&mut self) {
        self.needed = true;
    }

    /// Overrides an abstention, because a witness has long been without a leader.
    pub(crate) fn require_campaign(&mut self) {
        self.needed = true;
    }

    /// Whether to yield to a better concurrent pre-candidate. Returns true only once until a leader
    /// is found, because the other replica may be able to send but not receive, and so never win.
    pub(crate) fn stand_back(&mut self) -> bool {
        !std::mem::replace(&mut self.stood_back, true)
    }

    pub(crate) fn leader_found(&mut self) {
        self.needed = false;
        self.stood_back = false;
        self.granted_probes = [false; 2];
    }
}

impl Replica {
    /// This replica's timeouts during an election.
    pub(crate) fn timeouts(&self) -> TimeoutRange {
        self.timeouts_at_distance(0)
    }

    /// This replica's election timeouts when its round trip to the leader is `round_trip` ticks.
    pub(crate) fn timeouts_at_distance(&self, round_trip: u32) -> TimeoutRange {
        // A full disk counts as one priority rank lower.
        let behind = self.precedence.outranked_by + u32::from(self.disk_full);
        let answer = (self.voter_round_trip_ticks())
            .saturating_add(self.adaptive_timeouts.disk())
            .max(self.reply_times.longest());
        TimeoutRange::new(&self.config, behind, answer)
            .longer_by(self.config.extra_silence_ticks(round_trip))
            .at_least(self.adaptive_timeouts.silence(&self.config))
    }

    /// Whether this replica may campaign before its timer expires: no voter outranks it.
    pub(crate) fn is_preferred(&self) -> bool {
        self.precedence.outranked_by == 0 && !self.disk_full
    }

    /// Whether this replica is a voter of priority 0 that knows no leader.
    fn awaits_electable_voter(&self) -> bool {
        let (latest, own) = (self.memberships.latest(), self.config.id);
        latest.is_voter(own) && latest.priority(own) == 0 && self.leader().is_none()
    }

    /// Requests a pre-vote from each voter with a priority above 0, once per probe interval.
    /// `silent_ticks` is how long this replica has been without a leader.
    pub(super) fn probe_electable_voters(&mut self, silent_ticks: u32) {
        let period = (self.config.election_ticks_max).saturating_mul(PROBE_ELECTION_TIMEOUTS);
        if !self.awaits_electable_voter() || !silent_ticks.is_multiple_of(period) {
            return;
        }
        self.precedence.granted_probes = [self.precedence.granted_probes[1], false];
        let latest = self.memberships.latest();
        let mut voters = latest.all_voters();
        voters.retain(|id| latest.priority(*id) > 0);
        let (term, last) = (self.term.next(), self.log.last());
        for to in voters {
            self.send_now_in(term, to, Message::PreVoteRequest { last });
        }
    }

    /// Handles a granted probe, which shows that an electable voter is running and has no leader.
    /// One grant is not enough to campaign, because that voter may only just have started.
    pub(super) fn probe_granted(&mut self) {
        if self.awaits_electable_voter() {
            self.precedence.granted_probes[1] = true;
            self.precedence.needed |= self.precedence.granted_probes[0];
        }
    }

    /// Recomputes this replica's rank if the membership changed.
    pub(crate) fn review_precedence(&mut self) {
        let version = self.memberships.version();
        if self.precedence.version == Some(version) {
            return;
        }
        let latest = self.memberships.latest();
        let own = latest.priority(self.config.id);
        let voters = latest.all_voters();
        let higher: BTreeSet<u32> = voters
            .iter()
            .map(|id| latest.priority(*id))
            // A witness's timeout starts the others' campaigns, so it is not delayed.
            .filter(|priority| *priority > own && !self.config.witness)
            .collect();
        self.precedence.version = Some(version);
        self.precedence.outranked_by = u32::try_from(higher.len()).expect("there are few voters");
    }

    pub(crate) fn tick_precedence(&mut self) {
        if self.precedence.hand_overs > 0 {
            self.precedence.since_ticks = self.precedence.since_ticks.saturating_add(1);
        }
        if self.precedence.outranked_by == 0 && !self.abstains {
            return;
        }
        let best = self.ready_higher_priority_voter();
        let wait_ticks = self.transfer_delay_ticks();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(id) = best else {
            leader.preferred = None;
            return;
        };
        let known = leader.preferred.filter(|preferred| preferred.id == id);
        let ready_ticks = known.map_or(0, |preferred| preferred.ready_ticks) + 1;
        leader.preferred = Some(PreferredLeader { id, ready_ticks });
        if ready_ticks >= wait_ticks {
            leader.preferred = None;
            self.count_hand_over();
            self.begin_transfer(id);
        }
    }

    /// This replica's election priority; 0 while it declines leadership.
    fn own_priority(&self) -> u32 {
        if self.abstains {
            return 0;
        }
        self.memberships.latest().priority(self.config.id)
    }

    fn base_transfer_delay_ticks(&self) -> u32 {
        let timeout = self.config.election_ticks_max;
        timeout.saturating_mul(READY_ELECTION_TIMEOUTS)
    }

    fn transfer_delay_ticks(&self) -> u32 {
        if self.own_priority() == 0 {
            return self.config.election_ticks_max;
        }
        self.base_transfer_delay_ticks()
            .saturating_mul(1 << self.precedence.hand_overs.min(DOUBLINGS_MAX))
    }

    fn count_hand_over(&mut self) {
        let long = self
            .base_transfer_delay_ticks()
            .saturating_mul(2 << DOUBLINGS_MAX);
        if self.precedence.since_ticks >= long {
            self.precedence.hand_overs = 0;
        }
        self.precedence.hand_overs = self.precedence.hand_overs.saturating_add(1);
        self.precedence.since_ticks = 0;
    }

    /// The active, nearly caught-up voter with the highest priority above this leader's. `None`
    /// during a transfer or a membership change.
    fn ready_higher_priority_voter(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let latest = self.memberships.latest();
        let settled = self.memberships.latest_index() <= self.commit && !latest.is_joint();
        if leader.transfer.is_some() || !settled {
            return None;
        }
        let own = self.own_priority();
        let needed = self.commit.0.saturating_sub(READY_LAG_ENTRIES_MAX);
        // The round trip does not extend this limit. Distance leaves no gaps between heartbeat
        // replies, and packet loss inflates the estimate until it excuses its own gaps.
        let is_recent = |ticks| ticks < self.config.election_ticks_max;
        let others = leader.progress.iter();
        others
            .filter(|(id, progress)| {
                latest.voters.contains(id)
                    && latest.priority(**id) > own
                    && progress.heard_ticks_ago().is_some_and(is_recent)
                    && progress.disk_full != Some(true)
                    && !progress.abstains
                    && progress
                        .match_index()
                        .is_some_and(|index| index.0 >= needed)
            })
            .max_by_key(|(id, _)| (latest.priority(**id), **id))
            .map(|(id, _)| *id)
    }
}
