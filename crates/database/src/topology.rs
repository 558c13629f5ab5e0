//! This member's view of the replica set as drivers see it, versioned by a counter.
//!
//! Every visible change increments the counter and wakes all waiting `hello`s. The
//! `topologyVersion` in an error reply is never ahead of the one that `hello` returns, since both
//! come from the same view.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use node::{Node, NodeStatus, RoleName, Tags};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Runtime;

/// The epoch of set versions: the start of 2020, in Unix seconds. Seconds since then fit an `i32`
/// until 2088.
const SET_VERSIONS_SINCE_S: u64 = 1_577_836_800;

/// This member's role as reported to drivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Accepts writes.
    Primary,
    /// A voter or a permanent non-voting member that serves reads.
    Secondary,
    /// A voter or permanent non-voting member that has not caught up since it started. It is
    /// neither primary nor secondary.
    Recovering,
    /// A secondary that an operator has taken out of service. Drivers see it as recovering.
    Maintenance,
    /// A voter that stores no data. Drivers see it as an arbiter.
    Witness,
    /// A new member that is catching up before its promotion to voter. It is not listed to drivers.
    Learner,
    /// Not a member yet.
    Outside,
    /// Waits for `replSetInitiate`, or for an invitation to a replica set.
    Uninitiated,
    /// No longer a member.
    Removed,
}

/// How a member is presented to drivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    /// Listed in the `hosts` of the `hello` reply.
    Host,
    /// Listed in `passives`: the member serves reads and is not meant to become the primary.
    Passive,
    /// Listed in `arbiters`: the member is a witness.
    Arbiter,
    /// In none of these lists: drivers use the member only over a direct connection.
    Hidden,
}

/// An immutable snapshot of the topology.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// `topologyVersion.counter`
    pub counter: i64,
    /// This member's role.
    pub kind: Kind,
    /// This member's id.
    pub member: u64,
    /// This member's Raft term.
    pub term: u64,
    /// The version of the replica set configuration, which drivers compare.
    pub set_version: i32,
    /// The client addresses of the primary and of the voters that can be elected.
    pub hosts: Vec<String>,
    /// The client addresses of priority-0 voters and non-voting members, unless they are hidden.
    pub passives: Vec<String>,
    /// The client addresses of the voting witnesses, unless they are hidden.
    pub arbiters: Vec<String>,
    /// Where this member is listed; also `Hidden` while it is unhealthy and another secondary can
    /// take its reads.
    pub listing: Listing,
    /// This member's tags.
    pub tags: Tags,
    /// This member's client address.
    pub me: String,
    /// The leader's client address.
    pub primary: Option<String>,
    /// Whether the process is shutting down, so that clients should use another member.
    pub stopping: bool,
}

/// Publishes the current view to its subscribers.
pub struct Topology {
    runtime: Runtime,
    advertise: String,
    requires_initiation: bool,
    view: watch::Sender<Arc<View>>,
    changes: AtomicU64,
    /// The time since which this member has known no leader.
    leaderless_since: Mutex<Instant>,
    /// The number of outstanding requests for maintenance mode. Lock order: before `view`.
    maintenance: Mutex<u32>,
}

/// Why maintenance mode cannot be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MaintenanceRefusal {
    /// This member is the primary, a learner, or not in the replica set.
    NotSecondary(Kind),
    /// This member is not in maintenance mode.
    NotEntered,
}

/// How long a reply may wait for an election to finish. An election takes a few election timeouts
/// at most; anything longer is an outage, which clients should be informed of.
pub const ELECTION_PATIENCE: Duration = Duration::from_millis(500);

/// How long a rejected proposal waits for the topology to reflect the cause.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(500);

