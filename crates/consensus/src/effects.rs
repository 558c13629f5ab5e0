//! The actions that a replica requires of its host. The types express their order.
//!
//! The host, for each [`Effects`], in order:
//! 1. passes `persist` to the log thread, and sends `send_now` at once;
//! 2. sends `send_after_sync` only once `sync_position` is durable (a position of 0 always is);
//! 3. reports [`crate::Input::Durable`] when a persist is on disk;
//! 4. installs `install_snapshot`, if any, and then passes `apply` to the state machine, reporting
//!    [`crate::Input::Applied`];
//! 5. answers proposals and reads, starts fetches and snapshots.

use crate::input::{HardState, SnapshotMeta};
use crate::membership::MembershipRefusal;
use crate::messages::Envelope;
use crate::position::{
    Entry, LogIndex, LogPosition, NodeId, PersistPosition, ProposalId, ReadTicket, Term,
};

/// The output of one wake-up of a replica.
#[must_use = "dropping effects loses votes, entries or replies"]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Write this; report [`crate::Input::Durable`] when it is synced.
    pub persist: Option<Persist>,
    /// Messages that do not depend on local durability and may overlap the sync.
    pub send_now: Vec<Envelope>,
    /// Votes, acknowledgements and vote requests: only after `sync_position` is durable.
    pub send_after_sync: Vec<Envelope>,
    /// The latest persist issued so far.
    pub sync_position: PersistPosition,
    /// Committed and locally durable entries, in order, each exactly once.
    pub apply: Vec<Entry>,
    /// Results of proposals.
    pub proposals: Vec<(ProposalId, ProposalResult)>,
    /// Reads to serve once the index is applied.
    pub reads_ready: Vec<(ReadTicket, LogIndex)>,
    /// Reads that could not be confirmed; they may be retried.
    pub reads_failed: Vec<ReadTicket>,
    /// Entries to read from the log on disk for slow followers.
    pub fetch: Vec<Fetch>,
    /// Followers that need a snapshot.
    pub send_snapshot: Vec<NodeId>,
    /// The staged snapshot is accepted and must be installed; `persist.reset_to` accompanies it.
    /// Install it before writing the persist, so that a crash in between leaves the state machine
    /// ahead of the log; see [`crate::Recovered::applied`] for the recovery.
    pub install_snapshot: Option<SnapshotMeta>,
    /// Role, term, leader or membership changed.
    pub status_changed: bool,
    /// Set when this replica stepped down. Informational only.
    pub lead_ended: Option<LeadEnd>,
    /// The election of this term was requested by the previous leader. Only for logging.
    pub transfer_term: Option<Term>,
}

/// Why a leader stepped down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadEnd {
    /// Leadership was transferred: this successor has started its campaign.
    HandedOver(NodeId),
    /// Another replica is in a newer term.
    NewerTerm,
    /// Check-quorum failed.
    NoQuorum,
    /// Its disk stalled while another voter's made progress.
    DiskStalled,
    /// Its removal is committed.
    Removed,
}

/// One write to the log on disk. The parts take effect in the order of the fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Persist {
    /// Its sequence number.
    pub position: PersistPosition,
    /// Term, vote and commit, when they changed.
    pub hard_state: Option<HardState>,
    /// The whole log is replaced by a snapshot that ends here.
    pub reset_to: Option<LogPosition>,
    /// Consecutive entries. The log on disk is first truncated at `entries[0].index`.
    pub entries: Vec<Entry>,
}

/// The result of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposalResult {
    /// Appended to the leader's log at this position. It is committed if and only if an entry with
    /// the same index and term is applied.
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
    /// The follower they are for.
    pub to: NodeId,
    /// The first index.
    pub from: LogIndex,
    /// The approximate size limit; at least one entry is read.
    pub bytes_max: usize,
}
