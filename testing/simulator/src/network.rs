//! The network between machines, at the level of messages: what each link loses, delays, repeats and holds back, and the
//! streams of snapshots.
//!
//! Harsher than the connections of production, which keep order and lose only when they break: consensus promises to
//! bear anything but altered messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use consensus::{Envelope, NodeId, SnapshotMeta};
use node::{Peers, SnapshotDone};
use parking_lot::Mutex;
use peer_transport::{PeerAddress, PeerHealth, SnapshotChunks, SnapshotSink, SnapshotSource};

use crate::Random;
use crate::clock::Micros;
use crate::slowness::{ImpairedLink, Impairment, Traffic};

/// How messages fare in general.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkConditions {
    /// Shortest way.
    pub delay_min: Micros,
    /// Longest way, save for stragglers.
    pub delay_max: Micros,
    /// Lost, of 1,000 messages.
    pub lost_permille: u64,
    /// Delivered twice, of 1,000.
    pub repeated_permille: u64,
    /// Overtaken by later ones, of 1,000.
    pub reordered_permille: u64,
    /// Much later than the others, of 1,000.
    pub straggling_permille: u64,
}

impl NetworkConditions {
    /// One data centre on a good day.
    pub const FAIR: NetworkConditions = NetworkConditions {
        delay_min: 50,
        delay_max: 500,
        lost_permille: 0,
        repeated_permille: 0,
        reordered_permille: 0,
        straggling_permille: 0,
    };
}

/// The time that a message travels varies by one part in this many around a link's distance.
const JITTER_PARTS: Micros = 20;

/// The way from one machine to another.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// The mean time that a message travels, in addition to the delay of the conditions.
    distance: Micros,
    /// Nothing passes.
    cut: bool,
    /// Nothing arrives before this time.
    clogged_until: Micros,
    /// When the latest message arrives that keeps the order.
    last_arrival: Micros,
    /// Messages under way of an earlier connection are lost.
    connection: u64,
    impaired: Option<ImpairedLink>,
}

/// All links.
#[derive(Debug)]
pub struct Network {
    random: Random,
    /// For [`Network::send_independently`].
    independent_random: Random,
    conditions: NetworkConditions,
    links: BTreeMap<(usize, usize), Link>,
}

/// When copies of a message arrive, and by which connection.
pub struct Delivery {
    /// None, one or two arrivals.
    pub arrivals: Vec<Micros>,
    /// To be compared with [`Network::connection`] on arrival.
    pub connection: u64,
}

impl Network {
    /// A network that loses nothing.
    pub fn new(random: Random) -> Network {
        Network {
            independent_random: Random::new(random.state()).split("independent"),
            random,
            conditions: NetworkConditions::FAIR,
            links: BTreeMap::new(),
        }
    }

    /// How messages fare from now on.
    pub fn set_conditions(&mut self, conditions: NetworkConditions) {
        self.conditions = conditions;
    }

    /// Places two machines this far apart. Messages, pings and connection resets travel the
    /// distance; snapshots, joins and clients do not.
    pub fn set_round_trip(&mut self, a: usize, b: usize, round_trip: Micros) {
        for way in [(a, b), (b, a)] {
            self.links.entry(way).or_default().distance = round_trip / 2;
        }
    }

    /// Lets nothing pass from one machine to the other, or all again.
    pub fn cut(&mut self, from: usize, to: usize, cut: bool) {
        self.links.entry((from, to)).or_default().cut = cut;
    }

    /// Impairs the link from one machine to the other, or repairs it. Snapshots are not affected.
    pub fn impair(&mut self, from: usize, to: usize, impairment: Option<Impairment>) {
        self.links.entry((from, to)).or_default().impaired = impairment.map(ImpairedLink::new);
    }

    /// Holds everything back until then.
    pub fn clog(&mut self, from: usize, to: usize, until: Micros) {
        self.links.entry((from, to)).or_default().clogged_until = until;
    }

