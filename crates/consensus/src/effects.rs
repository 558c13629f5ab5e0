//! The actions that a replica requires of its host, the code that does its I/O. The types express
//! the order of the actions.
//!
//! For each [`Effects`], the host takes these steps in order. It:
//! 1. passes `persist` to the log thread, and sends `send_now` at once;
//! 2. sends `send_after_sync` only once `sync_position` is durable (a position of 0 always is);
//! 3. reports [`crate::Input::Durable`] when a persist is on disk;
//! 4. installs `install_snapshot` or `reset_witness`, if any, and then passes `apply` to the state
//!    machine, reporting [`crate::Input::Applied`];
//! 5. answers proposals and reads, starts fetches and snapshots.

use crate::input::{HardState, SnapshotMeta};
use crate::membership::{Membership, MembershipRefusal};
use crate::messages::Envelope;
use crate::position::{
    Entry, LogIndex, LogPosition, NodeId, PersistPosition, ProposalId, ReadTicket, Term,
};

/// The output of one wake-up of a replica, that is, of one batch of inputs.
#[must_use = "dropping effects loses votes, entries or replies"]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The write to issue. The host reports [`crate::Input::Durable`] when it is synced.
    pub persist: Option<Persist>,
    /// Messages that do not depend on local durability and may overlap the sync.
    pub send_now: Vec<Envelope>,
    /// Votes, acknowledgements and vote requests, which may be sent only after `sync_position` is
    /// durable.
    pub send_after_sync: Vec<Envelope>,
    /// The sequence number of the latest persist issued so far.
    pub sync_position: PersistPosition,
    /// The entries to apply: committed and locally durable, in order, each returned exactly once.
    pub apply: Vec<Entry>,
    /// Results of proposals.
    pub proposals: Vec<(ProposalId, ProposalResult)>,
    /// Confirmed reads, each with the index that must be applied before the read is served.
    pub reads_ready: Vec<(ReadTicket, LogIndex)>,
    /// Reads that could not be confirmed; they may be retried.
    pub reads_failed: Vec<ReadTicket>,
    /// Entries to read from the log on disk for slow followers.
    pub fetch: Vec<Fetch>,
    /// Followers that need a snapshot.
    pub send_snapshot: Vec<NodeId>,
    /// A staged snapshot that the replica has accepted; `persist.reset_to` is then set too. The
    /// host must install the snapshot before writing the persist, so that a crash in between leaves
    /// the state machine ahead of the log; see [`crate::Recovered::applied`] for the recovery.
    pub install_snapshot: Option<SnapshotMeta>,
    /// On a witness: the new start of its log, which is also in `persist.reset_to`. As with
    /// `install_snapshot`, the host must make it the durably applied state before writing the
    /// persist.
    pub reset_witness: Option<WitnessReset>,
    /// Whether the role, term, leader or membership changed.
    pub status_changed: bool,
    /// Why this replica stepped down as leader, if it did. Informational only.
    pub lead_ended: Option<LeadEnd>,
    /// The term of an election that the previous leader requested by a leadership transfer. Only
    /// for logging.
    pub transfer_term: Option<Term>,
}

/// The whole state of a witness whose log was discarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessReset {
    /// The position that counts as applied. It is committed.
    pub position: LogPosition,
    /// The members as of `position`, which may precede the addition of this witness.
    pub membership: Membership,
}

/// Why a leader stepped down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadEnd {
    /// Leadership was transferred: this successor has started its campaign.
    HandedOver(NodeId),
    /// Another replica is in a newer term.
    NewerTerm,
    /// The leader did not hear from a quorum in time (check-quorum).
    NoQuorum,
    /// The leader's disk stalled while another voter's disk made progress.
    DiskStalled,
    /// See [`crate::Input::Resign`].
    Resigned,
    /// The leader's removal is committed.
    Removed,
}

/// One write to the log on disk. The parts take effect in the order of the fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Persist {
    /// The sequence number of this write.
    pub position: PersistPosition,
    /// The term, vote and commit index, if any of them changed.
    pub hard_state: Option<HardState>,
    /// If set, the whole log is discarded, because a snapshot that ends at this position replaces
    /// it.
    pub reset_to: Option<LogPosition>,
    /// Consecutive entries. The log on disk is first truncated at `entries[0].index`.
    pub entries: Vec<Entry>,
}

/// The result of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposalResult {
    /// The proposal was appended to the leader's log at this position. It is committed if and only
    /// if an entry with the same index and term is applied.
    Accepted(LogPosition),
    /// This replica is not the leader, or is transferring leadership.
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The limit on uncommitted bytes is reached; retry later.
    Overloaded,
    /// The membership change is not possible.
    Refused(MembershipRefusal),
}

/// A request to read entries from the log on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The follower that needs the entries.
    pub to: NodeId,
    /// The index of the first entry to read.
    pub from: LogIndex,
    /// The approximate size limit; at least one entry is read.
    pub bytes_max: usize,
}
