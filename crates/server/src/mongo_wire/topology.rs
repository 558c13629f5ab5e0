//! This member's place in the replica set as drivers see it, with the counter that orders its
//! changes.
//!
//! Promises: every visible change counts up and wakes all waiting `hello`s; an error never carries
//! a counter ahead of what `hello` returns, since both read the same view.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bson::oid::ObjectId;
use node::{NodeStatus, RoleName};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use document::raw::DocumentWriter;

/// The year 2020: seconds since then fit an `i32` until 2088.
const SET_VERSIONS_SINCE_S: u64 = 1_577_836_800;

/// What this member is to a driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Takes writes.
    Primary,
    /// A voter that serves reads.
    Secondary,
    /// A voter that has started and lacks what it may have shown before: neither primary nor
    /// secondary.
    Recovering,
    /// Catching up; not in `hosts`.
    Learner,
    /// Not a member yet.
    Outside,
}

/// One state of the topology. Never changes; a change makes a new one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    /// `topologyVersion.counter`
    pub counter: i64,
    pub kind: Kind,
    pub member: u64,
    pub term: u64,
    /// The latest change of who is a member, as drivers compare it.
    pub set_version: i32,
    /// The client addresses of the voters, of those that are to leave too while their votes count,
    /// and of the primary.
    pub hosts: Vec<String>,
    /// This member's client address.
    pub me: String,
    pub primary: Option<String>,
    /// The process is leaving: clients should go elsewhere.
    pub stopping: bool,
}

/// The current view and those who wait for the next.
pub(crate) struct Topology {
    process_id: ObjectId,
    advertise: String,
    view: watch::Sender<Arc<View>>,
    changes: AtomicU64,
    /// When this member last lost sight of a leader.
    leaderless_since: Mutex<Instant>,
}

/// How long an answer may wait for the end of an election. One is over within a few election
/// time-outs; what takes longer is an outage, of which clients had better know.
pub(crate) const ELECTION_PATIENCE: Duration = Duration::from_millis(500);

impl Topology {
    /// A topology in which this member stands outside until its status is known.
    pub(crate) fn new(advertise: String) -> Self {
        let outside = View {
            counter: 0,
            kind: Kind::Outside,
            member: 0,
            term: 0,
            set_version: 1,
            hosts: Vec::new(),
            me: advertise.clone(),
            primary: None,
            stopping: false,
        };
        Topology {
            process_id: ObjectId::new(),
            advertise,
            view: watch::Sender::new(Arc::new(outside)),
            changes: AtomicU64::new(0),
            leaderless_since: Mutex::new(Instant::now()),
        }
    }

    pub(crate) fn process_id(&self) -> ObjectId {
        self.process_id
    }

    /// The latest view.
    pub(crate) fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// Follows the views from now on.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// Visible changes so far.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Takes in the node's status; pushes a new view if anything in it is visible to drivers.
    pub(crate) fn update(&self, status: &NodeStatus) {
        self.replace(|old| View {
            counter: old.counter,
            stopping: old.stopping,
            ..self.view_of(status)
        });
    }

    /// Tells clients to go elsewhere.
    pub(crate) fn announce_stop(&self) {
        self.replace(|old| View {
            stopping: true,
            ..old.clone()
        });
    }

    fn replace(&self, next: impl FnOnce(&View) -> View) {
        self.view.send_if_modified(|current| {
            let mut view = next(current);
            if view == **current {
                return false;
            }
            if view.primary.is_none() && current.primary.is_some() {
                *self.leaderless_since.lock() = Instant::now();
            }
            view.counter += 1;
            *current = Arc::new(view);
            self.changes.fetch_add(1, Ordering::Relaxed);
            true
        });
    }

    fn view_of(&self, status: &NodeStatus) -> View {
        // This member knows its own address best: the membership learns it, or a changed one, only
        // through the log.
        let address = |id| match status.member(id) {
            _ if id == status.id => Some(self.advertise.clone()),
            Some(context) if !context.addresses.client.is_empty() => Some(context.addresses.client),
            _ => None,
        };
        let mut voters = status.membership.all_voters();
        let is_member = status.membership.members.contains_key(&status.id);
        let kind = match status.role {
            RoleName::Leader if status.writable => Kind::Primary,
            _ if !is_member => Kind::Outside,
            _ if !voters.contains(&status.id) => Kind::Learner,
            _ if !status.caught_up => Kind::Recovering,
            _ => Kind::Secondary,
        };
        // A leader that cannot write yet is not a primary to anybody.
        let leader = status
            .leader
            .filter(|leader| *leader != status.id || kind == Kind::Primary);
        if kind == Kind::Primary {
            // Drivers drop a primary that is not in its own list, though it may lead until its
            // removal is committed.
            voters.insert(status.id);
        }
        let hosts = voters.iter().filter_map(|id| address(*id)).collect();
        View {
            counter: 0,
            kind,
            member: status.id.0,
            term: status.term.0,
            set_version: set_version(status),
            hosts,
            me: self.advertise.clone(),
            primary: leader.and_then(address),
            stopping: false,
        }
    }

