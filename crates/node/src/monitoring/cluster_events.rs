//! Logs cluster events as this member sees them: leader changes and their causes, and members that
//! join, leave, become unreachable or recover. Each event is one line with structured fields:
//! `term`, `from`, `to`, `member`, `durationMillis`, `cause`.
//!
//! The status is examined whenever it changes, and the connections ten times a second. This module
//! only observes; it never affects the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::{LeadEnd, NodeId, RoleName, Term};
use peer_transport::{PeerHealth, PeerState};

use crate::monitoring::status::NodeStatus;
use crate::notices::{Notice, Notices, Part, Severity};

/// A warning is logged when the cluster has had no leader for this long.
const LONG_WITHOUT_LEADER: Duration = Duration::from_secs(5);

/// The state needed to log each event once.
pub(crate) struct ClusterEvents {
    notices: Notices,
    /// The leader and term that were last logged.
    led: Option<(NodeId, Term)>,
    /// Set while this member knows no leader.
    leaderless: Option<Leaderless>,
    /// The latest term that began with a leadership transfer.
    transfer_term: Option<Term>,
    /// A leader change that is not logged yet, because it may still turn out to be a transfer.
    pending: Option<LeaderChange>,
    /// The unreachable members, each with the time at which it became unreachable.
    lost: BTreeMap<NodeId, Duration>,
    /// Members that have been reachable before. Only those are reported as unreachable.
    met: BTreeSet<NodeId>,
}

struct LeaderChange {
    term: Term,
    /// The log line, without the duration and the cause.
    notice: Notice,
    duration: Duration,
    /// Why this member lost its previous leader, if it noticed.
    cause: Option<String>,
}

struct Leaderless {
    since: Duration,
    cause: Option<String>,
    is_told: bool,
}

impl ClusterEvents {
    pub fn new(notices: Notices) -> Self {
        ClusterEvents {
            notices,
            led: None,
            leaderless: None,
            transfer_term: None,
            pending: None,
            lost: BTreeMap::new(),
            met: BTreeSet::new(),
        }
    }

    /// Records that the election of `term` is a leadership transfer, so that it is not logged as a
    /// failover.
    pub fn note_transfer(&mut self, term: Term) {
        self.transfer_term = Some(term);
        self.log_leader_change();
    }

    /// The term of a leader change whose log line waits for that leader's next heartbeat. Only the
    /// vote request shows that an election is a transfer. The first append can overtake it on the
    /// other connection, but a heartbeat cannot.
    pub fn pending_term(&self) -> Option<Term> {
        self.pending.as_ref().map(|change| change.term)
    }

    /// Logs the pending leader change, if there is one.
    pub fn log_leader_change(&mut self) {
        let Some(change) = self.pending.take() else {
            return;
        };
        let (kind, cause) = if self.transfer_term == Some(change.term) {
            (
                "leadership transfer",
                Some("the leader stepped down".to_owned()),
            )
        } else if change.cause.is_some() {
            ("failover", change.cause)
        } else {
            // A learner takes no part in the election, so it does not know the cause.
            ("leader change", None)
        };
        let milliseconds = u64::try_from(change.duration.as_millis()).unwrap_or(u64::MAX);
        let mut notice = change.notice.with("durationMillis", milliseconds);
        notice.sentence += &format!(", {kind} {milliseconds} ms");
        if let Some(cause) = cause {
            notice.sentence += &format!(": {cause}");
            notice = notice.with("cause", cause);
        }
        self.notices.tell(&notice);
    }

    /// Logs a change of status; `lead_ended` is the reason if this member has stepped down.
    pub fn status_changed(
        &mut self,
        old: &NodeStatus,
        new: &NodeStatus,
        lead_ended: Option<LeadEnd>,
        now: Duration,
    ) {
        if (old.leader, old.term) != (new.leader, new.term) {
            self.log_leader_change();
        }
        if let Some(end) = lead_ended {
            self.log_step_down(old, end, now);
        }
        self.log_failed_election(old, new);
        self.note_leader(old, new, now);
        self.log_membership_changes(old, new);
    }

