//! A single-threaded test cluster: a network and disks that queue messages and writes, and a
//! checker that runs after every step. Scripts and schedules decide the order of events.
#![allow(dead_code, reason = "each test program uses its own part")]

pub mod checker;
pub mod host;
pub mod render;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::recoverability::{Disk, Disks};
use checker::Checker;
use consensus::{
    Config, Effects, Envelope, Input, LogIndex, LogPosition, Member, Membership, Message, NodeId,
    Replica, RoleName, SnapshotMeta, Term, bootstrap,
};
use host::Host;

/// A snapshot in transit.
#[derive(Clone, Debug)]
pub struct Shipment {
    pub to: NodeId,
    pub meta: SnapshotMeta,
}

pub struct Cluster {
    pub hosts: BTreeMap<NodeId, Host>,
    pub network: Vec<Envelope>,
    pub shipments: Vec<Shipment>,
    /// The cut links, as (sender, receiver) pairs. Messages on them are lost.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    pub checker: Checker,
    pub events: Vec<String>,
    /// Whether to record events, for golden scripts.
    pub tells: bool,
    pub seed: u64,
    pub tune: fn(&mut Config),
    /// The hosts that run as witnesses, including those that are yet to join.
    pub witnesses: BTreeSet<NodeId>,
}

/// A membership of `count` voters, numbered from 1.
pub fn voters(count: u64) -> Membership {
    let ids: Vec<NodeId> = (1..=count).map(NodeId).collect();
    Membership {
        members: ids
            .iter()
            .map(|id| (*id, Member::new(Arc::from(&b"host"[..]))))
            .collect(),
        voters: ids.iter().copied().collect(),
        outgoing: None,
        next_node_id: count + 1,
    }
}

/// A membership of `count` voters, of which the last `witnesses` are witnesses.
pub fn voters_with_witnesses(count: u64, witnesses: u64) -> Membership {
    let mut membership = voters(count);
    for (id, member) in &mut membership.members {
        member.witness = id.0 > count - witnesses;
    }
    membership
}

impl Cluster {
    pub fn new(seed: u64, count: u64) -> Cluster {
        let membership = if count == 1 {
            bootstrap(NodeId(1), Arc::from(&b"host"[..]))
        } else {
            voters(count)
        };
        Cluster::of(seed, &membership)
    }

    /// A cluster with an empty host for each member.
    pub fn of(seed: u64, membership: &Membership) -> Cluster {
        let mut cluster = Cluster::empty(seed, membership.clone());
        for id in membership.members.keys() {
            cluster.add_host(Host::new(*id, membership.clone()));
        }
        cluster
    }

    /// A cluster without hosts whose first membership is `membership`.
    pub fn empty(seed: u64, membership: Membership) -> Cluster {
        let ids = membership.members.keys().copied();
        Cluster {
            witnesses: ids.filter(|id| membership.is_witness(*id)).collect(),
            hosts: BTreeMap::new(),
            network: Vec::new(),
            shipments: Vec::new(),
            cut: BTreeSet::new(),
            checker: Checker::new(membership),
            events: Vec::new(),
            tells: true,
            seed,
            tune: |_| {},
        }
    }

    pub fn add_host(&mut self, host: Host) {
        let id = host.id;
        self.hosts.insert(id, host);
        self.start(id);
    }