    /// The connections between the two break: what is under way is lost.
    pub fn reset(&mut self, a: usize, b: usize) {
        for way in [(a, b), (b, a)] {
            self.links.entry(way).or_default().connection += 1;
        }
    }

    /// All links are whole, none is clogged.
    pub fn mend(&mut self) {
        for link in self.links.values_mut() {
            link.cut = false;
            link.clogged_until = 0;
        }
    }

    /// Whether anything can pass.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.links.get(&(from, to)).is_some_and(|link| link.cut)
    }

    /// The number of the present connection.
    pub fn connection(&self, from: usize, to: usize) -> u64 {
        self.links
            .get(&(from, to))
            .map_or(0, |link| link.connection)
    }

    /// A time that a way takes.
    pub fn delay(&mut self) -> Micros {
        let conditions = self.conditions;
        self.random
            .within(conditions.delay_min..conditions.delay_max + 1)
    }

    /// A time that the way from one machine to another takes.
    pub fn delay_between(&mut self, from: usize, to: usize) -> Micros {
        let distance = self.links.get(&(from, to)).map_or(0, |link| link.distance);
        if distance == 0 {
            return self.delay();
        }
        let jitter = distance / JITTER_PARTS;
        self.delay() + self.random.within(distance - jitter..distance + jitter + 1)
    }

    /// When the last message in order arrives that was sent from one machine to the other.
    pub fn last_arrival(&self, from: usize, to: usize) -> Micros {
        let link = self.links.get(&(from, to));
        link.map_or(0, |link| link.last_arrival)
    }

    /// Like [`Network::send`], but affects other messages only on an impaired link.
    pub fn send_independently(
        &mut self,
        from: usize,
        to: usize,
        now: Micros,
        traffic: Traffic,
    ) -> Delivery {
        let last_arrival = self.last_arrival(from, to);
        std::mem::swap(&mut self.random, &mut self.independent_random);
        let delivery = self.send(from, to, now, traffic);
        std::mem::swap(&mut self.random, &mut self.independent_random);
        self.links.entry((from, to)).or_default().last_arrival = last_arrival;
        delivery
    }

    /// Decides what becomes of a message.
    pub fn send(&mut self, from: usize, to: usize, now: Micros, traffic: Traffic) -> Delivery {
        let conditions = self.conditions;
        let mut delay = self.delay_between(from, to);
        if self.random.chance(conditions.straggling_permille, 1_000) {
            delay += self.random.within(1_000..400_000);
        }
        let lost = self.random.chance(conditions.lost_permille, 1_000);
        let repeated = self.random.chance(conditions.repeated_permille, 1_000);
        let reordered = self.random.chance(conditions.reordered_permille, 1_000);
        let later = if repeated {
            self.random.within(1..50_000)
        } else {
            0
        };
        let link = self.links.entry((from, to)).or_default();
        if lost || link.cut {
            return Delivery {
                arrivals: Vec::new(),
                connection: link.connection,
            };
        }
        let mut arrival = (now + delay).max(link.clogged_until);
        if !reordered {
            arrival = arrival.max(link.last_arrival);
            link.last_arrival = arrival;
        }
        let arrival = match &mut link.impaired {
            Some(impaired) => impaired.carry(traffic, arrival, &mut self.random),
            None => Some(arrival),
        };
        let repetition = arrival.filter(|_| repeated).map(|first| first + later);
        let arrivals = arrival.into_iter().chain(repetition).collect();
        Delivery {
            arrivals,
            connection: link.connection,
        }
    }
}

/// The pings of the health checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthPing {
    /// On the control connection. Its echo has no use.
    Report,
    /// A probe on the control connection.
    ControlProbe,
    /// A probe on the connection for appends.
    AppendProbe,
}

