//! A node's published status, and the gauges that its threads maintain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use consensus::{LogIndex, Membership, MembershipChange, NodeId, RoleName, Term};
use parking_lot::{Mutex, RwLock};
use write_ahead_log::WalReader;

use crate::config::GROUP;
use crate::config::tags::WriteConcernModes;
use crate::health::{self, HealthCause};
use crate::membership::member_context::{MemberContext, is_non_voting, with_non_voting};
use crate::monitoring::divergence::Comparison;
use crate::monitoring::metrics::{
    LogCounters, QueueGauges, ReplicatedCounters, ReplicationCounters,
};
use crate::monitoring::witness_report::WitnessStatus;

/// A node's role and its view of the cluster. Observers are notified of every change.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    /// The cluster's identity.
    pub cluster_id: [u8; 16],
    /// This member's id.
    pub id: NodeId,
    /// This member's Raft role.
    pub role: RoleName,
    /// This member's current term.
    pub term: Term,
    /// The current leader, if known; this member's own id if it is the leader.
    pub leader: Option<NodeId>,
    /// True on a leader that has committed an entry of its own term, and is neither transferring
    /// leadership nor stopping. It accepts writes and answers reads.
    pub writable: bool,
    /// The latest membership in this member's log, which may not be committed yet.
    pub membership: Membership,
    /// The lowest feature level of the members; 0 if there are none.
    pub feature_level: u32,
    /// Whether `membership` is committed, and no further step of a membership change is pending.
    pub settled: bool,
    /// Whether this member has applied every entry that it may have known to be committed before it
    /// restarted. Until then it must not serve reads, because clients may already have seen newer
    /// state on it. A new member must also have applied the writes from before it joined.
    pub caught_up: bool,
    /// This member was removed from the cluster, and can only stop.
    pub removed: bool,
    /// The error that reported this member's disk as full, while it is full.
    pub disk_full: Option<String>,
    /// Set while this member is far slower than other voters that form a quorum. It then avoids
    /// leadership, and clients should read elsewhere.
    pub unhealthy: Option<HealthCause>,
    /// While this member is unhealthy: the others that are known to be healthy, caught up and not
    /// in maintenance mode.
    pub healthy_peers: Vec<NodeId>,
    /// A counter that is incremented with every change of the status.
    pub revision: u64,
}

impl NodeStatus {
    /// Whether this member is the leader and the only voter, so that nothing can be committed
    /// without it. A new voter needs this member's vote to become leader, and the core grants that
    /// only after it has published the new membership.
    pub(crate) fn decides_alone(&self) -> bool {
        let Membership {
            voters, outgoing, ..
        } = &self.membership;
        self.writable && outgoing.is_none() && voters.len() == 1 && voters.contains(&self.id)
    }

    /// The record of `id`, if it is a member.
    pub fn member(&self, id: NodeId) -> Option<MemberContext> {
        self.membership
            .members
            .get(&id)
            .map(|member| MemberContext::decode(&member.context))
    }

    /// The records of all members, in order of id.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, MemberContext)> {
        let members = self.membership.members.iter();
        members.map(|(id, member)| (*id, MemberContext::decode(&member.context)))
    }

    /// Whether this member is alone and has no replica set configuration.
    pub fn is_unconfigured(&self) -> bool {
        let own = self.member(self.id);
        self.membership.members.len() == 1 && own.is_some_and(|own| own.configured.is_none())
    }

    /// Whether `id` is a permanent non-voting member.
    pub fn is_non_voting(&self, id: NodeId) -> bool {
        is_non_voting(&self.membership, id)
    }

    /// Whether `id` is a witness.
    pub fn is_witness(&self, id: NodeId) -> bool {
        self.membership.is_witness(id)
    }

    /// The change that makes `id` a permanent non-voting member, if it is a member.
    pub fn demotion(&self, id: NodeId) -> Option<MembershipChange> {
        let context = with_non_voting(&self.membership.members.get(&id)?.context, true);
        Some(MembershipChange::Demote { id, context })
    }

    /// The named write concerns that any member defines.
    pub fn write_concern_modes(&self) -> WriteConcernModes {
        let mut modes = WriteConcernModes::default();
        for (_, member) in self.members() {
            modes.merge(member.write_concern_modes);
        }
        modes
    }
}