    pub fn start(&mut self, id: NodeId) {
        let host = self.hosts.get_mut(&id).expect("a known host");
        host.starts += 1;
        let mixed = self.seed ^ (id.0 << 32) ^ (host.starts << 48);
        let mut config = Config::new(id, mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        config.witness = self.witnesses.contains(&id);
        (self.tune)(&mut config);
        let (replica, effects) = Replica::new(config, host.recover());
        replica.check_invariants();
        host.replica = Some(replica);
        self.perform(id, effects);
    }

    /// Crashes a replica. The first `kept` pending writes survive.
    pub fn crash(&mut self, id: NodeId, kept: usize) {
        self.hosts.get_mut(&id).expect("a known host").crash(kept);
    }

    /// Cuts all links except those for whose ends, in either order, `keeps` holds.
    pub fn keep_links(&mut self, keeps: impl Fn(NodeId, NodeId) -> bool) {
        let ids = || self.hosts.keys().copied();
        let links = ids().flat_map(|a| ids().map(move |b| (a, b)));
        self.cut = links
            .filter(|&(a, b)| !keeps(a, b) && !keeps(b, a))
            .collect();
    }

    pub fn is_up(&self, id: NodeId) -> bool {
        self.hosts
            .get(&id)
            .is_some_and(|host| host.replica.is_some())
    }

    pub fn replica(&self, id: u64) -> &Replica {
        self.hosts[&NodeId(id)]
            .replica
            .as_ref()
            .expect("the replica is up")
    }

    pub fn running(&self) -> impl Iterator<Item = &Replica> {
        self.hosts.values().filter_map(|host| host.replica.as_ref())
    }

    /// The leader of the highest term.
    pub fn leader(&self) -> Option<NodeId> {
        self.running()
            .filter(|replica| replica.role() == RoleName::Leader)
            .max_by_key(|replica| replica.term())
            .map(Replica::id)
    }

    pub fn step(&mut self, id: NodeId, input: Input) {
        self.step_all(id, vec![input]);
    }

    pub fn step_all(&mut self, id: NodeId, inputs: Vec<Input>) {
        let Some(replica) = self
            .hosts
            .get_mut(&id)
            .and_then(|host| host.replica.as_mut())
        else {
            return;
        };
        for input in &inputs {
            if let Input::Read(tickets) = input {
                self.checker.read_asked(tickets);
            }
        }
        let before = self.tells.then(|| render::status(replica));
        let effects = replica.step_all(inputs);
        replica.check_invariants();
        let after = self.tells.then(|| render::status(replica));
        if let Some(after) = after.filter(|after| before.as_ref() != Some(after)) {
            self.events.push(format!("{id} {after}"));
        }
        self.perform(id, effects);
        let running: Vec<&Replica> = self
            .hosts
            .values()
            .filter_map(|host| host.replica.as_ref())
            .collect();
        let replica = self.hosts[&id].replica.as_ref().expect("it stepped");
        self.checker.watch(replica);
        self.checker.note_commit(replica, &running);
    }

    /// `membership` is the committed one.
    pub fn disks<'a>(&'a self, membership: &'a Membership) -> Disks<'a, impl Fn(LogIndex) -> Term> {
        let disks = self.hosts.iter().map(|(id, host)| {
            (
                *id,
                Disk::new(host.applied_durable, host.log_start, &host.entries),
            )
        });
        Disks {
            disks: disks.collect(),
            commit: self.checker.committed_through(),
            term_of: |index| self.checker.term_of(index),
            membership,
        }
    }

    pub fn committed_membership(&self) -> Membership {
        self.checker
            .membership_as_of(self.checker.committed_through())
    }

    pub fn check_recoverability(&self) {
        if !self.witnesses.is_empty() {
            self.disks(&self.committed_membership()).check();
        }
    }

    fn perform(&mut self, id: NodeId, effects: Effects) {
        if self.tells {
            render::effects(&mut self.events, id, &effects);
        }
        self.checker.effects(&effects);
        for to in &effects.send_snapshot {
            let mut ends = [&id, to].into_iter();
            assert!(
                !ends.any(|id| self.witnesses.contains(id)),
                "a witness has no state"
            );
        }
        let host = self.hosts.get_mut(&id).expect("a known host");
        self.network.extend(host.take(effects));
        for to in std::mem::take(&mut host.snapshots_asked) {
            let applied = host.applied;
            let replica = host.replica.as_ref().expect("it stepped");
            let term = replica
                .term_at(applied)
                .expect("what is applied is in the log");
            let meta = SnapshotMeta {
                content: consensus::SnapshotContent::Entries { keys_estimated: 0 },
                leader: id,
                leader_term: replica.term(),
                position: LogPosition {
                    index: applied,
                    term,
                },
                membership: self.checker.membership_as_of(applied),
            };
            self.shipments.push(Shipment { to, meta });
        }
    }

    /// Delivers the message at index `place` of `network`, or drops it if the link is cut.
    pub fn deliver(&mut self, place: usize) {
        let envelope = self.network.remove(place);
        if self.cut.contains(&(envelope.from, envelope.to)) || !self.is_up(envelope.to) {
            return;
        }
        let told = self.tells
            && !matches!(
                envelope.message,
                Message::Heartbeat { .. } | Message::HeartbeatReply { .. }
            );
        if told {
            self.events.push(render::envelope(&envelope));
        }
        self.step(envelope.to, Input::Receive(envelope));
    }

    pub fn sync(&mut self, id: NodeId) {
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        if let Some(position) = host.sync() {
            let released = host.release_held(position);
            self.network.extend(released);
            self.step(id, Input::Durable(position));
        }
    }

    pub fn report_applied(&mut self, id: NodeId) {
        let host = &self.hosts[&id];
        if let Some(replica) = &host.replica
            && replica.applied() < host.applied
        {
            let applied = host.applied;
            self.step(id, Input::Applied(applied));
        }
    }

    pub fn answer_fetch(&mut self, id: NodeId) {
        let host = self.hosts.get_mut(&id).expect("a known host");
        if let Some(fetch) = host.fetches.pop_front() {
            let entries = host.read_log(fetch.from, fetch.bytes_max);
            self.step(
                id,
                Input::EntriesFetched {
                    to: fetch.to,
                    entries,
                },
            );
        }
    }

    /// Ends the transfer of the snapshot at index `place` of `shipments`. The transfer fails if
    /// `delivered` is false or the receiver is unreachable.
    pub fn deliver_shipment(&mut self, place: usize, delivered: bool) {
        let Shipment { to, meta } = self.shipments.remove(place);
        let delivered = delivered && self.is_up(to) && !self.cut.contains(&(meta.leader, to));
        let position = meta.position;
        let from = meta.leader;
        if delivered {
            self.events
                .push(format!("{from} -> {to} snapshot up to {position}"));
            self.step(to, Input::SnapshotStaged(meta));
        }
        self.step(
            from,
            Input::SnapshotSent {
                to,
                position,
                delivered,
            },
        );
    }

    /// Compacts the replica's log up to `through`, if that index is applied. A witness stops at its
    /// floor.
    pub fn compact(&mut self, id: NodeId, mut through: LogIndex) {
        if self.witnesses.contains(&id) && self.is_up(id) {
            through = through.min(self.replica(id.0).witness_floor());
        }
        let position = LogPosition {
            index: through,
            term: self.checker.term_of(through),
        };
        let membership = self.checker.membership_as_of(through);
        let host = self.hosts.get_mut(&id).expect("a known host");
        if host.replica.is_some() && host.compact(position, membership) {
            self.step(id, Input::LogCompacted(position));
        }
    }

    /// Reports to every other replica that its connection to `id` was reset.
    pub fn reset_connections_of(&mut self, id: NodeId) {
        let others: Vec<NodeId> = self
            .hosts
            .keys()
            .copied()
            .filter(|other| *other != id)
            .collect();
        for other in others {
            self.step(other, Input::PeerDisconnected(id));
        }
    }

    /// Delivers all messages and completes all I/O, in order, until the cluster is idle.
    pub fn settle(&mut self) {
        let ids: Vec<NodeId> = self.hosts.keys().copied().collect();
        for _ in 0..100_000 {
            let mut busy = false;
            while !self.network.is_empty() {
                self.deliver(0);
                busy = true;
            }
            for id in &ids {
                let host = &self.hosts[id];
                if host.replica.is_none() {
                    continue;
                }
                if !host.disk_stalled && !host.writes.is_empty() {
                    self.sync(*id);
                    busy = true;
                }
                self.report_applied(*id);
                if !self.hosts[id].fetches.is_empty() {
                    self.answer_fetch(*id);
                    busy = true;
                }
            }
            if !self.shipments.is_empty() {
                self.deliver_shipment(0, true);
                busy = true;
            }
            if !busy {
                return;
            }
        }
        panic!("the cluster does not come to rest");
    }
}