impl Topology {
    /// Creates a topology in which this node is not a member until its status is known.
    pub fn new(advertise: String, requires_initiation: bool, runtime: Runtime) -> Self {
        let outside = View {
            counter: 0,
            kind: Kind::Outside,
            member: 0,
            term: 0,
            set_version: 1,
            hosts: Vec::new(),
            passives: Vec::new(),
            arbiters: Vec::new(),
            listing: Listing::Hidden,
            tags: Tags::default(),
            me: advertise.clone(),
            primary: None,
            stopping: false,
        };
        Topology {
            advertise,
            requires_initiation,
            view: watch::Sender::new(Arc::new(outside)),
            changes: AtomicU64::new(0),
            leaderless_since: Mutex::new(runtime.now()),
            maintenance: Mutex::new(0),
            runtime,
        }
    }

    /// Whether the member serves no data because it has no replica set configuration yet.
    pub fn is_uninitiated(&self) -> bool {
        self.requires_initiation && self.view().kind == Kind::Uninitiated
    }

    /// The latest view.
    pub fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// Subscribes to new views.
    pub fn subscribe(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// The number of visible changes so far.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Applies the node's status, and publishes a new view if the change is visible to drivers.
    pub fn update(&self, status: &NodeStatus) {
        let requests = self.maintenance.lock();
        let view = self.view_of(status);
        self.replace(|old| View {
            counter: old.counter,
            stopping: old.stopping,
            kind: view.kind.in_maintenance(*requests > 0),
            ..view
        });
    }

    /// Adds or ends one request for maintenance mode. While any request is outstanding, the member
    /// serves no reads and declines leadership, but it still replicates and votes.
    pub fn request_maintenance(&self, node: &Node, enters: bool) -> Result<(), MaintenanceRefusal> {
        let mut requests = self.maintenance.lock();
        let kind = self.view().kind;
        let is_secondary = matches!(kind, Kind::Secondary | Kind::Recovering | Kind::Maintenance);
        // A member that had to lead despite its maintenance mode can still leave that mode.
        if !is_secondary && (enters || *requests == 0) {
            return Err(MaintenanceRefusal::NotSecondary(kind));
        }
        *requests = if enters {
            requests.saturating_add(1)
        } else {
            requests
                .checked_sub(1)
                .ok_or(MaintenanceRefusal::NotEntered)?
        };
        node.abstain(*requests > 0);
        self.replace(|old| View {
            kind: old.kind.in_maintenance(*requests > 0),
            ..old.clone()
        });
        Ok(())
    }

    /// Announces the shutdown to clients.
    pub fn announce_stop(&self) {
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
                *self.leaderless_since.lock() = self.runtime.now();
            }
            view.counter += 1;
            *current = Arc::new(view);
            self.changes.fetch_add(1, Ordering::Relaxed);
            true
        });
    }

    fn view_of(&self, status: &NodeStatus) -> View {
        // Use this member's advertised address, because the membership learns of a new or changed
        // address only later, through the log. A host in the replica set configuration takes
        // precedence.
        let own = status.member(status.id).unwrap_or_default();
        let configured = own.configured.and_then(|it| it.host);
        let me = configured.unwrap_or_else(|| self.advertise.clone());
        let address = |id| match status.member(id) {
            _ if id == status.id => Some(me.clone()),
            Some(context) if !context.addresses.client.is_empty() => Some(context.addresses.client),
            _ => None,
        };
        let is_established = |id| status.membership.is_voter(id) || status.is_non_voting(id);
        let is_member = status.membership.members.contains_key(&status.id);
        let kind = match status.role {
            _ if self.requires_initiation && status.is_unconfigured() => Kind::Uninitiated,
            RoleName::Leader if status.writable => Kind::Primary,
            _ if status.removed => Kind::Removed,
            _ if !is_member => Kind::Outside,
            _ if !is_established(status.id) => Kind::Learner,
            _ if own.witness => Kind::Witness,
            _ if !status.caught_up => Kind::Recovering,
            _ => Kind::Secondary,
        };
        // A leader that cannot write yet is not reported as the primary.
        let leader = status
            .leader
            .filter(|leader| *leader != status.id || kind == Kind::Primary);
        let listing = |id| {
            // Always list the leader in `hosts`, because drivers drop a primary that is missing
            // from its own list. A member can lead although it has priority 0, or while its removal
            // is not yet committed.
            if Some(id) == leader {
                Listing::Host
            } else if !is_established(id) || status.member(id).is_some_and(|it| it.hidden) {
                Listing::Hidden
            } else if status.is_witness(id) {
                Listing::Arbiter
            } else if status.membership.is_voter(id) && status.membership.priority(id) > 0 {
                Listing::Host
            } else {
                Listing::Passive
            }
        };
        let members: BTreeSet<_> = status.membership.members.keys().chain(&leader).collect();
        let listed = |wanted| {
            let ids = members.iter().filter(|id| listing(***id) == wanted);
            ids.filter_map(|id| address(**id)).collect()
        };
        // Drivers select no member that calls itself hidden. It stays in the lists, so that they
        // keep monitoring it, and it still serves open cursors and direct connections.
        let own_listing =
            if kind != Kind::Primary && !own.witness && has_read_substitute(status, &own.tags) {
                Listing::Hidden
            } else {
                listing(status.id)
            };
        View {
            counter: 0,
            kind,
            member: status.id.0,
            term: status.term.0,
            set_version: set_version(status),
            hosts: listed(Listing::Host),
            passives: listed(Listing::Passive),
            arbiters: listed(Listing::Arbiter),
            listing: own_listing,
            tags: own.tags,
            me: me.clone(),
            primary: leader.and_then(address),
            stopping: false,
        }
    }

    /// Waits until a leader is known, or the election has taken too long. Single-threaded drivers
    /// scan the members once, and fail if none of them is the primary.
    pub async fn await_leader(&self) {
        let waited = self.runtime.since(*self.leaderless_since.lock());
        let mut views = self.subscribe();
        let elected =
            views.wait_for(|view| view.primary.is_some() || view.stopping || !view.is_member());
        // A timeout is not an error.
        let left = ELECTION_PATIENCE.saturating_sub(waited);
        let _ = self.runtime.timeout(left, elected).await;
    }

    /// After a rejected request, waits briefly until the topology no longer shows this member as
    /// the primary of that term. `asked_in` is the view from before the request. If the member was
    /// not the primary then, there is nothing to wait for, even if it has been elected since.
    pub async fn settle(&self, asked_in: &View) {
        if !asked_in.is_primary() {
            return;
        }
        let mut views = self.subscribe();
        let changed = views.wait_for(|view| !view.is_primary() || view.term != asked_in.term);
        // On a timeout this member is still the primary, so the rejection was transient.
        let _ = self.runtime.timeout(SETTLE_TIMEOUT, changed).await;
    }
}

