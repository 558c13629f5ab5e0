//! Cluster membership: voters and learners.
//!
//! A membership takes effect when its entry is appended, committed or not, and is rolled back when the entry is
//! truncated (Raft thesis §4.1). A quorum is a majority of `voters`, and of `outgoing` too while a
//! joint membership is in force.

mod change;
pub(crate) mod history;
mod proposals;
pub(crate) mod quorum;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::position::{NodeId, Payload};

/// The largest number of voters.
pub const VOTERS_MAX: usize = 7;

/// The largest number of members, voting or not. MongoDB has the same limit.
pub const MEMBERS_MAX: usize = 50;

/// The default election priority.
pub const DEFAULT_PRIORITY: u32 = 1;

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// The host's data about the member, such as its addresses. Opaque to this crate.
    pub context: Payload,
    /// The election priority. Voters of higher priority campaign sooner, and leadership is
    /// transferred to them. A voter of priority 0 campaigns only if its log is the only one that
    /// can win, and then leads only until another voter has caught up.
    pub priority: u32,
    /// Whether the member is a witness: it keeps the log but no state, and never leads. Fixed for
    /// the life of its id.
    pub witness: bool,
}

impl Member {
    /// A data member of the default priority.
    #[must_use]
    pub fn new(context: Payload) -> Member {
        Member {
            context,
            priority: DEFAULT_PRIORITY,
            witness: false,
        }
    }
}

/// The members of the cluster. Learners are the members that are in neither `voters` nor
/// `outgoing`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// All members: voters and learners.
    pub members: BTreeMap<NodeId, Member>,
    /// The voters; during joint consensus, the new voters.
    pub voters: BTreeSet<NodeId>,
    /// During joint consensus: the former voters, whose majority is also required.
    pub outgoing: Option<BTreeSet<NodeId>>,
    /// The lowest id never assigned to a member.
    pub next_node_id: u64,
}

/// A membership change. All but [`MembershipChange::Reconfigure`] change at most one voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a member that receives the log but does not vote.
    AddLearner {
        /// The learner's id, which must never have been used before.
        id: NodeId,
        /// The learner's addresses.
        context: Payload,
        /// The learner's election priority, which applies once it is a voter.
        priority: u32,
        /// Whether the learner is a witness.
        witness: bool,
    },
    /// Turns a learner into a voter.
    Promote(NodeId),
    /// Turns a voter into a learner. A learner stays a learner.
    Demote {
        /// The member to demote.
        id: NodeId,
        /// The member's new context, in which the host records that the member must not be promoted
        /// again.
        context: Payload,
    },
    /// Removes a member.
    Remove(NodeId),
    /// Changes a member's addresses or priority.
    UpdateContext {
        /// The member to update.
        id: NodeId,
        /// The member's new addresses.
        context: Payload,
        /// The member's new election priority.
        priority: u32,
    },
    /// Atomically updates several members and adds learners. The set of voters stays the same.
    Update {
        /// The new records of existing members.
        members: BTreeMap<NodeId, Member>,
        /// New members, under ids never used before.
        learners: BTreeMap<NodeId, Member>,
    },
    /// Removes a member that lost its data, and adds its replacement as a learner.
    Replace {
        /// The new learner's id, never used before.
        id: NodeId,
        /// The new learner's addresses.
        context: Payload,
        /// The new learner's election priority, which applies once it is a voter.
        priority: u32,
        /// Whether the new learner is a witness.
        witness: bool,
        /// The member to remove.
        removes: NodeId,
    },
    /// Promotes learners and removes members atomically. If more than one voter changes, the
    /// cluster first enters a joint membership, and the leader ends it automatically once it is
    /// committed.
    Reconfigure {
        /// Learners that become voters.
        promote: BTreeSet<NodeId>,
        /// Members to remove.
        remove: BTreeSet<NodeId>,
    },
}

