//! Monitors on a model of members and links, in simulated milliseconds. Member 0 leads at first.

use std::time::Duration;

use consensus::{Member, Membership, NodeId, Term};
use platform::ProcessUsage;

use crate::health::{
    Action, Follower, HealthCause, Inbox, Leadership, Monitor, Observation, Progress, Step,
};

pub const TICK_MS: u64 = 10;
pub const HANG_MS: u64 = 1_000_000;
const RETRANSMISSION_MS: u64 = 200;

#[derive(Clone, Copy, Default)]
pub struct Conditions {
    pub pause_ms: u64,
    pub wal_ms: u64,
    pub read_ms: u64,
    pub apply_ms: u64,
    /// Delays the appends that this member sends.
    pub send_ms: u64,
    /// The share of messages that need a retransmission. At 100, only the large ones do.
    pub loss_percent: u64,
    pub distance_ms: u64,
    /// The transmission time on a narrow link.
    pub ms_per_kilobyte: u64,
    /// The time at which the queue of this member's uplink is empty.
    pub queued_until_ms: u64,
    pub cpu_percent: u64,
    pub read_mb_per_second: u64,
    pub written_mb_per_second: u64,
    pub unsynced_bytes: u64,
    pub is_exempt: bool,
    /// As a member that is down or runs an earlier release.
    pub is_silent: bool,
}

pub type Fault = fn(&mut Conditions);

#[derive(Default)]
pub struct Queue {
    pub done: u64,
    since_ms: Option<u64>,
}

impl Queue {
    fn run(&mut self, now_ms: u64, takes_ms: u64, refills: bool) -> Progress {
        if self
            .since_ms
            .take_if(|at| now_ms >= *at + takes_ms)
            .is_some()
        {
            self.done += 1;
        }
        self.since_ms = self.since_ms.or(refills.then_some(now_ms));
        Progress {
            done: self.done,
            is_pending: self.since_ms.is_some(),
        }
    }
}

#[derive(Default)]
pub struct Host {
    pub conditions: Conditions,
    pub inbox: Inbox,
    wal: Queue,
    reads: Queue,
    apply: Queue,
    pub appends: Queue,
    usage: ProcessUsage,
    pub abstains: bool,
}

#[derive(Default)]
pub struct Cluster {
    pub now_ms: u64,
    pub membership: Membership,
    pub hosts: Vec<Host>,
    pub monitors: Vec<Monitor>,
    pub leader: Option<usize>,
    pub transfers_fail: bool,
    /// The share of messages between members 0 and 1 that need a retransmission, in addition.
    pub bad_link_percent: u64,
    /// The next probe of member 0 by member 2 needs one retransmission.
    pub loses_next_probe: bool,
    /// The arrival time, sender, peer and payload of each probe.
    echoes: Vec<(u64, usize, NodeId, Vec<u8>)>,
    pub steps: Vec<Step>,
    pub verdicts: Vec<(usize, HealthCause)>,
    pub sent_bytes: usize,
    pub appended_bytes: u64,
    pub seed: u64,
}

impl Cluster {
    pub fn new(voters: u64) -> Self {
        let mut cluster = Cluster {
            leader: Some(0),
            ..Cluster::default()
        };
        for id in (0..voters).map(NodeId) {
            cluster
                .membership
                .members
                .insert(id, Member::new([].into()));
            cluster.membership.voters.insert(id);
            cluster.hosts.push(Host::default());
            cluster
                .monitors
                .push(Monitor::new(id, Duration::from_millis(TICK_MS)));
        }
        cluster.run(1_230);
        cluster
    }

