//! The node's interface to the peer network: [`peer_transport::Transport`] in production, and a
//! simulated network in the simulator.

use std::collections::BTreeMap;

use consensus::{Envelope, NodeId, SnapshotMeta};
use peer_transport::{PeerAddress, PeerHealth, SnapshotSource, Transport};

use crate::config::GROUP;

/// Called with whether a snapshot was delivered.
pub type SnapshotDone = Box<dyn FnOnce(bool) + Send>;

/// Sends to the other members. Never blocks; messages that cannot be sent are dropped.
pub trait Peers: Send + Sync + 'static {
    /// Sends each envelope to its recipient.
    fn send(&self, envelopes: Vec<Envelope>);
    /// Sends this member's checksum report ahead of the next regular ping.
    fn ping(&self) {}
    /// Sends a health report; see [`Transport::send_report`].
    fn send_report(&self, _to: NodeId, _payload: Vec<u8>) {}
    /// Tests the link to a member; see [`Transport::send_probes`].
    fn send_probes(&self, _to: NodeId, _payloads: [Vec<u8>; 2]) {}
    /// Replaces the addresses of the other members.
    fn set_peers(&self, peers: BTreeMap<NodeId, PeerAddress>);
    /// Streams a snapshot; `done` is called once.
    fn send_snapshot(
        &self,
        to: NodeId,
        meta: SnapshotMeta,
        source: SnapshotSource,
        done: SnapshotDone,
    );
    /// State of the connections to the other members.
    fn health(&self) -> BTreeMap<NodeId, PeerHealth>;
    /// Closes all connections after the node has exited.
    fn stop(&self);
}

impl Peers for Transport {
    fn send(&self, envelopes: Vec<Envelope>) {
        Transport::send(self, GROUP, envelopes);
    }

    fn ping(&self) {
        Transport::ping(self);
    }

    fn send_report(&self, to: NodeId, payload: Vec<u8>) {
        Transport::send_report(self, to, payload);
    }

    fn send_probes(&self, to: NodeId, payloads: [Vec<u8>; 2]) {
        Transport::send_probes(self, to, payloads);
    }

    fn set_peers(&self, peers: BTreeMap<NodeId, PeerAddress>) {
        Transport::set_peers(self, peers);
    }

    fn send_snapshot(
        &self,
        to: NodeId,
        meta: SnapshotMeta,
        source: SnapshotSource,
        done: SnapshotDone,
    ) {
        Transport::send_snapshot(self, GROUP, to, meta, source, done);
    }

    fn health(&self) -> BTreeMap<NodeId, PeerHealth> {
        Transport::health(self)
    }

    fn stop(&self) {
        Transport::stop(self);
    }
}