    /// Returns once a leader is known here, or the election has taken so long that nobody should
    /// wait for it. Drivers that run on one thread look at the members once and give up if none of
    /// them leads.
    pub(crate) async fn await_leader(&self) {
        let give_up = *self.leaderless_since.lock() + ELECTION_PATIENCE;
        let mut views = self.subscribe();
        let elected = views
            .wait_for(|view| view.primary.is_some() || view.stopping || view.kind == Kind::Outside);
        // Time being up is an answer too.
        let _ = timeout_at(give_up, elected).await;
    }

    /// Writes `topologyVersion`.
    pub(crate) fn write_version(&self, writer: &mut DocumentWriter, view: &View) {
        writer.open_document("topologyVersion");
        writer.object_id("processId", self.process_id);
        writer.i64("counter", view.counter);
        writer.close();
    }
}

/// Counts the members there have been, as a new one takes the next id. Drivers of before 2022
/// compare this first, and refuse a primary for which it runs backwards; a restored cluster counts
/// its members anew. So the seconds come in with which its terms begin (`node::terms_begin_at_s`).
fn set_version(status: &NodeStatus) -> i32 {
    let began = node::terms_begin_at_s(status.term).saturating_sub(SET_VERSIONS_SINCE_S);
    let version = began.saturating_add(status.membership.next_node_id);
    i32::try_from(version).unwrap_or(i32::MAX).max(1)
}

impl View {
    /// Whether this member may show its state without asking anybody.
    pub(crate) fn is_readable(&self) -> bool {
        matches!(self.kind, Kind::Primary | Kind::Secondary)
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.kind == Kind::Primary
    }

    /// Grows with the term, as drivers compare it: big-endian, behind a constant that sorts after
    /// old servers' ids.
    pub(crate) fn election_id(&self) -> ObjectId {
        let mut bytes = [0; 12];
        bytes[..4].copy_from_slice(&[0x7f, 0xff, 0xff, 0xff]);
        bytes[4..].copy_from_slice(&self.term.to_be_bytes());
        ObjectId::from_bytes(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use node::{Member, NodeId};

    use super::super::tests::status;
    use super::*;

    /// A voter among three that follows `leader`.
    fn follower(term: u64, leader: Option<u64>) -> NodeStatus {
        let mut status = status(RoleName::Follower, term, false);
        status.leader = leader.map(NodeId);
        for id in 1..=3 {
            let context = node::MemberContext {
                addresses: node::Addresses {
                    client: format!("127.0.0.1:{id}"),
                    ..node::Addresses::default()
                },
                ..node::MemberContext::default()
            };
            let member = Member::new(context.encode());
            status.membership.members.insert(NodeId(id), member);
            status.membership.voters.insert(NodeId(id));
        }
        status
    }

    /// A driver on one thread asks once: an answer from the midst of an election would be its last.
    #[tokio::test]
    async fn an_answer_waits_for_the_end_of_an_election() {
        let topology = Topology::new("127.0.0.1:1".to_owned());
        let mut context = Context::from_waker(Waker::noop());
        topology.update(&follower(1, Some(2)));
        assert_eq!(
            pin!(topology.await_leader()).poll(&mut context),
            Poll::Ready(())
        );
        topology.update(&follower(1, None));
        let mut waiting = pin!(topology.await_leader());
        assert_eq!(waiting.as_mut().poll(&mut context), Poll::Pending);
        topology.update(&follower(2, Some(3)));
        assert_eq!(waiting.as_mut().poll(&mut context), Poll::Ready(()));
        // An outage is no election: nobody waits for its end.
        topology.update(&follower(2, None));
        *topology.leaderless_since.lock() -= ELECTION_PATIENCE;
        topology.await_leader().await;
        assert_eq!(topology.view().primary, None);
    }

    /// Drivers keep the greatest pair they saw, in either order, and refuse a primary that is
    /// behind.
    #[test]
    fn a_restored_cluster_is_newer_to_drivers_whatever_they_compare_first() {
        let topology = Topology::new("h:1".to_owned());
        let mut old = status(RoleName::Leader, 90, true);
        old.membership.next_node_id = 40;
        topology.update(&old);
        let before = topology.view();
        topology.update(&status(RoleName::Leader, 1_790_000_000_000_001, true));
        let after = topology.view();
        assert!(after.election_id().bytes() > before.election_id().bytes());
        assert!(after.set_version > before.set_version);
    }

    #[test]
    fn a_member_that_has_just_started_is_neither_primary_nor_secondary() {
        let topology = Topology::new("h:1".to_owned());
        let mut starting = follower(3, None);
        starting.caught_up = false;
        topology.update(&starting);
        assert_eq!(topology.view().kind, Kind::Recovering);
        starting.caught_up = true;
        topology.update(&starting);
        assert_eq!(topology.view().kind, Kind::Secondary);
    }
}
