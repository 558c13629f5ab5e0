//! One member's health over time: when it reports and probes, becomes unhealthy, and recovers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use consensus::NodeId;

use super::comparison::{Comparison, Finding};
use super::handover::{Handover, Step};
use super::link::Link;
use super::losses::RETRANSMISSION;
use super::probe::{ProbeId, Size};
use super::report::{HealthCause, Report};
use super::signals::{Observation, Signals};
use super::window::slot_of;

/// A member becomes unhealthy once the slots with a finding outnumber those without by this much.
/// A follower gets more time, because it delays no writes.
const LEADER_FINDINGS: u32 = 7;
const FOLLOWER_FINDINGS: u32 = 15;
/// For a leader whose probes need retransmissions. Such a finding already rests on most of a
/// second, and the reports for further ones must cross the same links.
const LOSSY_LEADER_FINDINGS: u32 = 2;
/// Outlasts two TCP retransmissions.
const REPORT_LIFETIME: Duration = Duration::from_millis(1_500);
const READ_PROBE_IDLE_INTERVAL: Duration = Duration::from_millis(350);
/// The time without symptoms after which a member has recovered. Each relapse doubles it.
const PROBATION_MIN: Duration = Duration::from_secs(5);
const PROBATION_MAX: Duration = Duration::from_secs(160);
const RELAPSE_SPAN: Duration = Duration::from_secs(600);
/// A member that every quorum has needed for this long counts as healthy, despite its probation.
const NEEDED_SPAN: Duration = Duration::from_secs(3);
/// A slow leader is better than none, so an unhealthy member campaigns after this long.
const LEADERLESS_SPAN: Duration = Duration::from_secs(1);

/// What has arrived since the previous tick: at most one item of each kind from each peer.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    reports: BTreeMap<NodeId, Report>,
    echoes: BTreeMap<(NodeId, Size), u64>,
    round_trips: BTreeMap<NodeId, Duration>,
}

/// What the host must do before the next tick.
#[derive(Debug)]
pub(crate) enum Action {
    SendReport(NodeId, Vec<u8>),
    /// The probes for the control connection and for the connection for appends.
    SendProbes(NodeId, [Vec<u8>; 2]),
    ProbeReads,
    /// Publish that the member is unhealthy, with its typical wait.
    Unhealthy(HealthCause, Duration),
    Recovered,
    Abstain(bool),
    HandOver(Step),
}

pub(crate) struct Monitor {
    id: NodeId,
    tick: Duration,
    ticked_at: Option<Duration>,
    signals: Signals,
    links: BTreeMap<NodeId, Link>,
    reports: BTreeMap<NodeId, Report>,
    reads_probed_at: Duration,
    leader_known_at: Duration,
    abstains: bool,
    state: State,
    probation: Duration,
    handover: Handover,
}

enum State {
    Healthy {
        findings: u32,
        recovered_at: Option<Duration>,
    },
    Unhealthy {
        cause: HealthCause,
        symptom_at: Duration,
        dispensable_at: Duration,
    },
}

impl Inbox {
    /// Ignores a payload that holds no health report.
    pub fn pinged(&mut self, peer: NodeId, payload: &[u8]) {
        let payload = ProbeId::decode(payload).map_or(payload, |(_, rest)| rest);
        if let Some(report) = Report::decode(payload)
            && report.supersedes(self.reports.get(&peer))
        {
            self.reports.insert(peer, report);
        }
    }

    /// Ignores a payload that is not a probe.
    pub fn probe_returned(&mut self, peer: NodeId, payload: &[u8]) {
        if let Some((id, _)) = ProbeId::decode(payload) {
            let number = self.echoes.entry((peer, id.size)).or_default();
            *number = id.number.max(*number);
        }
    }

    pub fn round_trip(&mut self, peer: NodeId, time: Duration) {
        self.round_trips.insert(peer, time);
    }
}

impl Monitor {
    /// The monitor of member `id`, whose ticks are due at intervals of `tick`.
    pub fn new(id: NodeId, tick: Duration) -> Self {
        Monitor {
            id,
            tick,
            ticked_at: None,
            signals: Signals::default(),
            links: BTreeMap::new(),
            reports: BTreeMap::new(),
            reads_probed_at: Duration::ZERO,
            leader_known_at: Duration::ZERO,
            abstains: false,
            state: State::Healthy {
                findings: 0,
                recovered_at: None,
            },
            probation: PROBATION_MIN,
            handover: Handover::default(),
        }
    }

    pub fn unhealthy(&self) -> Option<HealthCause> {
        match self.state {
            State::Healthy { .. } => None,
            State::Unhealthy { cause, .. } => Some(cause),
        }
    }