/// Log positions of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Indices {
    /// The index of the last entry in the log.
    pub last: u64,
    /// The highest index known to be committed.
    pub commit: u64,
    /// The highest index applied to the state machine.
    pub applied: u64,
    /// The highest index synced to this member's disk.
    pub durable: u64,
}

/// Counters that threads update without a lock.
#[derive(Debug, Default)]
pub(crate) struct Gauges {
    pub last: AtomicU64,
    pub commit: AtomicU64,
    pub applied: AtomicU64,
    pub durable: AtomicU64,
    pub log: LogCounters,
    pub queues: QueueGauges,
    pub replication: ReplicationCounters,
    /// On the leader: for each other member, the number of committed entries that it has not
    /// acknowledged.
    pub peer_lag: RwLock<Vec<(NodeId, u64)>>,
    /// The state of divergence detection. The apply thread and the transport add checksums, and the
    /// core thread compares them.
    pub checksums: Mutex<Comparison>,
    /// The transport fills this, and the core thread empties it at each tick.
    pub health: Mutex<health::Inbox>,
    /// On a witness: its last measurement.
    pub own_witness_report: Mutex<Option<WitnessStatus>>,
    /// The last report of each other witness.
    pub witness_reports: Mutex<BTreeMap<NodeId, WitnessStatus>>,
    /// The number of completed read probes.
    pub read_probes: AtomicU64,
    pub prefetched: AtomicU64,
    pub replicated: ReplicatedCounters,
    /// The time at which the leader planned the last applied command that carries a time, in
    /// milliseconds since the epoch; 0 if unknown.
    pub written_ms: AtomicI64,
    /// The index of the last applied command, not counting time marks (the no-op commands that an
    /// idle leader writes periodically).
    pub worked: AtomicU64,
    /// The index of the last installed snapshot. It is set before the applied index advances to it.
    pub installed: AtomicU64,
    /// The shortest election timeout in effect.
    pub election_timeout_ms: AtomicU64,
    /// Whether ReadIndex rounds are deferred to the next batch of proposals, as they are under CPU
    /// contention.
    pub gathers_reads: AtomicBool,
    /// Whether any transaction is open, in which case proposers should supply their write sets.
    pub has_open_transactions: AtomicBool,
    /// See [`crate::Node::is_stalled`].
    pub is_stalled: AtomicBool,
    /// See [`crate::Node::lacks_disk_space`].
    pub lacks_disk_space: AtomicBool,
    /// The bytes of all [`crate::SpaceClaim`]s, and of those that are granted.
    pub claimed_bytes: AtomicU64,
    pub granted_bytes: Mutex<u64>,
}

impl Gauges {
    pub fn read(&self) -> Indices {
        Indices {
            last: self.last.load(Ordering::Acquire),
            commit: self.commit.load(Ordering::Acquire),
            applied: self.applied.load(Ordering::Acquire),
            durable: self.durable.load(Ordering::Acquire),
        }
    }

    /// Whether the WAL's entries up to the applied index are the ones that were applied. The caller
    /// must read that index before this call. False between a snapshot's installation and the WAL's
    /// reset, when the WAL may still hold a former leader's uncommitted entries.
    pub fn matches_log(&self, log: &WalReader) -> bool {
        self.installed.load(Ordering::Acquire) <= log.start(GROUP.0).index
    }

    /// Records the planning time of an applied command, if it has one.
    pub fn applied_command_of(&self, planned_ms: Option<i64>) {
        if let Some(planned_ms) = planned_ms {
            self.written_ms.store(planned_ms, Ordering::Release);
        }
    }

