//! The state of each peer's connections, for status pages and metrics only.

use std::time::{Duration, Instant};

use crate::PeerAddress;

/// A peer's reachability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// Connecting, with no failure so far.
    Connecting,
    /// Both connections are established, and the peer was heard from recently.
    Connected,
    /// Connected but unresponsive: partitioned, paused or overloaded.
    Silent,
    /// Not connected, and the last attempt or connection failed.
    Unreachable,
}

impl std::fmt::Display for PeerState {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            PeerState::Connecting => "connecting",
            PeerState::Connected => "connected",
            PeerState::Silent => "silent",
            PeerState::Unreachable => "unreachable",
        })
    }
}

/// The state of the connections to one peer, and counts since the transport started.
#[derive(Clone, Debug)]
pub struct PeerHealth {
    /// The address at which the peer is dialed.
    pub address: PeerAddress,
    /// The peer's reachability.
    pub state: PeerState,
    /// Whether both outbound connections to the peer have completed their handshakes.
    pub connected: bool,
    /// When `connected` last changed, or when the peer was added.
    pub since: Instant,
    /// Why the last attempt or connection failed; `None` after a success.
    pub last_error: Option<String>,
    /// The feature level that the peer announced; `None` before the first handshake.
    pub feature_level: Option<u32>,
    /// The number of bytes sent to the peer.
    pub bytes_sent: u64,
    /// The original size of the append requests that were sent compressed.
    pub compression_input_bytes: u64,
    /// The compressed size of the append requests that were sent compressed.
    pub compression_output_bytes: u64,
    /// The number of messages sent to the peer.
    pub messages_sent: u64,
    /// The number of messages dropped because the queue was full or the connection was down.
    pub messages_dropped: u64,
    /// When the last message or ping reply arrived from the peer.
    pub last_heard: Option<Instant>,
    /// The round-trip time of the last ping; pings are sent once a second.
    pub round_trip: Option<Duration>,
}