    /// While this member is unhealthy: the members that report being healthy and in service.
    pub fn healthy_peers(&self) -> Vec<NodeId> {
        if self.unhealthy().is_none() {
            return Vec::new();
        }
        let reports = self.reports.iter();
        let healthy = reports.filter(|(_, report)| report.can_lead && !report.is_unhealthy);
        healthy.map(|(id, _)| *id).collect()
    }

    /// Call once when ticks are due, however many.
    pub fn tick(&mut self, seen: &Observation<'_>, inbox: Inbox) -> Vec<Action> {
        let now = seen.now;
        let previous = self.ticked_at.replace(now).unwrap_or(now);
        let mut actions = Vec::new();
        if seen.membership.members.len() < 2 && self.unhealthy().is_none() {
            return actions;
        }
        // The time for which the whole process stood still is not charged to its disk or its peers.
        let gap = now.saturating_sub(previous);
        let elapsed = gap.min(self.tick * 2);
        self.signals
            .tick(seen, elapsed, gap.saturating_sub(self.tick));
        self.receive(seen, inbox);
        self.tick_links(seen, elapsed, &mut actions);
        let step = self.handover.tick(seen.leadership.as_ref());
        actions.extend(step.map(Action::HandOver));
        if slot_of(now) != slot_of(previous) {
            let finding = self.judge(seen, &mut actions);
            if step.is_none() && self.unhealthy().is_some() {
                let step = finding.and_then(|finding| self.hand_over(seen, &finding));
                actions.extend(step.map(Action::HandOver));
            }
            self.report(seen, &mut actions);
            self.probe_reads(seen, &mut actions);
        }
        self.update_abstention(seen, &mut actions);
        actions
    }

    fn receive(&mut self, seen: &Observation<'_>, inbox: Inbox) {
        for (peer, time) in inbox.round_trips {
            self.links.entry(peer).or_default().record_round_trip(time);
        }
        for ((peer, size), number) in inbox.echoes {
            let link = self.links.entry(peer).or_default();
            link.probe_returned(ProbeId { number, size });
        }
        for (peer, report) in inbox.reports {
            if report.supersedes(self.reports.get(&peer)) {
                self.links.entry(peer).or_default().reported_at = Some(seen.now);
                self.reports.insert(peer, report);
            }
        }
        let is_peer = |id: &NodeId| *id != self.id && seen.membership.members.contains_key(id);
        self.links.retain(|id, _| is_peer(id));
        self.reports.retain(|id, _| {
            let reported_at = self.links.get(id).and_then(|link| link.reported_at);
            reported_at.is_some_and(|at| seen.now < at + REPORT_LIFETIME)
        });
    }

    fn tick_links(&mut self, seen: &Observation<'_>, elapsed: Duration, actions: &mut Vec<Action>) {
        for (peer, link) in &mut self.links {
            let follower = seen
                .leadership
                .as_ref()
                .and_then(|it| it.followers.get(peer));
            let appends = follower.map(|it| it.appends).unwrap_or_default();
            link.time_appends(seen.now, appends, elapsed);
            if self.signals.are_links_busy() {
                link.excuse_losses();
            }
            if !self.reports.contains_key(peer) && !link.is_losing(seen.now) {
                link.stop_probing();
            } else if let Some(payloads) = link.probe(seen.now, elapsed) {
                actions.push(Action::SendProbes(*peer, payloads));
            }
        }
    }

    /// Updates the state, and returns this slot's finding.
    fn judge(&mut self, seen: &Observation<'_>, actions: &mut Vec<Action>) -> Option<Finding> {
        let now = seen.now;
        let leads = seen.leadership.is_some();
        let comparison = Comparison {
            id: self.id,
            leads_on_quiet_links: leads && !self.signals.are_links_busy(),
            membership: seen.membership,
            own: self.signals.waits(now),
            reports: &self.reports,
        };
        if leads && self.unhealthy().is_none() {
            self.handover.watch_for_load(now, &comparison);
        }
        let finding = HealthCause::ALL
            .into_iter()
            .filter_map(|cause| comparison.finding(cause, comparison.waits(cause).sustained))
            .find(|it| !(leads && self.handover.is_load(now, it.cause, it.wait)));
        match (&mut self.state, &finding) {
            (State::Healthy { findings, .. }, None) => *findings = findings.saturating_sub(1),
            (
                State::Healthy {
                    findings,
                    recovered_at,
                },
                Some(finding),
            ) => {
                *findings += 1;
                let is_loss =
                    finding.cause == HealthCause::Network && finding.wait >= RETRANSMISSION;
                let needed = if comparison.leads_on_quiet_links && is_loss {
                    LOSSY_LEADER_FINDINGS
                } else if leads {
                    LEADER_FINDINGS
                } else {
                    self.handover.note_fault(now, finding.cause);
                    FOLLOWER_FINDINGS
                };
                if *findings >= needed {
                    let is_relapse = recovered_at.is_some_and(|at| now < at + RELAPSE_SPAN);
                    self.become_unhealthy(now, finding.cause, is_relapse);
                    actions.push(Action::Unhealthy(finding.cause, finding.wait));
                }
            }
            (
                State::Unhealthy {
                    cause,
                    symptom_at,
                    dispensable_at,
                },
                _,
            ) => {
                // Occasional long waits do not make a member unhealthy, but they keep it so.
                let wait = comparison.waits(*cause).high;
                if finding.is_some() || comparison.finding(*cause, wait).is_some() {
                    *symptom_at = now;
                }
                if comparison.is_dispensable() {
                    *dispensable_at = now;
                }
                if now >= *symptom_at + self.probation || now >= *dispensable_at + NEEDED_SPAN {
                    self.state = State::Healthy {
                        findings: 0,
                        recovered_at: Some(now),
                    };
                    actions.push(Action::Recovered);
                }
            }
        }
        finding
    }

