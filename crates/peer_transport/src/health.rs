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
    /// Its peer address.
    pub address: PeerAddress,
    /// Its reachability.
    pub state: PeerState,
    /// Whether both connections have completed their handshakes.
    pub connected: bool,
    /// When `connected` last changed, or when the peer was first known.
    pub since: Instant,
    /// Why the last attempt or connection failed; `None` after a success.
    pub last_error: Option<String>,
    /// The feature level it announced, once known.
    pub feature_level: Option<u32>,
    /// Bytes written to its sockets.
    pub bytes_sent: u64,
    /// Bytes of appends that were compressed for it, before compression.
    pub compression_input_bytes: u64,
    /// The same appends after compression.
    pub compression_output_bytes: u64,
    /// Messages written to its sockets.
    pub messages_sent: u64,
    /// Messages dropped: the queue was full, or the connection broke with them unsent.
    pub messages_dropped: u64,
    /// When its last message, or answer to a ping, arrived.
    pub last_heard: Option<Instant>,
    /// The round trip of the last ping; pings are sent once a second.
    pub round_trip: Option<Duration>,
}