    fn log_step_down(&mut self, old: &NodeStatus, end: LeadEnd, now: Duration) {
        let (severity, cause) = match end {
            LeadEnd::HandedOver(to) => (
                Severity::Info,
                format!("leadership transferred to {}", name(old, to)),
            ),
            LeadEnd::NewerTerm => (
                Severity::Info,
                "another member started a newer term".to_owned(),
            ),
            LeadEnd::NoQuorum => (
                Severity::Warning,
                "lost contact with a majority of the voters".to_owned(),
            ),
            LeadEnd::DiskStalled => (Severity::Warning, "WAL fsync stalled".to_owned()),
            LeadEnd::Resigned => (
                Severity::Warning,
                "it is unhealthy, and a leadership transfer timed out".to_owned(),
            ),
            LeadEnd::Removed => (
                Severity::Info,
                "the leader was removed from the cluster".to_owned(),
            ),
        };
        let sentence = format!("{} stepped down: {cause}", name(old, old.id));
        let notice = Notice::new(severity, Part::Election, sentence)
            .with("term", old.term.0)
            .with("from", old.id.0)
            .with("cause", cause.as_str());
        self.notices.tell(&notice);
        self.leaderless = Some(Leaderless {
            since: now,
            cause: Some(cause),
            is_told: false,
        });
    }

    /// Logs an election that this member started and that produced no leader.
    fn log_failed_election(&self, old: &NodeStatus, new: &NodeStatus) {
        let gave_up = old.role == RoleName::Candidate
            && new.role != RoleName::Leader
            && (new.role != RoleName::Candidate || new.term > old.term);
        if gave_up && new.leader.is_none() {
            let sentence = format!("election in term {} failed: no majority", old.term.0);
            let notice =
                Notice::new(Severity::Info, Part::Election, sentence).with("term", old.term.0);
            self.notices.tell(&notice);
        }
    }

    fn note_leader(&mut self, old: &NodeStatus, new: &NodeStatus, now: Duration) {
        let Some(leader) = new.leader else {
            let was = old.leader;
            self.leaderless.get_or_insert_with(|| Leaderless {
                since: now,
                cause: was.map(|was| format!("lost contact with {}", name(old, was))),
                is_told: false,
            });
            return;
        };
        let before = self.led.replace((leader, new.term));
        if before == Some((leader, new.term)) {
            self.leaderless = None;
            return;
        }
        let gap = self.leaderless.take();
        let mut sentence = format!(
            "{} elected leader in term {}",
            name(new, leader),
            new.term.0
        );
        let mut notice = Notice::new(Severity::Info, Part::Election, "").with("term", new.term.0);
        if let Some((before, _)) = before {
            sentence += &format!("; previous leader {}", before.0);
            notice = notice.with("from", before.0);
        }
        notice = notice.with("to", leader.0);
        notice.sentence = sentence;
        // The first leader after startup is not a leader change.
        if before.is_none() {
            return self.notices.tell(&notice);
        }
        self.pending = Some(LeaderChange {
            term: new.term,
            notice,
            duration: now.saturating_sub(gap.as_ref().map_or(now, |gap| gap.since)),
            cause: gap.and_then(|gap| gap.cause),
        });
        if leader == new.id || self.transfer_term == Some(new.term) {
            self.log_leader_change();
        }
    }

