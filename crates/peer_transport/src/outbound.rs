//! The two outbound connections (*lanes*) to one peer. Using two keeps small messages from waiting
//! behind large ones.
//!
//! All append requests use the bulk lane, which preserves their order. Votes, heartbeats,
//! acknowledgements and reads use the message lane. Raft needs no order between the lanes, because
//! a heartbeat's commit index covers only acknowledged entries. The loss of either lane is reported
//! as a disconnection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use consensus::{Envelope, GroupId, Message, NodeId};
use parking_lot::Mutex;

use crate::compression_policy::LinkPolicy;
use crate::lane::{ExtraPing, Lane, LanePhase};
use crate::transport::{Shared, spawn};
use crate::wire::Purpose;
use crate::{Compression, Limits, PeerAddress, PeerHealth, PeerState};

/// How long a connected peer may send nothing, not even ping replies, before it is reported as
/// silent (partitioned or paused).
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The outbound connections to one peer, and its health data.
pub struct Peer {
    pub id: NodeId,
    pub address: PeerAddress,
    messages: Arc<Lane>,
    bulk: Arc<Lane>,
    /// When the peer was last heard from, in milliseconds since the transport started, plus one. 0
    /// means never.
    heard_ms: AtomicU64,
    snapshot_error: Mutex<Option<String>>,
    /// Set while a snapshot is being sent to this peer, to prevent concurrent transfers.
    pub snapshot_in_flight: AtomicBool,
}

impl Peer {
    pub fn new(
        id: NodeId,
        address: PeerAddress,
        limits: &Limits,
        compression: Compression,
    ) -> Arc<Peer> {
        let policy = Arc::new(LinkPolicy::new(compression));
        let lane =
            |purpose| Lane::new(id, address.clone(), purpose, limits.clone(), policy.clone());
        Arc::new(Peer {
            id,
            messages: lane(Purpose::Messages),
            bulk: lane(Purpose::Bulk),
            address,
            heard_ms: AtomicU64::new(0),
            snapshot_error: Mutex::new(None),
            snapshot_in_flight: AtomicBool::new(false),
        })
    }

    /// Starts dialing. After an error no lane is running.
    pub fn start(&self, shared: &Arc<Shared>) -> std::io::Result<()> {
        for (lane, name) in [(&self.messages, "write"), (&self.bulk, "bulk")] {
            let (lane, shared) = (Arc::clone(lane), Arc::clone(shared));
            let started = spawn(format!("peer-{}-{name}", self.id.0), move || {
                lane.run(shared)
            });
            if let Err(error) = started {
                self.remove();
                return Err(error);
            }
        }
        Ok(())
    }

    /// Never blocks: writes the messages at once, queues them, or drops and counts them.
    pub fn send(&self, group: GroupId, envelopes: Vec<Envelope>) {
        let all_bulk = envelopes.iter().all(is_bulk);
        if all_bulk || !envelopes.iter().any(is_bulk) {
            let lane = if all_bulk { &self.bulk } else { &self.messages };
            return lane.send(group, envelopes);
        }
        let (bulk, messages) = envelopes.into_iter().partition(is_bulk);
        self.messages.send(group, messages);
        self.bulk.send(group, bulk);
    }

    /// Records traffic from the peer, and shortens any backoff.
    pub fn heard(&self, since_start: Duration) {
        let ms = u64::try_from(since_start.as_millis()).unwrap_or(u64::MAX - 1) + 1;
        self.heard_ms.store(ms, Ordering::Relaxed);
        self.messages.heard();
        self.bulk.heard();
    }

    /// See [`Lane::ping`].
    pub fn ping(&self) {
        self.messages.ping();
    }

    pub fn send_report(&self, payload: Vec<u8>) {
        self.messages.ping_with(ExtraPing::Report, payload);
    }

    pub fn send_probes(&self, [control, bulk]: [Vec<u8>; 2]) {
        self.messages.ping_with(ExtraPing::Probe, control);
        self.bulk.ping_with(ExtraPing::Probe, bulk);
    }

    /// Closes the connections and stops the threads of this peer.
    pub fn remove(&self) {
        self.messages.remove();
        self.bulk.remove();
    }

    /// See [`Lane::end_unproven`].
    pub fn end_unproven(&self) {
        self.messages.end_unproven();
        self.bulk.end_unproven();
    }

    /// Records the error of the last snapshot transfer, or `None` after a success.
    pub fn note_snapshot(&self, error: Option<String>) {
        *self.snapshot_error.lock() = error;
    }

    /// The combined health of both lanes. `started` is the transport's start time.
    pub fn health(&self, started: Instant) -> PeerHealth {
        let (messages, bulk) = (self.messages.health(), self.bulk.health());
        let heard_ms = self.heard_ms.load(Ordering::Relaxed);
        let last_heard = heard_ms
            .checked_sub(1)
            .map(|ms| started + Duration::from_millis(ms));
        let connected =
            messages.phase == LanePhase::Connected && bulk.phase == LanePhase::Connected;
        let silent_since = last_heard.unwrap_or(messages.since).max(messages.since);
        let last_error = messages.last_error.or(bulk.last_error);
        let state = match connected {
            true if silent_since.elapsed() >= SILENT_AFTER => PeerState::Silent,
            true => PeerState::Connected,
            false if last_error.is_none() => PeerState::Connecting,
            false => PeerState::Unreachable,
        };
        PeerHealth {
            address: self.address.clone(),
            state,
            connected,
            since: messages.since.max(bulk.since),
            last_error: last_error.or_else(|| self.snapshot_error.lock().clone()),
            feature_level: messages.feature_level,
            bytes_sent: messages.bytes_sent + bulk.bytes_sent,
            compression_input_bytes: bulk.compression_input_bytes,
            compression_output_bytes: bulk.compression_output_bytes,
            messages_sent: messages.messages_sent + bulk.messages_sent,
            messages_dropped: messages.messages_dropped + bulk.messages_dropped,
            last_heard,
            round_trip: messages.round_trip,
        }
    }
}

fn is_bulk(envelope: &Envelope) -> bool {
    matches!(
        envelope.message,
        Message::AppendRequest { .. } | Message::LogReply(_)
    )
}
