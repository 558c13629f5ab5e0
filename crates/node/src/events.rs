//! What the node's threads tell each other.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use consensus::{
    Entry, Envelope, Fetch, LogIndex, LogPosition, MembershipChange, MembershipRefusal, NodeId,
    Payload, Persist, PersistPosition, SnapshotMeta,
};
use crossbeam_channel::Sender;
use peer_transport::{JoinReply, JoinRequest, PeerAddress};
use state_machine::{NoOp, Reply, TransactionReads, WriteSet};

use crate::error::{ExitReason, Fault};
use crate::workers::background::RetiredEngine;
use crate::workers::mailbox::Mailbox;
use crate::workers::waiter::Waiter;

/// How a proposal ended.
#[derive(Debug)]
pub enum ProposeOutcome {
    /// Committed, durable and applied at this index.
    Applied {
        /// Its log index.
        index: u64,
        /// The state machine's answer.
        reply: Reply,
    },
    /// This member does not lead: nothing was proposed, or what was proposed is certain never to
    /// take effect.
    NotLeader {
        /// Who does, as far as known.
        leader: Option<NodeId>,
    },
    /// Leadership was lost after the proposal was made, and no successor's log told what became of
    /// it in time: it may or may not take effect.
    Unknown,
    /// An open transaction has written to what this writes to; nothing was proposed. Retry when it
    /// has ended.
    HeldBy(TransactionId),
    /// Of the end of a transaction: others have written to what it has read through, up to this index
    /// perhaps; nothing was proposed, and it is still open.
    CheckAgain {
        /// The end of the log, which holds every write admitted before.
        log_end: u64,
    },
    /// Of the end of a transaction: it is not open any more, or others have changed a collection
    /// under it; nothing was proposed.
    TransactionOvertaken,
    /// Too much is waiting; nothing was proposed. Retry after a pause.
    Overloaded,
    /// This member's disk is full, or those of so many that there is no majority; nothing was
    /// proposed.
    DiskFull {
        /// Where, and what to do.
        what: String,
    },
    /// The node is stopping; nothing was proposed.
    Stopping,
}

/// How a change of the members ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipOutcome {
    /// Committed and applied: the last of its memberships, if it took two.
    Applied {
        /// The log index of that membership.
        index: u64,
    },
    /// This member does not lead, or is handing over; nothing was proposed.
    NotLeader {
        /// Who does, as far as known.
        leader: Option<NodeId>,
    },
    /// It cannot be made, or not now.
    Refused(MembershipRefusal),
    /// A member could not read it; nothing was proposed.
    TooOld {
        /// Which member.
        member: NodeId,
        /// The level it reads.
        level: u32,
        /// The level it would have to read.
        needed: u32,
    },
    /// Leadership was lost after the proposal was made, and no successor's log told what became of
    /// it in time: it may or may not take effect.
    Unknown,
    /// The node is stopping; nothing was proposed.
    Stopping,
}

/// Called once with the outcome of a change, on a thread of the node: it must be quick.
pub type MembershipDone = Box<dyn FnOnce(MembershipOutcome) + Send>;

/// Why a read cannot be served here and now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadError {
    /// No leader confirmed the read.
    NoLeader,
    /// Too many reads wait.
    Overloaded,
    /// The node is stopping.
    Stopping,
}

/// Called once with a proposal's outcome, on a thread of the node: it must be quick.
pub type ProposeDone = Box<dyn FnOnce(ProposeOutcome) + Send>;
/// Called once with the index that is safe to read at, on a thread of the node: it must be quick.
pub type ReadDone = Box<dyn FnOnce(Result<u64, ReadError>) + Send>;

/// Receives the other members that have applied an entry.
pub type AppliedByDone = Box<dyn FnOnce(BTreeSet<NodeId>) + Send>;

/// Names an open transaction while a member leads. Never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId(pub u64);

/// From where a transaction reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionStart {
    /// Read at this index or a later one: it is linearizable, and all writes behind it are noted.
    pub read_index: u64,
    /// The term in which the transaction has to end.
    pub term: u64,
}

/// What has to be true when a transaction ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadCondition {
    /// What it has read. Nobody has written to these documents since [`ReadCondition::read_index`].
    pub reads: TransactionReads,
    /// From where it reads.
    pub read_index: u64,
    /// Up to here it was seen that nothing has changed in the places which it has read through.
    pub checked: u64,
}