    /// The planning time of the last applied write; `None` if unknown.
    pub fn written_ms(&self) -> Option<i64> {
        Some(self.written_ms.load(Ordering::Acquire)).filter(|ms| *ms != 0)
    }

    pub fn set(gauge: &AtomicU64, index: LogIndex) {
        gauge.store(index.0, Ordering::Release);
    }
}

/// Called at every change of status. It runs in the core, so it must be quick.
pub type Observer = Box<dyn Fn(&Arc<NodeStatus>) + Send + Sync>;

/// The latest status and its observers.
pub(crate) struct StatusBoard {
    latest: RwLock<Arc<NodeStatus>>,
    observers: RwLock<Vec<Observer>>,
}

impl StatusBoard {
    pub fn new(status: NodeStatus) -> Self {
        StatusBoard {
            latest: RwLock::new(Arc::new(status)),
            observers: RwLock::new(Vec::new()),
        }
    }

    pub fn latest(&self) -> Arc<NodeStatus> {
        self.latest.read().clone()
    }

    /// Calls `observer` with the latest status and then with every later one, in order.
    pub fn observe(&self, observer: Observer) {
        let mut observers = self.observers.write();
        observer(&self.latest());
        observers.push(observer);
    }

    /// Replaces the status, increments its revision, and notifies the observers.
    pub fn publish(&self, mut status: NodeStatus) {
        // Held throughout, so that a new observer gets this status either as the latest or through
        // this notification.
        let observers = self.observers.read();
        status.revision = self.latest.read().revision + 1;
        let status = Arc::new(status);
        *self.latest.write() = status.clone();
        for observer in observers.iter() {
            observer(&status);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn status(term: u64) -> NodeStatus {
        NodeStatus {
            cluster_id: [0; 16],
            id: NodeId(1),
            role: RoleName::Follower,
            term: Term(term),
            leader: None,
            writable: false,
            membership: crate::directory::entry_codec::empty_membership(),
            feature_level: 0,
            settled: true,
            caught_up: true,
            removed: false,
            disk_full: None,
            unhealthy: None,
            healthy_peers: Vec::new(),
            revision: 0,
        }
    }

    #[test]
    fn only_a_leader_that_is_the_sole_voter_decides_alone() {
        let decides = |writable, voters: &[u64], outgoing: Option<&[u64]>| {
            let set = |ids: &[u64]| ids.iter().map(|id| NodeId(*id)).collect();
            let mut status = status(1);
            status.writable = writable;
            status.membership.voters = set(voters);
            status.membership.outgoing = outgoing.map(set);
            status.decides_alone()
        };
        assert!(decides(true, &[1], None));
        assert!(!decides(false, &[1], None));
        assert!(!decides(true, &[1, 2], None));
        assert!(!decides(true, &[2], None));
        assert!(!decides(true, &[], None));
        assert!(!decides(true, &[1], Some(&[1, 2])));
    }

    /// If an observer could miss a status, a node that becomes leader just as its server subscribes
    /// would never be reported to drivers as the primary.
    #[test]
    fn a_status_published_while_an_observer_subscribes_is_not_missed() {
        let board = Arc::new(StatusBoard::new(status(1)));
        let (seen, told) = crossbeam_channel::unbounded();
        let publisher = board.clone();
        board.observe(Box::new(move |status| {
            seen.send(status.term.0).expect("the test waits");
            if status.term.0 == 1 {
                let (done, published) = crossbeam_channel::bounded(1);
                let publisher = publisher.clone();
                std::thread::spawn(move || {
                    publisher.publish(self::status(2));
                    done.try_send(()).ok();
                });
                // The publication either completes now, or waits for this observer.
                published.recv_timeout(Duration::from_millis(100)).ok();
            }
        }));
        let next = || told.recv_timeout(Duration::from_secs(10));
        assert_eq!((next(), next()), (Ok(1), Ok(2)));
    }
}