    fn log_membership_changes(&self, old: &NodeStatus, new: &NodeStatus) {
        let (before, after) = (&old.membership, &new.membership);
        // The membership that is loaded at startup is not a change.
        if before.members.is_empty() || before == after {
            return;
        }
        let tell = |of: &NodeStatus, id: NodeId, what: &str| {
            let sentence = format!("{} {what}", name(of, id));
            let notice = Notice::new(Severity::Info, Part::Replication, sentence);
            self.notices.tell(&notice.with("member", id.0));
        };
        for id in after.members.keys() {
            let (voted, votes) = (before.voters.contains(id), after.voters.contains(id));
            match before.members.contains_key(id) {
                false if new.is_witness(*id) => tell(new, *id, "joined as a witness"),
                false if votes => tell(new, *id, "joined as a voter"),
                false if new.is_non_voting(*id) => tell(new, *id, "joined as a non-voting member"),
                false => tell(new, *id, "joined as a learner"),
                true if new.is_non_voting(*id) && !old.is_non_voting(*id) => {
                    tell(new, *id, "demoted to a non-voting member");
                }
                true if votes && !voted => tell(new, *id, "promoted to voter"),
                true => {}
            }
        }
        for id in before.members.keys() {
            if !after.members.contains_key(id) {
                tell(old, *id, "removed from the cluster");
            }
        }
    }

    /// Logs members that have become unreachable or reachable again, and warns if there has been no
    /// leader for a long time.
    pub fn look(
        &mut self,
        status: &NodeStatus,
        peers: &BTreeMap<NodeId, PeerHealth>,
        now: Duration,
    ) {
        self.lost.retain(|id, _| peers.contains_key(id));
        self.met.retain(|id| peers.contains_key(id));
        for (id, health) in peers {
            match health.state {
                PeerState::Connected => self.note_reachable(status, *id, now),
                PeerState::Silent | PeerState::Unreachable => {
                    self.note_unreachable(status, *id, health, now)
                }
                PeerState::Connecting => {}
            }
        }
        let voters = status.membership.voters.len();
        if let Some(gap) = &mut self.leaderless
            && !gap.is_told
            && voters > 1
            && now.saturating_sub(gap.since) >= LONG_WITHOUT_LEADER
        {
            gap.is_told = true;
            let heard = status.membership.voters.iter().filter(|id| {
                **id == status.id
                    || peers
                        .get(id)
                        .is_some_and(|it| it.state == PeerState::Connected)
            });
            let heard = heard.count();
            let sentence = format!(
                "no leader for {} s: {heard} of {voters} voters reachable (including this member), quorum is {}",
                LONG_WITHOUT_LEADER.as_secs(),
                voters / 2 + 1
            );
            self.notices.warn(Part::Election, sentence);
        }
    }

    fn note_reachable(&mut self, status: &NodeStatus, id: NodeId, now: Duration) {
        self.met.insert(id);
        if let Some(since) = self.lost.remove(&id) {
            let away = now.saturating_sub(since);
            let sentence = format!(
                "{} is reachable again; down for {:.1} s",
                name(status, id),
                away.as_secs_f64()
            );
            let milliseconds = u64::try_from(away.as_millis()).unwrap_or(u64::MAX);
            let notice = Notice::new(Severity::Info, Part::Replication, sentence)
                .with("member", id.0)
                .with("durationMillis", milliseconds);
            self.notices.tell(&notice);
        }
    }

    fn note_unreachable(
        &mut self,
        status: &NodeStatus,
        id: NodeId,
        health: &PeerHealth,
        now: Duration,
    ) {
        if !self.met.contains(&id) || self.lost.contains_key(&id) {
            return;
        }
        self.lost.insert(id, now);
        let cause = match (&health.last_error, health.state) {
            (Some(error), PeerState::Unreachable) => error.clone(),
            _ => "connected but not responding".to_owned(),
        };
        let sentence = format!("{} is unreachable: {cause}", name(status, id));
        let notice = Notice::new(Severity::Warning, Part::Replication, sentence)
            .with("member", id.0)
            .with("cause", cause);
        self.notices.tell(&notice);
    }
}

/// A member's id and, if known, its client address.
fn name(status: &NodeStatus, id: NodeId) -> String {
    let address = status.member(id).map(|member| member.addresses.client);
    match address.filter(|address| !address.is_empty()) {
        Some(address) => format!("member {} ({address})", id.0),
        None => format!("member {}", id.0),
    }
}

#[cfg(test)]
mod tests;
