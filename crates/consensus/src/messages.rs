//! The messages between replicas.
//!
//! Any message may be lost, duplicated, delayed or reordered; none may be altered. An invalid
//! message is dropped and never causes a panic.

use crate::membership::Membership;
use crate::position::{Entry, LogIndex, LogPosition, NodeId, Term};

/// A message with its sender, its receiver and the sender's term.
///
/// Two messages do not carry the sender's current term: a [`Message::PreVoteRequest`] carries the
/// term in which the sender would campaign, and a [`Message::PreVoteReply`] that grants the request
/// echoes that term. Neither makes its receiver adopt the term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's term (see above for pre-votes).
    pub term: Term,
    /// The body.
    pub message: Message,
}

/// A Raft message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Asks whether the receiver would grant its vote. Not binding, and changes no term or vote.
    PreVoteRequest {
        /// The position of the last entry in the sender's log.
        last: LogPosition,
    },
    /// The answer to a pre-vote request.
    PreVoteReply {
        /// Whether the sender would vote for the receiver.
        granted: bool,
    },
    /// Requests the receiver's vote in this term.
    VoteRequest {
        /// The position of the last entry in the sender's log.
        last: LogPosition,
        /// Whether the leader requested this campaign. If so, voters consider the request even
        /// while they are in contact with the leader.
        transfer: bool,
    },
    /// The answer to a vote request. A granted vote is durable before it is sent.
    VoteReply {
        /// Whether the sender voted for the receiver.
        granted: bool,
    },
    /// Entries of the leader's log, or an empty probe.
    AppendRequest {
        /// The position just before the first of `entries`.
        previous: LogPosition,
        /// Consecutive entries after `previous`.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: LogIndex,
    },
    /// The answer to an append request.
    AppendReply {
        /// Whether the request was accepted.
        outcome: AppendOutcome,
    },
    /// Asserts leadership and advances the commit index. Never waits for a disk.
    Heartbeat {
        /// The leader's commit index, capped at the last index known to match the receiver's log.
        commit: LogIndex,
        /// The number of the newest ReadIndex round; 0 before the first round.
        read_round: u64,
        /// The entries after this index must be retained; see [`crate::Input::LogNeededAfter`].
        /// Only the receiver's host reads this field.
        needed_after: LogIndex,
        /// See [`crate::Replica::witness_floor`]; 0 in a cluster without witnesses.
        witness_floor: LogIndex,
    },
    /// The answer to a heartbeat.
    HeartbeatReply {
        /// The `read_round` of the heartbeat that this reply answers.
        read_round: u64,
        /// The sender's disk is full: it can store few or no entries, and should not lead.
        disk_full: bool,
        /// The sender declines leadership: it reaches no quorum, or see [`crate::Input::Abstain`].
        abstains: bool,
        /// The sender's applied index, for the host's write concerns; 0 from older versions.
        applied: LogIndex,
    },
    /// A follower requests the index that it must have applied to serve reads.
    ReadIndexRequest {
        /// The request id; never reused.
        request: u64,
    },
    /// The answer to a read-index request.
    ReadIndexReply {
        /// The request id.
        request: u64,
        /// The index that the follower must apply before serving the reads. `None` if the request
        /// was refused, in which case the reads may be retried.
        index: Option<LogIndex>,
    },
    /// Transfers leadership: the receiver campaigns at once.
    TimeoutNow,
    /// Refuses a pre-vote only because the sender's log is newer, and offers that log.
    LogOffer {
        /// The position of the last entry in the sender's log.
        last: LogPosition,
    },
    /// Requests entries. Sent only to a replica that has offered its log, which older releases
    /// never do.
    LogRequest {
        /// The last position of the sender's log that may match the receiver's.
        previous: LogPosition,
    },
    /// The answer to a log request.
    LogReply(LogBatch),
    /// A witness has no leader, and offers its log to a data voter, which may campaign with it.
    WitnessOffer {
        /// The position of the last entry in the sender's log.
        last: LogPosition,
    },
    /// Takes the place of a snapshot for a witness. Answered like an append request.
    WitnessReset {
        /// A committed position, after which the receiver's log starts unless it has that entry.
        position: LogPosition,
        /// The members as of `position`.
        membership: Membership,
    },
}

/// Entries of a replica that is not the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LogBatch {
    /// The position just before the first of `entries`.
    pub previous: LogPosition,
    /// Consecutive entries after `previous`.
    pub entries: Vec<Entry>,
    /// The sender's commit index.
    pub commit: LogIndex,
    /// The position of the last entry in the sender's log.
    pub last: LogPosition,
}

/// The result of an append request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AppendOutcome {
    /// The follower's log equals the leader's up to `match_index`, and is durable up to there.
    Accepted {
        /// The highest index at which the two logs are known to match.
        match_index: LogIndex,
    },
    /// The follower's entry at `previous` is missing or has a different term.
    Rejected {
        /// The index of the request's `previous`, which identifies the request.
        previous: LogIndex,
        /// The last position of the follower's log that may match the leader's.
        conflict: LogPosition,
    },
}