/// Why a membership change is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipRefusal {
    /// The previous change is uncommitted, or a joint membership is still in force; retry.
    ChangeInProgress,
    /// The leader has not yet committed an entry of its own term: try again.
    LeaderNotReady,
    /// The id belongs to no member.
    UnknownMember(NodeId),
    /// The id belongs to a member already.
    AlreadyMember(NodeId),
    /// The member votes already.
    AlreadyVoter(NodeId),
    /// The id was assigned before.
    IdAlreadyUsed {
        /// The requested id.
        id: NodeId,
        /// The lowest id never used.
        lowest_free: NodeId,
    },
    /// The last voter cannot be removed or demoted.
    LastVoter(NodeId),
    /// The cluster would have more than [`VOTERS_MAX`] voters.
    TooManyVoters,
    /// The cluster would have more than [`MEMBERS_MAX`] members.
    TooManyMembers,
    /// The learner is disconnected or silent, so promoting it could block a quorum.
    Unreachable(NodeId),
    /// The learner's log is too far behind for it to vote: try again.
    NotCaughtUp(NodeId),
    /// Too few voters of the new membership are reachable.
    WouldLoseQuorum {
        /// Reachable voters of the new membership, including the leader if it stays.
        reachable: usize,
        /// The number of voters that form a majority of the new membership.
        needed: usize,
    },
    /// The change both promotes and removes this member.
    PromotedAndRemoved(NodeId),
    /// No voter would have an election priority above 0, so no leader could be elected.
    NobodyCampaigns,
    /// Witnesses alone would form a majority, which could lose acknowledged writes.
    WitnessMajority,
    /// The change would turn this data member into a witness, or the reverse.
    WitnessChanged(NodeId),
    /// The change is empty.
    NothingToChange,
}

impl fmt::Display for MembershipRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ChangeInProgress => {
                f.write_str("another membership change is not committed yet; try again")
            }
            Self::LeaderNotReady => {
                f.write_str("the leader has not committed an entry of its term yet; try again")
            }
            Self::UnknownMember(id) => write!(f, "{id} is not a member"),
            Self::AlreadyMember(id) => write!(f, "{id} is already a member"),
            Self::AlreadyVoter(id) => write!(f, "{id} is already a voter"),
            Self::IdAlreadyUsed { id, lowest_free } => write!(
                f,
                "{id} was used before and ids are never reused; the lowest unused id is {lowest_free}"
            ),
            Self::LastVoter(id) => write!(f, "{id} is the last voter and must remain one"),
            Self::TooManyVoters => write!(
                f,
                "the cluster would exceed the limit of {VOTERS_MAX} voters"
            ),
            Self::TooManyMembers => write!(
                f,
                "the cluster would exceed the limit of {MEMBERS_MAX} members"
            ),
            Self::Unreachable(id) => write!(f, "{id} is unreachable and cannot be promoted"),
            Self::NotCaughtUp(id) => write!(
                f,
                "{id} is still catching up and cannot vote yet; try again when its log is near the leader's"
            ),
            Self::WouldLoseQuorum { reachable, needed } => write!(
                f,
                "the new membership needs a quorum of {needed} but only {reachable} of its voters \
                 are reachable; restart or remove the unreachable voters first"
            ),
            Self::PromotedAndRemoved(id) => {
                write!(f, "{id} cannot be promoted and removed at once")
            }
            Self::NobodyCampaigns => f.write_str(
                "no voter would have an election priority above 0, so no leader could be elected",
            ),
            Self::WitnessMajority => f.write_str(
                "witnesses alone would form a majority of the voters; add a data member or remove \
                 a witness first",
            ),
            Self::WitnessChanged(id) => write!(
                f,
                "{id} cannot change between witness and data member; remove it and add a new member"
            ),
            Self::NothingToChange => f.write_str("the change names no member"),
        }
    }
}

impl std::error::Error for MembershipRefusal {}

/// The membership of a new cluster of one voter.
#[must_use]
pub fn bootstrap(id: NodeId, context: Payload) -> Membership {
    Membership {
        members: BTreeMap::from([(id, Member::new(context))]),
        voters: BTreeSet::from([id]),
        outgoing: None,
        next_node_id: id.0 + 1,
    }
}

impl Membership {
    /// The size that counts towards byte limits.
    #[must_use]
    pub fn bytes(&self) -> usize {
        const MEMBER_BYTES: usize = 32;
        self.members
            .values()
            .map(|member| MEMBER_BYTES + member.context.len())
            .sum()
    }
}

#[cfg(test)]
mod tests;