    pub fn with(fault: Fault, members: &[usize]) -> Self {
        let mut cluster = Cluster::new(3);
        for at in members {
            fault(&mut cluster.hosts[*at].conditions);
        }
        cluster
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.seed >> 33) % bound
    }

    pub fn run(&mut self, time_ms: u64) {
        for _ in 0..time_ms / TICK_MS {
            self.now_ms += TICK_MS;
            for (_, at, peer, payload) in self.echoes.extract_if(.., |it| it.0 <= self.now_ms) {
                self.hosts[at].inbox.probe_returned(peer, &payload);
            }
            for at in 0..self.hosts.len() {
                for action in self.tick(at) {
                    self.carry_out(at, action);
                }
            }
        }
    }

    fn tick(&mut self, at: usize) -> Vec<Action> {
        let now_ms = self.now_ms;
        let own = self.hosts[at].conditions;
        let usage = &mut self.hosts[at].usage;
        usage.blocks_read += own.read_mb_per_second * TICK_MS * 2;
        usage.blocks_written += own.written_mb_per_second * TICK_MS * 2;
        usage.user_time += Duration::from_micros(own.cpu_percent * TICK_MS * 10);
        if own.is_silent || !now_ms.is_multiple_of(own.pause_ms.max(1)) {
            return Vec::new();
        }
        let mut leadership = (self.leader == Some(at)).then(|| Leadership {
            term: Term(1),
            is_transferring: false,
            followers: Default::default(),
        });
        for peer in (0..self.hosts.len()).filter(|peer| *peer != at) {
            let (id, other) = (NodeId(peer as u64), self.hosts[peer].conditions);
            let distance_ms = own.distance_ms.max(other.distance_ms);
            if now_ms.is_multiple_of(1_000) {
                self.hosts[at]
                    .inbox
                    .round_trip(id, Duration::from_millis(distance_ms));
            }
            if let Some(leadership) = &mut leadership {
                let is_lossy = own.loss_percent + other.loss_percent > 0;
                let takes_ms = distance_ms + other.wal_ms + u64::from(is_lossy) * RETRANSMISSION_MS;
                let takes_ms = takes_ms + 3 * own.ms_per_kilobyte.max(other.ms_per_kilobyte);
                // The clients wait for a large entry.
                let refills = own.unsynced_bytes == 0;
                let takes_ms = takes_ms + u64::from(now_ms < own.queued_until_ms) * HANG_MS;
                let queue = &mut self.hosts[peer].appends;
                let appends = queue.run(now_ms, own.send_ms + takes_ms, refills);
                leadership.followers.insert(
                    id,
                    Follower {
                        appends,
                        is_caught_up: true,
                    },
                );
            }
        }
        let host = &mut self.hosts[at];
        let seen = Observation {
            now: Duration::from_millis(now_ms),
            membership: &self.membership,
            leadership,
            knows_leader: self.leader.is_some(),
            can_lead: !own.is_exempt,
            is_exempt: own.is_exempt,
            wal: host.wal.run(now_ms, own.wal_ms, true),
            unsynced_bytes: own.unsynced_bytes,
            appended_bytes: self.appended_bytes,
            read_probes: host.reads.run(now_ms, own.read_ms, false),
            apply: host.apply.run(now_ms, own.apply_ms, true),
            usage: &|| host.usage,
        };
        self.monitors[at].tick(&seen, std::mem::take(&mut host.inbox))
    }

    fn carry_out(&mut self, at: usize, action: Action) {
        match action {
            Action::SendReport(to, payload) => {
                self.sent_bytes += payload.len();
                self.hosts[to.0 as usize]
                    .inbox
                    .pinged(NodeId(at as u64), &payload);
            }
            Action::SendProbes(to, payloads) => {
                for payload in payloads {
                    self.send_probe(at, to, payload);
                }
            }
            Action::ProbeReads => self.hosts[at].reads.since_ms = Some(self.now_ms),
            Action::Unhealthy(cause, _) => self.verdicts.push((at, cause)),
            Action::Recovered => {}
            Action::Abstain(abstains) => self.hosts[at].abstains = abstains,
            Action::HandOver(step) => {
                self.steps.push(step);
                if let Step::Transfer(to) = step
                    && !self.transfers_fail
                {
                    self.leader = Some(to.0 as usize);
                }
            }
        }
    }

    fn send_probe(&mut self, at: usize, to: NodeId, payload: Vec<u8>) {
        self.sent_bytes += 2 * payload.len();
        let [own, other] = [at, to.0 as usize].map(|at| self.hosts[at].conditions);
        let mut arrival_ms = self.now_ms + own.distance_ms.max(other.distance_ms);
        arrival_ms = arrival_ms.max(own.queued_until_ms.max(other.queued_until_ms));
        let ms_per_kilobyte = own.ms_per_kilobyte.max(other.ms_per_kilobyte);
        arrival_ms += 2 * payload.len() as u64 * ms_per_kilobyte / 1_000;
        let loss_percent = match own.loss_percent.max(other.loss_percent) {
            100 if payload.len() < 1_400 => 0,
            percent => percent,
        };
        let link_percent = self.bad_link_percent * u64::from(at as u64 + to.0 == 1);
        if (at, to.0) == (2, 0) && std::mem::take(&mut self.loses_next_probe) {
            arrival_ms += RETRANSMISSION_MS;
        }
        for attempt in 0..4 {
            if self.below(100) >= loss_percent + link_percent {
                arrival_ms = (arrival_ms + 1).next_multiple_of(other.pause_ms.max(1));
                return self.echoes.push((arrival_ms, at, to, payload));
            }
            arrival_ms += RETRANSMISSION_MS << attempt;
        }
    }

    pub fn set_priority(&mut self, id: u64, priority: u32) {
        let member = self.membership.members.get_mut(&NodeId(id));
        member.expect("a member").priority = priority;
    }
}