/// Whether this member is unhealthy, and every read preference that matches it also matches a
/// healthy secondary. Otherwise it must stay visible, because a slow reply is better than none.
fn has_read_substitute(status: &NodeStatus, tags: &Tags) -> bool {
    let is_secondary = |id| {
        Some(id) != status.leader && (status.membership.is_voter(id) || status.is_non_voting(id))
    };
    let secondaries = status.healthy_peers.iter().filter(|id| is_secondary(**id));
    secondaries
        .filter_map(|id| status.member(*id))
        .any(|other| {
            !other.hidden
                && !other.witness
                && tags
                    .iter()
                    .all(|(name, value)| other.tags.get(name) == Some(value))
        })
}

/// A version that grows with the next node id, and so with every member that joins. Drivers from
/// before 2022 compare the set version before the election id, and reject a primary whose version
/// has decreased. Node ids restart in a restored cluster, so the time of the restore in seconds,
/// which its terms encode, is added (`node::terms_begin_at_s`).
pub fn membership_version(status: &NodeStatus) -> i64 {
    let began = node::terms_begin_at_s(status.term).saturating_sub(SET_VERSIONS_SINCE_S);
    i64::try_from(began.saturating_add(status.membership.next_node_id)).unwrap_or(i64::MAX)
}

/// The version of the replica set configuration: the version last set by `replSetInitiate` or
/// `replSetReconfig`, plus the number of members that have joined since.
pub fn set_version(status: &NodeStatus) -> i32 {
    let configured = status.members().find_map(|(_, member)| member.configured);
    let offset = configured.map_or(0, |it| it.version_offset);
    let version = membership_version(status).saturating_add(offset).max(1);
    i32::try_from(version).unwrap_or(i32::MAX)
}

