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

/// A replica's role, without its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RoleName {
    /// A voter that follows.
    Follower,
    /// Is requesting pre-votes.
    PreCandidate,
    /// Is requesting votes.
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
    /// Empty unless the leader is known.
    pub(crate) reads: ForwardedReads,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct PreCandidate {
    pub(crate) votes: BTreeMap<NodeId, bool>,
    pub(crate) timer: ElectionTimer,
    /// It yielded to a better pre-candidate, and does not campaign before its timer expires.
    pub(crate) stands_back: bool,
    /// The request was repeated, so a refusal may still be followed by a grant.
    pub(crate) repeated: bool,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Candidate {
    pub(crate) votes: BTreeMap<NodeId, bool>,
    pub(crate) timer: ElectionTimer,
    /// Its own vote counts once this persist is durable.
    pub(crate) own_vote_at: PersistPosition,
    /// Voters' rejections of the first append, sent ahead with their votes.
    pub(crate) early_rejections: BTreeMap<NodeId, AppendOutcome>,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Leader {
    /// One entry for every other member.
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    pub(crate) reads: ReadRounds,
    pub(crate) transfer: Option<Transfer>,
    /// Set once its own removal is committed.
    pub(crate) departure: Option<Departure>,
    /// With a full disk: ticks until the next transfer attempt, after one timed out.
    pub(crate) handover_pause: u32,
    /// A voter of higher priority, and for how long it has been ready.
    pub(crate) preferred: Option<PreferredLeader>,
    /// Set if leases are enabled.
    pub(crate) lease: Option<Lease>,
    /// The first entry of its term.
    pub(crate) term_start: LogIndex,
    /// The size of the entries after the commit index.
    pub(crate) uncommitted_bytes: usize,
    pub(crate) heartbeat_elapsed: u32,
}
