//! Peer RPC between the members of one cluster, over TCP.
//!
//! Messages arrive complete and checksummed, or not at all. Append requests to a peer keep their
//! order, and so do all other messages. The two classes are not ordered with each other, so that
//! heartbeats and votes never wait behind large appends. `send` never blocks. A broken connection
//! is reported at once through [`Handler::disconnected`]. A peer that belongs to another cluster or
//! fails authentication is refused with a readable reason.
//!
//! The *host* is the Raft node that uses this transport. It must tolerate message loss, because
//! messages are dropped when a queue is full or a connection breaks.
//!
//! The transport does not interpret terms or logs, and does not decide membership.
//!
//! # Authentication
//!
//! Members may use TLS and may share a key file; [`Security`] holds this member's settings.
//!
//! - **TLS.** Both ends present a certificate signed by a CA in the CA file. Its `O`, `OU` and `DC`
//!   must equal those of the verifier's own certificate, which excludes client certificates. The
//!   acceptor's certificate must also match the dialed host name. If TLS is allowed but not
//!   required, a dialer falls back to plaintext only when the peer closes the connection without
//!   answering the TLS handshake, never after a rejected certificate. If TLS is required, plaintext
//!   connections are neither accepted nor made.
//! - **Key file.** A member with a key file always offers a proof (an HMAC keyed by the secret),
//!   and always refuses a wrong proof. It *requires* a proof unless the membership shows that
//!   another member has no key file ([`Transport::demand_proof`]). So while key files are rolled
//!   out, members without one are still accepted. Each member's record in the replicated
//!   membership states whether it has a key file; only that member changes its record, over a peer
//!   connection. Enforcement starts once the last member has a key file. An outsider cannot disable
//!   enforcement, because an unauthenticated node cannot get a record. A member that knows no other
//!   members requires a proof. (A joining member that replays the log from its start passes through
//!   old memberships, and may briefly accept unauthenticated peers.)
//!
//! No cluster information is revealed, and no handler is called, before both checks pass. A key
//! file alone excludes outsiders, but only TLS protects against a man in the middle.
//!
//! A member dials two connections (*lanes*) to each peer, one for append requests and one for all
//! other messages. The dialer writes messages; the acceptor reads them and answers pings. Each
//! snapshot has its own connection. The format is documented in [`frame`] (header), [`codec`]
//! (bodies), `opening` (TLS and authentication) and `compression`.
#![forbid(unsafe_code)]

mod back_off;
pub mod codec;
mod compression;
mod compression_policy;
mod connection;
pub mod frame;
mod handshake;
mod health;
mod inbound;
mod key_file;
mod lane;
mod opening;
mod outbound;
mod request;
mod request_slots;
mod security;
mod snapshot_stream;
mod sources;
mod transport;
mod wire;

#[cfg(test)]
mod tests;

use std::fmt;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use consensus::{Envelope, GroupId, NodeId, SnapshotMeta};

pub use compression_policy::Compression;
pub use health::{PeerHealth, PeerState};
pub use key_file::{KeyFile, KeyFileError};
pub use request::{peer_request, request_join};
pub use security::{NothingTellsMembers, Security};
pub use sources::{PublicSource, Sources};
pub use transport::Transport;

/// A cluster's permanent id, chosen at random when it is initialized.
pub type ClusterId = [u8; 16];

/// The oldest peer protocol version that this build supports.
pub const PROTOCOL_VERSION_MIN: u32 = 2;
/// The newest peer protocol version that this build supports.
pub const PROTOCOL_VERSION_MAX: u32 = 2;

/// Where a peer listens: `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerAddress(pub String);

impl fmt::Display for PeerAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl From<&str> for PeerAddress {
    fn from(text: &str) -> Self {
        PeerAddress(text.to_owned())
    }
}