impl Kind {
    fn in_maintenance(self, is_on: bool) -> Kind {
        match self {
            Kind::Secondary if is_on => Kind::Maintenance,
            Kind::Maintenance if !is_on => Kind::Secondary,
            other => other,
        }
    }
}

impl View {
    /// Whether this node belongs to a replica set, as far as it knows.
    pub fn is_member(&self) -> bool {
        !matches!(self.kind, Kind::Outside | Kind::Uninitiated | Kind::Removed)
    }

    /// Whether this member may serve reads without contacting the leader.
    pub fn is_readable(&self) -> bool {
        matches!(self.kind, Kind::Primary | Kind::Secondary)
    }

    /// Whether this member accepts writes.
    pub fn is_primary(&self) -> bool {
        self.kind == Kind::Primary
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use node::{Member, NodeId};

    use super::*;
    use crate::testing::{runtime, status};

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

    /// The lists are those of MongoDB 8.0 for the same votes, priorities and hidden flags.
    #[tokio::test]
    async fn members_that_cannot_be_elected_are_passive_or_hidden() {
        let mut status = follower(1, Some(2));
        let third = status.membership.members.get_mut(&NodeId(3));
        third.expect("a member").priority = 0;
        for (id, non_voting, hidden) in [(4, true, false), (5, true, true), (6, false, false)] {
            let mut context = node::MemberContext {
                non_voting,
                hidden,
                ..node::MemberContext::default()
            };
            context.addresses.client = format!("127.0.0.1:{id}");
            let member = Member::new(context.encode());
            status.membership.members.insert(NodeId(id), member);
        }
        let view = |id: u64, status: &NodeStatus| {
            let topology = Topology::new(format!("127.0.0.1:{id}"), false, runtime());
            let id = NodeId(id);
            topology.update(&NodeStatus {
                id,
                ..status.clone()
            });
            topology.view()
        };
        for (id, kind, listing) in [
            (1, Kind::Secondary, Listing::Host),
            (3, Kind::Secondary, Listing::Passive),
            (4, Kind::Secondary, Listing::Passive),
            (5, Kind::Secondary, Listing::Hidden),
            (6, Kind::Learner, Listing::Hidden),
        ] {
            let view = view(id, &status);
            assert_eq!((view.kind, view.listing), (kind, listing), "member {id}");
            assert_eq!(view.hosts, ["127.0.0.1:1", "127.0.0.1:2"]);
            assert_eq!(view.passives, ["127.0.0.1:3", "127.0.0.1:4"]);
        }
        status.leader = Some(NodeId(3));
        assert_eq!(view(1, &status).passives, ["127.0.0.1:4"]);
        status.caught_up = false;
        assert_eq!(view(4, &status).kind, Kind::Recovering);
    }

    #[tokio::test]
    async fn a_witness_is_an_arbiter_and_takes_over_no_reads() {
        let mut status = follower(1, Some(2));
        let mut context = status.member(NodeId(3)).expect("a member");
        context.witness = true;
        let witness = Member {
            witness: true,
            ..Member::new(context.encode())
        };
        status.membership.members.insert(NodeId(3), witness);
        status.healthy_peers = vec![NodeId(2), NodeId(3)];
        assert!(!has_read_substitute(&status, &Tags::default()));
        status.id = NodeId(3);
        let topology = Topology::new("127.0.0.1:3".to_owned(), false, runtime());
        topology.update(&status);
        let view = topology.view();
        assert_eq!((view.kind, view.listing), (Kind::Witness, Listing::Arbiter));
        assert_eq!((view.hosts.len(), view.passives.len()), (2, 0));
        assert_eq!(view.arbiters, ["127.0.0.1:3"]);
        assert!(!view.is_readable());
    }

    #[tokio::test]
    async fn an_unhealthy_member_is_hidden_but_readable_unless_it_is_the_primary() {
        let topology = Topology::new("127.0.0.1:1".to_owned(), false, runtime());
        let mut status = follower(1, Some(2));
        status.unhealthy = Some(node::HealthCause::Wal);
        status.healthy_peers = vec![NodeId(2), NodeId(3)];
        topology.update(&status);
        let view = topology.view();
        assert_eq!((view.listing, view.hosts.len()), (Listing::Hidden, 3));
        assert!(view.is_readable());
        (status.role, status.writable) = (RoleName::Leader, true);
        status.leader = Some(status.id);
        topology.update(&status);
        assert_eq!(topology.view().listing, Listing::Host);
    }

    #[test]
    fn a_read_substitute_is_a_visible_secondary_with_all_of_the_tags() {
        let tags = |text: &str| {
            let mut tags = Tags::default();
            for tag in text.split_whitespace() {
                tags.add(tag).expect("a new tag");
            }
            tags
        };
        // Member 2 leads, and member 4 is still joining.
        for (id, text, hidden, expected) in [
            (3, "region=eu use=reports", false, true),
            (3, "region=eu use=reports rack=1", false, true),
            (3, "region=eu", false, false),
            (3, "region=us use=reports", false, false),
            (3, "region=eu use=reports", true, false),
            (2, "region=eu use=reports", false, false),
            (4, "region=eu use=reports", false, false),
        ] {
            let mut status = follower(1, Some(2));
            let context = node::MemberContext {
                hidden,
                tags: tags(text),
                ..node::MemberContext::default()
            };
            let member = Member::new(context.encode());
            status.membership.members.insert(NodeId(id), member);
            let own = tags("region=eu use=reports");
            assert!(!has_read_substitute(&status, &own));
            status.healthy_peers = vec![NodeId(id)];
            assert_eq!(has_read_substitute(&status, &own), expected, "{id}: {text}");
        }
    }

    /// A single-threaded driver asks only once, so a reply during an election would make it fail.
    #[tokio::test]
    async fn await_leader_waits_for_an_election_but_not_for_an_outage() {
        let topology = Topology::new("127.0.0.1:1".to_owned(), false, runtime());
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
        // During an outage, replies do not wait.
        topology.update(&follower(2, None));
        *topology.leaderless_since.lock() -= ELECTION_PATIENCE;
        topology.await_leader().await;
        assert_eq!(topology.view().primary, None);
    }

    /// Drivers remember the greatest (term, set version) pair, and reject a primary with a smaller
    /// pair. Some compare the term first, and others the version.
    #[tokio::test]
    async fn a_restored_cluster_has_a_greater_term_and_set_version() {
        let topology = Topology::new("h:1".to_owned(), false, runtime());
        let mut old = status(RoleName::Leader, 90, true);
        old.membership.next_node_id = 40;
        topology.update(&old);
        let before = topology.view();
        topology.update(&status(RoleName::Leader, 1_790_000_000_000_001, true));
        let after = topology.view();
        assert!(after.term > before.term);
        assert!(after.set_version > before.set_version);
    }

    #[tokio::test]
    async fn a_member_that_has_just_started_is_neither_primary_nor_secondary() {
        let topology = Topology::new("h:1".to_owned(), false, runtime());
        let mut starting = follower(3, None);
        starting.caught_up = false;
        topology.update(&starting);
        assert_eq!(topology.view().kind, Kind::Recovering);
        starting.caught_up = true;
        topology.update(&starting);
        assert_eq!(topology.view().kind, Kind::Secondary);
    }
}
