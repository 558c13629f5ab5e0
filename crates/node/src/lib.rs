//! One replica: consensus, log, state machine and transport joined.
//!
//! Promises: a write is answered only when a majority has it on disk and this member has applied
//! it; a read index is given only after a majority confirmed the leader; after any failure of this
//! machine's storage nothing is answered any more and [`Node::wait`] says why.
//!
//! Shape: five threads, each with an inbox it drains whole. The core thread steps consensus and
//! touches no disk; the log thread appends and syncs; the apply thread runs the state machine; the
//! background thread does what may take long; the segments thread makes files of the log ready, so
//! that the log thread waits for nothing but its own syncs. Beside them, helpers look up what
//! entries will need that wait to be applied, while applying is seen to wait for a disk
//! (`prefetch`). Each thread's work is a plain function of its inbox (`core_worker`, `log_worker`,
//! `apply_worker`, `background`); `parts` builds them, `threads` is the only place that knows
//! threads exist, and [`SteppedNode`] offers the same workers to a caller who steps them.
//! [`EmbeddedNode`] runs them inside an application, without a network.
//!
//! Not in here: MongoDB, HTTP, operating-system calls (they are `platform`'s), test hooks.
#![forbid(unsafe_code)]

mod archive;
mod backup;
mod change_history;
mod cluster;
mod config;
mod core;
mod directory;
mod error;
mod events;
mod flow_control;
mod handle;
mod idle_scan;
mod monitoring;
mod startup;
mod workers;

#[cfg(test)]
mod tests;

pub use archive::{Archive, ArchiveError, ArchiveStatus, Until};
pub use backup::{
    BackupError, BackupHead, BackupReader, BackupSummary, BackupWriter, RestoreError, RestoreStep,
    RestoreSummary, restore,
};
pub use change_history::{
    ChangeBatch, ChangeHistory, HistoryError, HistoryLimits, HistoryPart, HistoryPosition,
    HistorySize, Listener, ReadChanges,
};
pub use cluster::announce::Announcement;
pub use cluster::configured::Configured;
pub use cluster::divergence::ChecksumStatus;
pub use cluster::inbound::RequestHandler;
pub use cluster::member_context::{MemberContext, configured_record};
pub use cluster::peers::{GROUP, Peers, SnapshotDone};
pub use cluster::tags::{TagCounts, TagError, Tags, WriteConcernModes};
pub use config::{
    Addresses, FEATURE_LEVEL, FEATURE_LEVEL_BACKUP_SET_NAME, FEATURE_LEVEL_CONFIGURATION,
    FEATURE_LEVEL_HOLD_MIN, FEATURE_LEVEL_NON_VOTING, NodeConfig, StartMode,
};
pub use consensus::{
    MEMBERS_MAX, Member, Membership, MembershipChange, MembershipRefusal, NodeId, RoleName, Term,
    VOTERS_MAX,
};
pub use core::removed_text;
pub use directory::identity::{Identity, hex, unhex};
pub use directory::layout::{
    INITIALIZING as INITIALIZING_FILE, MONGOD_MARKER, SPILL as SPILL_DIRECTORY, is_foreign,
    is_mongodb, is_ours, tells_of_member,
};
pub use directory::space::Space;
pub use error::{ExitReason, StartError};
pub use events::{
    AppliedByDone, BeginDone, BlockedWrite, HoldDone, HoldOutcome, MembershipDone,
    MembershipOutcome, ProposeDone, ProposeOutcome, ReadCondition, ReadDone, ReadError,
    TransactionId, TransactionStart,
};
pub use flow_control::memory::{MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN, MemoryBudget, QueueLimits};
pub use handle::{Node, ProposalKind};
pub use idle_scan::scan_on_idle_cores;
pub use monitoring::metrics::{
    BATCH_ENTRIES_BOUNDS, LogMetrics, Metrics, QueueBytes, REPLICATION_MICROS_BOUNDS,
    ReplicationMetrics,
};
pub use monitoring::notices::{Detail, Notice, Notices, Part, Severity};
pub use monitoring::status::{Indices, NodeStatus, Observer};
pub use monitoring::transfers::{TransferMetrics, TransferStatus};
pub use peer_transport::{
    Compression as PeerCompression, KeyFile, KeyFileError, NothingTellsMembers, Security,
};
pub use startup::embedded::EmbeddedNode;
pub use startup::founding::{Founding, found};
pub use startup::invitation::Invitation;
pub use startup::last_resort::{
    AcceptedLosses, DirectoryReport, LastResort, examine_directory, examine_directory_with,
};
pub use startup::new_history::terms_begin_at_s;
pub use startup::parts::Joiner;
pub use startup::start::Platform;
pub use workers::stepped::{JoinAnswer, SteppedNode, SteppedPlatform};