/// The limits of a [`Transport`]; the defaults suit members in one data center.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The limit on queued messages per outbound connection; further messages are dropped and
    /// counted.
    pub queue_messages_max: usize,
    /// The limit on queued bytes per outbound connection; further messages are dropped and counted.
    /// A single message above the limit is accepted if the queue is empty.
    pub queue_bytes_max: usize,
    /// The limit on concurrent inbound connections. At the limit, the oldest connection that is
    /// still in its handshake is evicted. If there is none, the new connection is closed.
    pub inbound_connections_max: usize,
    /// The timeout for connecting and for each half of the handshake.
    pub connect_timeout: Duration,
    /// How long sent data may stay unacknowledged before the connection is considered broken
    /// (`TCP_USER_TIMEOUT`).
    pub unacknowledged_timeout: Duration,
    /// The initial reconnection delay; doubles up to `back_off_max`.
    pub back_off_min: Duration,
    /// The maximum reconnection delay.
    pub back_off_max: Duration,
    /// The rate limit of a snapshot transfer, which keeps the transfer from starving client writes
    /// of disk, network and CPU.
    pub snapshot_bytes_per_second: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            queue_messages_max: 16_384,
            queue_bytes_max: 64 << 20,
            inbound_connections_max: 256,
            connect_timeout: Duration::from_secs(2),
            unacknowledged_timeout: Duration::from_secs(3),
            back_off_min: Duration::from_millis(50),
            back_off_max: Duration::from_secs(2),
            snapshot_bytes_per_second: 96 << 20,
        }
    }
}

/// The configuration of a [`Transport`].
pub struct Config {
    /// The cluster this node belongs to.
    pub cluster_id: ClusterId,
    /// This node's id in the cluster.
    pub node_id: NodeId,
    /// This node's peer address, sent in the handshake.
    pub advertise: PeerAddress,
    /// The bound socket to accept peers on; see [`bind`]. `None`: no peer can connect.
    pub listener: Option<TcpListener>,
    /// The highest feature level that this build can read. Sent to peers and compared by the host,
    /// for rolling upgrades.
    pub feature_level: u32,
    /// The TLS and key file settings.
    pub security: Security,
    /// When appends and large replies are compressed.
    pub compression: Compression,
    /// The source of reconnection jitter.
    pub entropy: Arc<dyn platform::Entropy + Send + Sync>,
    /// Queue limits and timeouts.
    pub limits: Limits,
}

/// The host's callbacks, called from the transport's threads. A call that blocks delays only that
/// connection, and TCP applies backpressure to the peer.
pub trait Handler: Send + Sync + 'static {
    /// Delivers messages from one peer, in the order in which they were sent on their connection.
    /// Small messages that arrive in one socket read are delivered in one call.
    fn received(&self, group: GroupId, envelopes: Vec<Envelope>);

    /// A peer connected and announced its address. A host that does not know the peer yet can pass
    /// the address to [`Transport::set_peers`] in order to reply.
    fn introduced(&self, peer: NodeId, address: PeerAddress);

    /// A large message from this peer is still arriving, so the peer is alive.
    fn heard(&self, peer: NodeId);

    /// Reports the round-trip time of a ping. Each peer is pinged when its connection is
    /// established, and then once a second.
    fn round_trip(&self, peer: NodeId, time: Duration);

    /// Returns a small payload for the next ping, which the peer receives in [`Handler::pinged`].
    fn ping_payload(&self) -> Vec<u8>;

    /// A peer's ping has arrived. The payload is empty if the peer runs an older version.
    fn pinged(&self, peer: NodeId, payload: &[u8]);

    /// The peer has echoed the payload of a ping, such as those of [`Transport::send_probes`].
    fn ping_returned(&self, peer: NodeId, payload: &[u8]);

    /// A connection from or to this peer broke, most likely because its process exited. Called once
    /// per connection, so one peer failure causes several calls.
    fn disconnected(&self, peer: NodeId);

    /// A peer sent a log entry that this build cannot decode and must not skip. The connection is
    /// closed.
    fn unreadable(&self, what: String);

    /// Handles a node's request to join the cluster. Runs on its own thread and may block.
    fn join(&self, request: JoinRequest) -> JoinReply;

    /// Handles a small request of `kind` (defined by the host); see [`peer_request`]. An `Err` is
    /// sent to the requester.
    fn request(&self, kind: u8, body: &[u8]) -> Result<Vec<u8>, String>;

    /// Starts receiving a snapshot. An `Err` is sent to the sender as the reason for refusal.
    fn snapshot_begin(
        &self,
        group: GroupId,
        from: NodeId,
        meta: SnapshotMeta,
    ) -> Result<Box<dyn SnapshotSink>, String>;
}

/// Receives one snapshot's chunks in order. If the stream breaks, the sink is dropped without a
/// call to `finish`. It may keep its staged data, so that a later transfer of the same snapshot can
/// resume.
pub trait SnapshotSink: Send {
    /// The resume point for the sender's [`SnapshotSource`]; empty if nothing is staged.
    fn progress(&self) -> Vec<u8>;
    /// Receives the next chunk, whose checksum has been verified. An `Err` aborts the transfer.
    fn chunk(&mut self, bytes: &[u8]) -> Result<(), String>;
    /// Called after the last chunk. Returns `Ok` once the snapshot is durable, which is then
    /// reported to the sender.
    fn finish(self: Box<Self>) -> Result<(), String>;
}