/// Whether a transaction may write to documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldOutcome {
    /// Nobody else writes to them until the transaction ends.
    Held {
        /// A snapshot at this log index or a later one shows them as they stay.
        log_end: u64,
    },
    /// They are locked, but an earlier write that names one of them is not applied yet and may or
    /// may not change it. Ask again.
    Pending {
        /// The end of the log, which is applied when [`crate::Node::hold_documents`] answers.
        log_end: u64,
    },
    /// Another transaction has written to one of them, and is still open.
    HeldBy(TransactionId),
    /// One of them was written since the transaction reads, or so much that nobody knows.
    Changed,
    /// The transaction is not open: this member's leadership ended.
    Ended,
}

/// A write that was answered with [`ProposeOutcome::HeldBy`] before.
#[derive(Debug)]
pub struct BlockedWrite {
    /// What it names.
    pub written: WriteSet,
    /// Lets it pass the lock, if the proof is still valid.
    pub no_op: Option<NoOp>,
    /// How long it waits for the lock.
    pub timeout: std::time::Duration,
}

/// Called once with a transaction's start, on a thread of the node: it must be quick.
pub type BeginDone = Box<dyn FnOnce(Result<TransactionStart, ReadError>) + Send>;
/// Called once with the answer, on a thread of the node: it must be quick.
pub type HoldDone = Box<dyn FnOnce(HoldOutcome) + Send>;

/// Inputs of the core thread.
pub(crate) enum Event {
    Propose {
        payload: Payload,
        done: ProposeDone,
    },
    /// The same by somebody who has looked what the command writes to.
    ProposeNamed {
        payload: Payload,
        written: WriteSet,
        done: ProposeDone,
    },
    /// See [`crate::Node::propose_in_term`].
    ProposeInTerm {
        term: consensus::Term,
        payload: Payload,
        written: Option<WriteSet>,
        done: ProposeDone,
    },
    ProposeBlocked {
        payload: Payload,
        write: Box<BlockedWrite>,
        done: ProposeDone,
    },
    /// What applied entries wrote. Sent while transactions are open, before anything that waits
    /// for those entries is released.
    Written(Vec<(LogIndex, WriteSet)>),
    BeginTransaction {
        id: TransactionId,
        done: BeginDone,
    },
    HoldDocuments {
        id: TransactionId,
        /// What the transaction reads; `None` if it has not read yet.
        read_index: Option<u64>,
        written: WriteSet,
        done: HoldDone,
    },
    ProposeCommit {
        id: TransactionId,
        payload: Payload,
        condition: Option<ReadCondition>,
        done: ProposeDone,
    },
    /// The transaction is given up.
    EndTransaction {
        id: TransactionId,
    },
    Read {
        done: ReadDone,
    },
    /// See [`crate::Node::applied_by`].
    AppliedBy {
        index: LogIndex,
        known: usize,
        done: AppliedByDone,
    },
    Received(Vec<Envelope>),
    /// A large message of this peer is on its way in.
    Heard(NodeId),
    /// A peer answered a ping after this many whole ticks.
    RoundTrip {
        peer: NodeId,
        ticks: u32,
    },
    Disconnected(NodeId),
    /// A peer connected and said where it is reached.
    Introduced {
        peer: NodeId,
        address: PeerAddress,
    },
    Join {
        request: JoinRequest,
        reply: Sender<JoinReply>,
    },
    Durable(PersistPosition),
    Applied(LogIndex),
    Fetched {
        to: NodeId,
        entries: Vec<Entry>,
    },
    SnapshotSent {
        to: NodeId,
        position: LogPosition,
        delivered: bool,
    },
    SnapshotStaged(StagedSnapshot),
    /// A member is sent a snapshot as of this index, so the WAL after it is held until it is unpinned.
    SnapshotPinned {
        to: NodeId,
        index: LogIndex,
    },
    SnapshotUnpinned {
        to: NodeId,
    },
    /// A memtable is full and waits to be flushed; it ends with this index.
    Sealed(LogIndex),
    Flushed(LogIndex),
    LogRemoved(LogPosition),
    /// The answer to [`BackgroundWork::IndexOlderLog`]; `None` if those entries are unreadable.
    OlderLogIndexed(Option<OlderLog>),
    /// The answer to [`BackgroundWork::MeasureLogDisk`]; `None` if the system does not report it.
    LogDiskMeasured(Option<platform::FileSystemSpace>),
    /// Nothing is to be removed from the log for now, or it may be again.
    HoldLog(bool),
    /// Everything up to here is archived, or will never be.
    Archived(LogIndex),
    /// A part of the storage found the disk full, and says what it was about to do; `None`: it has
    /// found free space again.
    DiskFull {
        part: StoragePart,
        what: Option<String>,
    },
    TransferLeadership {
        /// `None`: the best one.
        to: Option<NodeId>,
    },
    ChangeMembership {
        change: MembershipChange,
        done: MembershipDone,
    },
    /// More time passed than there will be ticks for.
    TicksSkipped,
    /// Another member said that this one was removed.
    Removed,
    /// The node is to end, for this reason.
    End(ExitReason),
}

