//! Per-role state: only a leader has followers' progress, and only a candidate has votes.

use std::collections::BTreeMap;

use crate::leader_election::priority::PreferredLeader;
use crate::leader_election::timer::ElectionTimer;
use crate::leader_election::transfer::{Departure, Transfer};
use crate::linearizable_reads::forwarded::ForwardedReads;
use crate::linearizable_reads::lease::Lease;
use crate::linearizable_reads::rounds::ReadRounds;
use crate::log_replication::progress::Progress;
use crate::messages::AppendOutcome;
use crate::position::{LogIndex, NodeId, PersistPosition};
use crate::witness::batching::Batching;
use crate::witness::floor::FloorState;

/// A replica's role, without its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RoleName {
    /// A voter that follows a leader or waits for one.
    Follower,
    /// A voter that is requesting pre-votes.
    PreCandidate,
    /// A voter that is requesting votes.
    Candidate,
    /// The leader of its term.
    Leader,
    /// A follower that does not vote.
    Learner,
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum Role {
    Follower(Follower),
    PreCandidate(PreCandidate),
    Candidate(Candidate),
    Leader(Box<Leader>),
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Follower {
    pub(crate) leader: Option<NodeId>,
    pub(crate) timer: ElectionTimer,
    /// Reads that wait for the leader's read index. Empty unless the leader is known.
    pub(crate) reads: ForwardedReads,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct PreCandidate {
    pub(crate) votes: BTreeMap<NodeId, bool>,
    pub(crate) timer: ElectionTimer,
    /// Whether this replica yielded to a better pre-candidate. If so, it does not campaign before
    /// its timer expires.
    pub(crate) stands_back: bool,
    /// Whether the pre-vote request was repeated. If so, a refusal is not final: the same voter may
    /// grant a later copy.
    pub(crate) repeated: bool,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Candidate {
    pub(crate) votes: BTreeMap<NodeId, bool>,
    pub(crate) timer: ElectionTimer,
    /// The write that stores the candidate's own vote. The vote counts once that write is durable.
    pub(crate) own_vote_at: PersistPosition,
    /// Rejections of the new leader's first append, which voters sent in advance with their votes.
    pub(crate) early_rejections: BTreeMap<NodeId, AppendOutcome>,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Leader {
    /// The replication progress of every other member.
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    pub(crate) reads: ReadRounds,
    pub(crate) transfer: Option<Transfer>,
    /// Set once the leader's own removal is committed.
    pub(crate) departure: Option<Departure>,
    /// Ticks until a leader with a full disk may retry a transfer that timed out.
    pub(crate) handover_pause: u32,
    /// A voter of higher priority, and for how long it has been ready to take over.
    pub(crate) preferred: Option<PreferredLeader>,
    /// Set if leases are enabled.
    pub(crate) lease: Option<Lease>,
    /// The index of the first entry of the leader's term.
    pub(crate) term_start: LogIndex,
    /// The size of the entries after the commit index.
    pub(crate) uncommitted_bytes: usize,
    pub(crate) heartbeat_elapsed: u32,
    pub(crate) floor: FloorState,
    pub(crate) batching: Batching,
}
