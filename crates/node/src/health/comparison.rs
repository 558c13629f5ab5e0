//! Compares this member's waits with the voters' reports, at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::{Membership, NodeId};

use super::report::{HealthCause, LinkReport, Local, Report, Waits};
use super::window::SLOW;

/// A fast voter waits at most one such part of this member's wait.
const CLEARLY_BETTER_FACTOR: u32 = 4;
/// Waits within this factor count as equal.
const SIMILAR_FACTOR: u32 = 2;

pub(super) struct Comparison<'a> {
    pub id: NodeId,
    /// Whether this member leads, and its entries are too few to cause packet loss.
    pub leads_on_quiet_links: bool,
    pub membership: &'a Membership,
    pub own: Local<Waits>,
    /// The recent reports of the other members.
    pub reports: &'a BTreeMap<NodeId, Report>,
}

/// Evidence that the cluster would be faster without this member.
pub(super) struct Finding {
    pub cause: HealthCause,
    pub wait: Duration,
    /// They form a quorum.
    pub fast_voters: BTreeSet<NodeId>,
}

impl Comparison<'_> {
    /// This member's waits for `cause`.
    pub fn waits(&self, cause: HealthCause) -> Waits {
        match cause {
            // A process that is not scheduled echoes late, whatever its links do.
            HealthCause::Network if self.own[HealthCause::Cpu as usize].high >= SLOW => {
                Waits::default()
            }
            HealthCause::Network => {
                let high = self.seen_by_quorum(|waits| waits.high);
                // Random loss takes long to be sustained on every link, and writes wait for a
                // leader. So one such link is enough for it, if those to a quorum are suspect.
                let is_suspect = |id| self.link_from(id).is_some_and(|it| it.is_suspect);
                let is_agreed = self.leads_on_quiet_links && self.membership.has_quorum(is_suspect);
                let sustained = if is_agreed {
                    // The fast voters must be far better than its links to a quorum, not only than
                    // the worst one.
                    self.seen_by_any_voter().min(high)
                } else {
                    self.seen_by_quorum(|waits| waits.sustained)
                };
                Waits { sustained, high }
            }
            _ => self.own[cause as usize],
        }
    }

    /// The evidence, if `wait` is long and a quorum is clearly better.
    pub fn finding(&self, cause: HealthCause, wait: Duration) -> Option<Finding> {
        if wait < SLOW {
            return None;
        }
        let limit = wait / CLEARLY_BETTER_FACTOR;
        let mut better: BTreeSet<_> = self.reports.keys().copied().collect();
        better.retain(|id| self.is_better(&self.reports[id], cause, limit));
        let mut fast_voters = better.clone();
        fast_voters.retain(|from| {
            let reaches = |to| {
                let wait = self.link_wait(*from, to);
                wait.is_some_and(|wait| cause != HealthCause::Network || wait <= limit)
            };
            let is_usable = |to| to == *from || (better.contains(&to) && reaches(to));
            self.membership.has_quorum(is_usable)
        });
        let is_quorum = self.membership.has_quorum(|id| fast_voters.contains(&id));
        is_quorum.then_some(Finding {
            cause,
            wait,
            fast_voters,
        })
    }

    /// Whether healthy members report that form a quorum without this one.
    pub fn is_dispensable(&self) -> bool {
        let is_healthy = |id| self.reports.get(&id).is_some_and(|it| !it.is_unhealthy);
        self.membership.has_quorum(is_healthy)
    }

    /// Whether the member is fast for `cause`, and has no other problem that this member lacks.
    fn is_better(&self, report: &Report, cause: HealthCause, limit: Duration) -> bool {
        let is_shared =
            |at: usize, wait| at != cause as usize && wait <= self.own[at].high * SIMILAR_FACTOR;
        let mut waits = report.waits.into_iter().enumerate();
        !report.is_unhealthy && waits.all(|(at, wait)| wait <= limit || is_shared(at, wait))
    }

    /// The worse of the two ends' measurements, because one end can miss a random loss by chance.
    /// `None` unless each hears the other.
    fn link_wait(&self, first: NodeId, second: NodeId) -> Option<Duration> {
        let measured = |from, to| Some(self.reports.get(&from)?.links.get(&to)?.waits.high);
        Some(measured(first, second)?.max(measured(second, first)?))
    }

    /// The longest sustained wait that a voter has for its probes of this member.
    fn seen_by_any_voter(&self) -> Duration {
        let voters = self.membership.voters.iter();
        let links = voters.filter_map(|id| self.link_from(*id));
        let waits = links.map(|it| it.waits.sustained);
        waits.max().unwrap_or_default()
    }

    /// What `peer` reports of its probes of this member.
    fn link_from(&self, peer: NodeId) -> Option<&LinkReport> {
        self.reports.get(&peer)?.links.get(&self.id)
    }

    /// The longest wait that a whole quorum has for its probes of this member.
    fn seen_by_quorum(&self, estimate: fn(&Waits) -> Duration) -> Duration {
        let seen_by = |id| Some(estimate(&self.link_from(id)?.waits));
        let waits = self.reports.keys().filter_map(|id| seen_by(*id));
        let is_agreed =
            |wait: &Duration| self.membership.has_quorum(|id| seen_by(id) >= Some(*wait));
        waits.filter(is_agreed).max().unwrap_or_default()
    }
}
