//! The protobuf messages inside frames. [`crate::codec`] converts them to domain types.
//!
//! Fields are only ever added, and a tag is never reused. This file defines all tags in use.

use bytes::Bytes;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Hello {
    #[prost(bytes = "bytes", tag = "1")]
    pub cluster_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
    #[prost(uint32, tag = "3")]
    pub version_min: u32,
    #[prost(uint32, tag = "4")]
    pub version_max: u32,
    #[prost(uint32, tag = "5")]
    pub feature_level: u32,
    /// The node id that the dialer expects to reach.
    #[prost(uint64, tag = "6")]
    pub expected_node_id: u64,
    #[prost(enumeration = "Purpose", tag = "7")]
    pub purpose: i32,
    /// The dialer's peer address, so that an acceptor that does not know it yet can reply.
    #[prost(string, tag = "8")]
    pub peer_address: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Purpose {
    Unknown = 0,
    /// All messages except append requests.
    Messages = 1,
    Snapshot = 2,
    /// Append requests.
    Bulk = 3,
}

/// The first message of keyfile authentication. Both ends send one if the dialer has a key file.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Challenge {
    /// A random value for each connection; empty if the sender has no key file.
    #[prost(bytes = "bytes", tag = "1")]
    pub nonce: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Proof {
    /// One HMAC for each of the sender's secrets.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub codes: Vec<Bytes>,
}

/// The body of a `Ping` frame, and of the `Pong` that echoes it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ping {
    /// When the ping was sent, by the sender's clock.
    #[prost(uint64, tag = "1")]
    pub sent_nanos: u64,
    /// Opaque bytes from the sender's `Handler` to the receiver's. Older versions neither send nor
    /// read them.
    #[prost(bytes = "bytes", tag = "2")]
    pub payload: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct HelloReply {
    #[prost(bytes = "bytes", tag = "1")]
    pub cluster_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
    /// The negotiated protocol version.
    #[prost(uint32, tag = "3")]
    pub version: u32,
    #[prost(uint32, tag = "4")]
    pub feature_level: u32,
    /// Whether the dialer may send `Compressed` frames.
    #[prost(bool, tag = "5")]
    pub accepts_compression: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Refused {
    #[prost(string, tag = "1")]
    pub reason: String,
    /// The refusing node's cluster id. Set only if the refusal is due to a cluster id mismatch.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub cluster_id: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Messages {
    #[prost(message, repeated, tag = "1")]
    pub envelopes: Vec<Envelope>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Envelope {
    #[prost(uint64, tag = "1")]
    pub from: u64,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
    #[prost(
        oneof = "Message",
        tags = "10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25"
    )]
    pub message: Option<Message>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Message {
    #[prost(message, tag = "10")]
    PreVoteRequest(VoteRequest),
    #[prost(message, tag = "11")]
    PreVoteReply(VoteReply),
    #[prost(message, tag = "12")]
    VoteRequest(VoteRequest),
    #[prost(message, tag = "13")]
    VoteReply(VoteReply),
    #[prost(message, tag = "14")]
    AppendRequest(AppendRequest),
    #[prost(message, tag = "15")]
    AppendAccepted(AppendAccepted),
    #[prost(message, tag = "16")]
    AppendRejected(AppendRejected),
    #[prost(message, tag = "17")]
    Heartbeat(Heartbeat),
    #[prost(message, tag = "18")]
    HeartbeatReply(HeartbeatReply),
    #[prost(message, tag = "19")]
    ReadIndexRequest(ReadIndexRequest),
    #[prost(message, tag = "20")]
    ReadIndexReply(ReadIndexReply),
    #[prost(message, tag = "21")]
    TimeoutNow(TimeoutNow),
    #[prost(message, tag = "22")]
    LogRequest(LogRequest),
    #[prost(message, tag = "23")]
    LogReply(LogReply),
    /// This and the next type are sent only by or to a witness, which needs feature level 11.
    #[prost(message, tag = "24")]
    WitnessOffer(WitnessOffer),
    #[prost(message, tag = "25")]
    WitnessReset(WitnessReset),
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Position {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct VoteRequest {
    #[prost(message, required, tag = "1")]
    pub last: Position,
    #[prost(bool, tag = "2")]
    pub transfer: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct VoteReply {
    #[prost(bool, tag = "1")]
    pub granted: bool,
    /// In a refused pre-vote: the end of the newer log that the sender offers. Older versions
    /// neither send nor read it, so they never receive a `LogRequest` or a `LogReply`.
    #[prost(message, optional, tag = "2")]
    pub offer: Option<Position>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LogRequest {
    #[prost(message, required, tag = "1")]
    pub previous: Position,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LogReply {
    #[prost(message, required, tag = "1")]
    pub previous: Position,
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<Entry>,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
    #[prost(message, required, tag = "4")]
    pub last: Position,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct WitnessOffer {
    #[prost(message, required, tag = "1")]
    pub last: Position,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct WitnessReset {
    #[prost(message, required, tag = "1")]
    pub position: Position,
    #[prost(message, required, tag = "2")]
    pub membership: Membership,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendRequest {
    #[prost(message, required, tag = "1")]
    pub previous: Position,
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<Entry>,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Absent for a no-op entry.
    #[prost(oneof = "EntryContent", tags = "3, 4")]
    pub content: Option<EntryContent>,
    /// The feature level required to read the entry, or 0 for the first level. Without it, an older
    /// member would mistake unknown content for a no-op.
    #[prost(uint32, tag = "5")]
    pub feature_level: u32,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum EntryContent {
    #[prost(bytes = "bytes", tag = "3")]
    Command(Bytes),
    #[prost(message, tag = "4")]
    Membership(Membership),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Membership {
    #[prost(message, repeated, tag = "1")]
    pub members: Vec<Member>,
    #[prost(uint64, repeated, tag = "2")]
    pub voters: Vec<u64>,
    #[prost(message, optional, tag = "3")]
    pub outgoing: Option<NodeIds>,
    #[prost(uint64, tag = "4")]
    pub next_node_id: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeIds {
    #[prost(uint64, repeated, tag = "1")]
    pub ids: Vec<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Member {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub context: Bytes,
    /// The member's election priority; absent if it is the default.
    #[prost(uint32, optional, tag = "3")]
    pub priority: Option<u32>,
    #[prost(bool, tag = "4")]
    pub witness: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendAccepted {
    #[prost(uint64, tag = "1")]
    pub match_index: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendRejected {
    #[prost(uint64, tag = "1")]
    pub previous: u64,
    #[prost(message, required, tag = "2")]
    pub conflict: Position,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Heartbeat {
    #[prost(uint64, tag = "1")]
    pub commit: u64,
    #[prost(uint64, tag = "2")]
    pub read_round: u64,
    #[prost(uint64, optional, tag = "3")]
    pub needed_after: Option<u64>,
    #[prost(uint64, tag = "4")]
    pub witness_floor: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct HeartbeatReply {
    #[prost(uint64, tag = "1")]
    pub read_round: u64,
    #[prost(bool, tag = "2")]
    pub disk_full: bool,
    #[prost(uint64, tag = "3")]
    pub applied: u64,
    #[prost(bool, tag = "4")]
    pub abstains: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadIndexRequest {
    #[prost(uint64, tag = "1")]
    pub request: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadIndexReply {
    #[prost(uint64, tag = "1")]
    pub request: u64,
    #[prost(uint64, optional, tag = "2")]
    pub index: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct TimeoutNow {}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotBegin {
    #[prost(uint64, tag = "1")]
    pub leader: u64,
    #[prost(uint64, tag = "2")]
    pub leader_term: u64,
    #[prost(message, required, tag = "3")]
    pub position: Position,
    #[prost(message, required, tag = "4")]
    pub membership: Membership,
    #[prost(uint64, tag = "5")]
    pub keys_estimated: u64,
    /// The total size of the files, if the snapshot is a checkpoint (a copy of the leader's
    /// SSTables). Checkpoints require feature level 9.
    #[prost(uint64, optional, tag = "6")]
    pub file_bytes: Option<u64>,
}

/// The receiver's answer to `SnapshotBegin`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotResume {
    /// The resume point, as encoded by the `SnapshotSink`; empty if nothing is staged.
    #[prost(bytes = "bytes", tag = "1")]
    pub progress: Bytes,
    /// The limit on chunk bytes in flight.
    #[prost(uint64, tag = "2")]
    pub window_bytes: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotAcknowledged {
    /// The chunk bytes processed on this connection.
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotEnd {
    /// The number of chunks sent, which detects frames missing from the stream.
    #[prost(uint64, tag = "1")]
    pub chunks: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Join {
    #[prost(bytes = "bytes", tag = "1")]
    pub directory_id: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub context: Bytes,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub cluster_id: Option<Bytes>,
    #[prost(uint64, optional, tag = "4")]
    pub member: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub replaces: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct JoinReply {
    #[prost(oneof = "JoinOutcome", tags = "1, 2, 3, 4, 5")]
    pub outcome: Option<JoinOutcome>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum JoinOutcome {
    #[prost(message, tag = "1")]
    Accepted(JoinAccepted),
    #[prost(string, tag = "2")]
    Redirect(String),
    #[prost(string, tag = "3")]
    Refused(String),
    #[prost(string, tag = "4")]
    NotNow(String),
    #[prost(string, tag = "5")]
    Removed(String),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct JoinAccepted {
    #[prost(bytes = "bytes", tag = "1")]
    pub cluster_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub context: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    #[prost(uint32, tag = "1")]
    pub kind: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub body: Bytes,
    /// Whether the reply may be a `Compressed` frame.
    #[prost(bool, tag = "3")]
    pub accepts_compression: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Reply {
    #[prost(bytes = "bytes", tag = "1")]
    pub body: Bytes,
}