impl Event {
    /// This machine's storage failed.
    pub fn fault(fault: impl Into<Fault>) -> Self {
        Event::End(fault.into().into())
    }
}

/// A worker's storage failed: it takes no more work, and the node is to end.
pub(crate) fn end_worker<T>(inbox: &Mailbox<T>, core: &Mailbox<Event>, fault: Fault) {
    core.push(Event::fault(fault));
    inbox.close();
}

/// What takes disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoragePart {
    /// The log, in a sync.
    Log,
    /// The log's next segment, or a reserve.
    Segments,
    Engine,
}

/// The beginning of the WAL, which the start did not read.
pub(crate) struct OlderLog {
    pub start: LogPosition,
    /// Where each term begins.
    pub terms: Vec<(LogIndex, consensus::Term)>,
    /// Of the whole WAL.
    pub sizes: crate::core::LogSizes,
}

/// A snapshot that arrived whole and lies durable beside the engine.
pub(crate) struct StagedSnapshot {
    pub meta: SnapshotMeta,
    pub directory: PathBuf,
    /// Keeps another snapshot from being staged over this one until it is installed or refused.
    #[allow(dead_code, reason = "held for its drop")]
    pub guard: Box<dyn Send>,
}

/// Work of the log thread.
pub(crate) enum LogWork {
    /// Write, sync, then send.
    Persist {
        persist: Option<Persist>,
        then_send: Vec<Envelope>,
    },
    /// Entries up to here are no longer needed.
    RemovePrefix(LogPosition),
    /// The disk was full: leave to others what can be spared, and try again.
    LookForSpace,
}

/// Work of the segments thread: files of the log are to be made ready or put away.
pub(crate) struct SegmentWork;

/// Work of the apply thread.
pub(crate) enum ApplyWork {
    Entry {
        entry: Entry,
        waiter: Waiter,
    },
    /// Begin another memtable, so that what is applied is flushed; say up to where that is.
    Seal {
        done: Box<dyn FnOnce(u64) + Send>,
    },
    /// Begin another memtable if the engine still asks for one.
    SealIfWanted,
    /// Replace the whole state; answer when done.
    Install {
        staged: StagedSnapshot,
        done: Sender<()>,
    },
}

/// Work of the background thread: what may take long and must not hold up the others.
pub(crate) enum BackgroundWork {
    /// Read entries that a follower lacks from the log.
    Fetch(Fetch),
    SendSnapshot {
        to: NodeId,
        term: consensus::Term,
    },
    /// Log why an outgoing snapshot has failed.
    ReportFailure(Box<crate::monitoring::transfers::Transfer>),
    /// Report the member's snapshot as not sent.
    PostponeSnapshot {
        to: NodeId,
    },
    /// Index the entries of the WAL up to this one, one segment at a time.
    IndexOlderLog(LogIndex),
    /// Report the free space on the WAL's file system.
    MeasureLogDisk,
    /// The member needs its snapshot no more.
    Unpin {
        to: NodeId,
    },
    /// A generation of the engine was replaced: remove it once nobody reads it.
    Retire(RetiredEngine),
    /// Look whether something is not needed any more.
    Tidy {
        now: Duration,
    },
    /// Nothing was applied for a while: old versions need not be kept.
    ReleaseVersions,
    /// Write down who the members are, as advice for a repair.
    RecordPeers(String),
    /// Record in the data directory that the cluster has reached this feature level.
    RaiseFeatureFloor(u32),
}