/// The chunks of a snapshot to send, each at most [`frame::CHUNK_BYTES_MAX`] bytes. An error aborts
/// the stream.
pub type SnapshotChunks = Box<dyn Iterator<Item = Result<Vec<u8>, String>> + Send>;

/// Returns the chunks after the receiver's resume point ([`SnapshotSink::progress`]).
pub type SnapshotSource = Box<dyn FnOnce(&[u8]) -> Result<SnapshotChunks, String> + Send>;

/// A request to join the cluster, or to update an existing member's addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// The id of the joining node's data directory. It is generated only once, so that a retry gets
    /// the same node id.
    pub directory_id: [u8; 16],
    /// The member's addresses, in the host's encoding.
    pub context: Vec<u8>,
    /// The cluster that the node expects to join; a member of any other cluster refuses the
    /// request. `None` accepts any cluster.
    pub cluster_id: Option<ClusterId>,
    /// The requester's node id, if it is already a member.
    pub member: Option<NodeId>,
    /// A member that lost its data, to be removed in the same membership change.
    pub replaces: Option<NodeId>,
}

impl JoinRequest {
    /// The request of a node that has never belonged to a cluster.
    #[must_use]
    pub fn fresh(directory_id: [u8; 16], context: Vec<u8>) -> JoinRequest {
        JoinRequest {
            directory_id,
            context,
            cluster_id: None,
            member: None,
            replaces: None,
        }
    }
}

/// The answer to a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinReply {
    /// The node was admitted as a learner.
    Accepted {
        /// The cluster joined.
        cluster_id: ClusterId,
        /// The id given to the joiner.
        node_id: NodeId,
        /// The members and their addresses, in the host's encoding.
        context: Vec<u8>,
    },
    /// The contacted member is not the leader; retry at the given address.
    Redirect {
        /// The leader's peer address.
        leader: PeerAddress,
    },
    /// A temporary failure, such as no leader or a membership change in progress; retry later.
    NotNow {
        /// The cause, which is reported if the join times out.
        reason: String,
    },
    /// The request was rejected.
    Refused {
        /// The cause and its remedy.
        reason: String,
    },
    /// The requesting member was permanently removed from the cluster.
    Removed {
        /// The cause and its remedy.
        reason: String,
    },
}

/// A transport error.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The listening address could not be bound.
    #[error(
        "cannot listen for peers on {address}: {source}; is another process using it? (choose another with --peer-listen){hint}"
    )]
    Bind {
        /// The requested address.
        address: String,
        /// The OS error.
        source: std::io::Error,
        /// A hint at what else may be using the port.
        hint: String,
    },
    /// A thread or socket could not be created.
    #[error("cannot start the peer transport: {0}")]
    Start(std::io::Error),
    /// The peer could not be reached.
    #[error("cannot reach peer {address}: {source}")]
    Unreachable {
        /// The dialed address.
        address: PeerAddress,
        /// The OS error.
        source: std::io::Error,
    },
    /// The remote end does not speak the peer protocol, or sent corrupt data.
    #[error("{address} is not a peer port: {source}")]
    Protocol {
        /// The dialed address.
        address: PeerAddress,
        /// The decoding error.
        source: frame::FrameError,
    },
    /// The peer answered with a refusal.
    #[error("peer {address} refused: {reason}")]
    Refused {
        /// The dialed address.
        address: PeerAddress,
        /// The peer's reason.
        reason: String,
    },
    /// No leader accepted or refused the join request in time.
    #[error("no member could admit this node within {seconds} s; last error: {last}")]
    JoinTimedOut {
        /// The timeout.
        seconds: u64,
        /// The last reply or connection error of each address.
        last: String,
    },
}

/// Binds the peer port. Separate from [`Transport::start`], so that a port conflict is detected
/// early.
pub fn bind(address: &str) -> Result<TcpListener, TransportError> {
    TcpListener::bind(address).map_err(|source| TransportError::Bind {
        address: address.to_owned(),
        hint: taken_hint(address, &source),
        source,
    })
}

fn taken_hint(address: &str, error: &std::io::Error) -> String {
    let port = address
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse().ok());
    match port {
        Some(port) if error.kind() == std::io::ErrorKind::AddrInUse => {
            platform::taken_port_hint(port)
        }
        _ => String::new(),
    }
}