/// What a node wants carried.
pub enum Outgoing {
    /// Messages to several members.
    Messages(Vec<Envelope>),
    /// An extra ping to every peer.
    Pings,
    /// The payload of a health report or link probe, for one member.
    Health(NodeId, HealthPing, Vec<u8>),
    /// A snapshot.
    Snapshot {
        /// The receiver.
        to: NodeId,
        /// What it is of.
        meta: Box<SnapshotMeta>,
        /// Its chunks.
        source: SnapshotSource,
        /// Told the end.
        done: SnapshotDone,
    },
}

/// A node's side of the network: keeps what it sends until the world takes it.
#[derive(Default)]
pub struct Outbox {
    outgoing: Mutex<Vec<Outgoing>>,
    addresses: Mutex<BTreeMap<NodeId, PeerAddress>>,
}

impl Outbox {
    /// Takes everything that was sent.
    pub fn take(&self) -> Vec<Outgoing> {
        std::mem::take(&mut *self.outgoing.lock())
    }

    /// The peers of this node, and the machines that it takes them to be on.
    pub fn machines(&self) -> Vec<(NodeId, usize)> {
        let addresses = self.addresses.lock();
        let located = |(id, address): (&NodeId, &PeerAddress)| Some((*id, machine_at(&address.0)?));
        addresses.iter().filter_map(located).collect()
    }

    /// The machine that this node takes a member to be on.
    pub fn machine_of(&self, member: NodeId) -> Option<usize> {
        let addresses = self.addresses.lock();
        machine_at(&addresses.get(&member)?.0)
    }
}

/// The peer address of a machine.
pub fn address_of(machine: usize) -> String {
    format!("machine:{machine}")
}

/// The machine of an address.
pub fn machine_at(address: &str) -> Option<usize> {
    address.strip_prefix("machine:")?.parse().ok()
}

/// Shared between a node and the world.
#[derive(Clone, Default)]
pub struct SimulatedPeers(pub Arc<Outbox>);

impl Peers for SimulatedPeers {
    fn send(&self, envelopes: Vec<Envelope>) {
        self.0.outgoing.lock().push(Outgoing::Messages(envelopes));
    }

    fn ping(&self) {
        self.0.outgoing.lock().push(Outgoing::Pings);
    }

    fn send_report(&self, to: NodeId, payload: Vec<u8>) {
        let report = Outgoing::Health(to, HealthPing::Report, payload);
        self.0.outgoing.lock().push(report);
    }

    fn send_probes(&self, to: NodeId, [control, append]: [Vec<u8>; 2]) {
        self.0.outgoing.lock().extend([
            Outgoing::Health(to, HealthPing::ControlProbe, control),
            Outgoing::Health(to, HealthPing::AppendProbe, append),
        ]);
    }

    fn set_peers(&self, peers: BTreeMap<NodeId, PeerAddress>) {
        *self.0.addresses.lock() = peers;
    }

    fn send_snapshot(
        &self,
        to: NodeId,
        meta: SnapshotMeta,
        source: SnapshotSource,
        done: SnapshotDone,
    ) {
        let meta = Box::new(meta);
        self.0.outgoing.lock().push(Outgoing::Snapshot {
            to,
            meta,
            source,
            done,
        });
    }

    fn health(&self) -> BTreeMap<NodeId, PeerHealth> {
        BTreeMap::new()
    }

    fn stop(&self) {}
}

/// A snapshot under way.
pub struct Stream {
    /// Sending machine and its process.
    pub from: (usize, u64),
    /// Receiving machine and its process.
    pub to: (usize, u64),
    /// Who is to receive it.
    pub member: NodeId,
    /// What it is of.
    pub meta: Box<SnapshotMeta>,
    /// By which connection it goes.
    pub connection: u64,
    /// Told the end.
    pub done: SnapshotDone,
    /// How far it has come.
    pub stage: StreamStage,
}

/// How far a stream has come.
pub enum StreamStage {
    /// Not begun.
    Offered(SnapshotSource),
    /// Chunk by chunk.
    Flowing(SnapshotChunks, Box<dyn SnapshotSink>),
    /// The receiver has it: the sender is told on the way back.
    Arrived,
    /// It broke; the sender notices.
    Broken,
}