    fn become_unhealthy(&mut self, now: Duration, cause: HealthCause, is_relapse: bool) {
        self.probation = if is_relapse {
            PROBATION_MAX.min(self.probation * 2)
        } else {
            PROBATION_MIN
        };
        self.handover.reset_retries();
        self.state = State::Unhealthy {
            cause,
            symptom_at: now,
            dispensable_at: now,
        };
    }

    /// The successor is the fast voter with the highest priority, and then the nearest.
    fn hand_over(&mut self, seen: &Observation<'_>, finding: &Finding) -> Option<Step> {
        let leadership = seen.leadership.as_ref()?;
        let membership = seen.membership;
        let candidates = finding.fast_voters.iter().copied().filter(|id| {
            membership.voters.contains(id)
                && membership.priority(*id) > 0
                && self.reports[id].can_lead
                && leadership
                    .followers
                    .get(id)
                    .is_some_and(|it| it.is_caught_up)
        });
        let rank = |id: &NodeId| (membership.priority(*id), Reverse(self.links[id].distance()));
        let successor = candidates.max_by_key(rank)?;
        self.handover
            .begin(seen.now, leadership, finding.cause, successor)
    }

    fn report(&mut self, seen: &Observation<'_>, actions: &mut Vec<Action>) {
        let now = seen.now;
        let is_unhealthy = self.unhealthy().is_some();
        let is_suspicious = is_unhealthy
            || self.signals.is_suspicious(now)
            || self.links.values().any(|link| link.is_suspicious(now));
        let asks = |id: &NodeId| self.reports.get(id).is_some_and(|it| it.is_suspicious);
        if !is_suspicious && !self.reports.keys().any(asks) {
            return;
        }
        let links = self.links.iter();
        let probed =
            links.filter(|(id, link)| self.reports.contains_key(id) || link.is_losing(now));
        let report = Report {
            sequence: now.as_millis() as u64,
            is_suspicious,
            is_unhealthy,
            can_lead: seen.can_lead,
            handed_over: self.handover.recent_cause(now),
            waits: self.signals.reported(now),
            links: probed.map(|(id, link)| (*id, link.report(now))).collect(),
        };
        // The voters also report to each other, which tests the links between them. An unhealthy
        // member asks the non-voting members too, because they may take its reads.
        for id in seen.membership.members.keys() {
            if *id != self.id && (is_unhealthy || seen.membership.is_voter(*id) || asks(id)) {
                actions.push(Action::SendReport(*id, report.encode()));
                if let Some(link) = self.links.get_mut(id) {
                    link.unsent_report = Some(report.encode());
                }
            }
        }
    }

    fn probe_reads(&mut self, seen: &Observation<'_>, actions: &mut Vec<Action>) {
        let is_due = !self.reports.is_empty()
            || self.signals.has_slow_read(seen.now)
            || seen.now >= self.reads_probed_at + READ_PROBE_IDLE_INTERVAL;
        if is_due && !seen.read_probes.is_pending {
            self.reads_probed_at = seen.now;
            actions.push(Action::ProbeReads);
        }
    }

    fn update_abstention(&mut self, seen: &Observation<'_>, actions: &mut Vec<Action>) {
        if seen.knows_leader {
            self.leader_known_at = seen.now;
        }
        // A leader that abstained would transfer to any voter, healthy or not, and without backoff.
        let abstains = self.unhealthy().is_some()
            && seen.leadership.is_none()
            && seen.now < self.leader_known_at + LEADERLESS_SPAN;
        if std::mem::replace(&mut self.abstains, abstains) != abstains {
            actions.push(Action::Abstain(abstains));
        }
    }
}
