//! Connects [`crate::health`] to the node: observes the core at each tick, and carries out the
//! monitor's actions. It waits for no disk and no other worker.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus::{NodeId, Replica, RoleName};
use platform::ProcessUsage;

use crate::cluster::peers::Peers;
use crate::core::Core;
use crate::events::{Event, ReadProbeWork};
use crate::health::{
    Action, Follower, HealthCause, Leadership, Monitor, Observation, Progress, Step,
};
use crate::mailbox::Mailbox;
use crate::monitoring::status::Gauges;
use crate::notices::{Notice, Notices, Part, Severity};

pub(crate) struct HealthCheck {
    pub monitor: Monitor,
    pub gauges: Arc<Gauges>,
    pub peers: Arc<dyn Peers>,
    pub notices: Notices,
    pub read_probe: Arc<Mailbox<ReadProbeWork>>,
    pub read_probes_requested: u64,
    /// The resource usage of the process; always zero in a stepped node.
    pub usage: fn() -> ProcessUsage,
}

impl HealthCheck {
    /// Adds the resulting events, which the core must process before the next call.
    pub fn tick(&mut self, core: &Core, now: Duration, events: &mut Vec<Event>) {
        let replica = core.replica();
        // The workers' own gauges are ahead of the events that the core has processed.
        let indices = self.gauges.read();
        let probes = self.gauges.read_probes.load(Ordering::Relaxed);
        let is_exempt = !core.caught_up() || core.disk_full().is_some();
        // A witness reports no waits for reads and apply. It thus agrees with the data members that
        // are fast at them, and cannot outvote a slow one, because witnesses are never a quorum.
        let has_data = !core.is_witness();
        let seen = Observation {
            now,
            membership: replica.membership(),
            leadership: (replica.role() == RoleName::Leader).then(|| leadership(replica)),
            knows_leader: replica.leader().is_some(),
            can_lead: !is_exempt && !core.abstains() && has_data,
            is_exempt,
            wal: Progress {
                done: indices.durable,
                is_pending: replica.durable() < replica.last().index,
            },
            unsynced_bytes: core.queue_bytes().unsynced_bytes,
            appended_bytes: core.appended_bytes(),
            read_probes: Progress {
                done: probes,
                // The host of a stepped node need not run the probe at all.
                is_pending: probes > 0 && probes < self.read_probes_requested,
            },
            apply: Progress {
                done: indices.applied,
                is_pending: has_data && indices.applied < replica.commit().min(replica.durable()).0,
            },
            usage: &self.usage,
        };
        let inbox = std::mem::take(&mut *self.gauges.health.lock());
        let healthy_peers = self.monitor.healthy_peers();
        let actions = self.monitor.tick(&seen, inbox);
        if self.monitor.healthy_peers() != healthy_peers {
            events.push(Event::HealthChanged);
        }
        for action in actions {
            match action {
                Action::SendReport(to, payload) => self.peers.send_report(to, payload),
                Action::SendProbes(to, payloads) => self.peers.send_probes(to, payloads),
                Action::ProbeReads if !has_data || probes < self.read_probes_requested => {}
                Action::ProbeReads => {
                    self.read_probes_requested += 1;
                    self.read_probe.push(ReadProbeWork);
                }
                Action::Unhealthy(cause, wait) => {
                    self.log_unhealthy(replica.id(), cause, wait);
                    events.push(Event::HealthChanged);
                }
                Action::Recovered => {
                    let sentence = format!("member {} is no longer unhealthy", replica.id().0);
                    self.notices.say(Part::Replication, sentence);
                    events.push(Event::HealthChanged);
                }
                Action::Abstain(abstains) => events.push(Event::AbstainForHealth(abstains)),
                Action::HandOver(Step::Transfer(to)) => {
                    events.push(Event::TransferLeadership { to: Some(to) });
                }
                Action::HandOver(Step::Resign) => events.push(Event::Resign),
            }
        }
    }

    fn log_unhealthy(&self, id: NodeId, cause: HealthCause, wait: Duration) {
        let wait_ms = wait.as_millis() as u64;
        let sentence = format!(
            "member {} is unhealthy: {cause} (waits of {wait_ms} ms or more); it yields leadership \
             and reads to faster members",
            id.0
        );
        let notice = Notice::new(Severity::Warning, Part::Replication, sentence)
            .with("member", id.0)
            .with("cause", cause.name())
            .with("durationMillis", wait_ms);
        self.notices.tell(&notice);
    }
}

fn leadership(replica: &Replica) -> Leadership {
    let peers = replica.progress().into_iter();
    let active = peers.filter(|(_, peer)| peer.recently_active);
    let followers = active.map(|(id, peer)| {
        let matched = peer.match_index.unwrap_or_default();
        let follower = Follower {
            appends: Progress {
                done: matched.0,
                is_pending: matched < replica.last().index,
            },
            // If no append has ever arrived, only an election can find the best log.
            is_caught_up: peer.caught_up
                || matched >= replica.commit()
                || replica.term_at(replica.commit()) != Some(replica.term()),
        };
        (id, follower)
    });
    Leadership {
        term: replica.term(),
        is_transferring: replica.transferring(),
        followers: followers.collect(),
    }
}
