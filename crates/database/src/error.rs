//! Operation errors, and whether an operation is safe to retry.

use std::sync::Arc;

use document::DocumentError;
use query::{InterruptReason, QueryError};
use state_machine::{CommandError, FormatTooNew, Namespace, StorageFault};

use crate::limits::OPEN_TRANSACTIONS_MAX;

/// A failed operation.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{kind}")]
pub struct Error {
    kind: Box<ErrorKind>,
    /// True if the operation is known to have had no effect. False does not imply an effect,
    /// because not every code path tracks this.
    pub nothing_written: bool,
    /// The unit that may be retried after a temporary overload.
    pub retry: Option<Retry>,
}

/// The unit of a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The operation that failed.
    Operation,
    /// The whole transaction, which the failure has aborted.
    Transaction,
}

/// The cause of an [`Error`]. Messages use MongoDB's wording where drivers or users match on it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ErrorKind {
    /// The request is invalid, or the stored data rejects it, as with a duplicate key.
    #[error(transparent)]
    Command(CommandError),
    /// Local storage failed, and the node stops.
    #[error("this member's storage failed: {0}")]
    Storage(Arc<StorageFault>),
    /// A write reached a member that is not the leader.
    #[error("not primary")]
    NotLeader,
    /// A read that requires the leader reached another member.
    #[error("not primary and secondaryOk=false")]
    NotLeaderForRead,
    /// The member cannot serve reads yet.
    #[error("node is recovering: {0}")]
    Recovering(&'static str),
    /// No leader confirmed a read in time.
    #[error("no leader confirmed the read; a majority of the members is unreachable")]
    NoQuorum,
    /// The write was proposed and may or may not take effect.
    #[error(
        "operation was interrupted: this member lost its leadership while the write was being replicated"
    )]
    OutcomeUnknown,
    /// The node is stopping or has stopped.
    #[error("The server is shutting down")]
    ShuttingDown,
    /// Backpressure; see [`Error::retry`].
    #[error(transparent)]
    Overloaded(Resource),
    /// There is no disk space for the write.
    #[error("{0}")]
    DiskFull(String),
    /// The deadline passed.
    #[error("operation exceeded time limit")]
    TimeLimit,
    /// The deadline passed while a proposed write was undecided.
    #[error("operation exceeded time limit; the write may still be applied")]
    TimeLimitAfterProposal,
    /// The caller interrupted the operation.
    #[error("operation was interrupted")]
    Interrupted,
    /// The cursor was killed while it was being read.
    #[error("operation was interrupted: it was killed")]
    CursorKilled,
    /// A member runs a release that cannot read the command.
    #[error(
        "this operation needs feature level {needed} and a member has {present}: upgrade every \
         member first (cstore status --json shows each member's level)"
    )]
    FeatureLevel {
        /// The feature level that the command needs.
        needed: u32,
        /// The lowest feature level among the members.
        present: u32,
    },
    /// An ordinary write targeted the collection of users or roles.
    #[error(
        "users and roles can only be changed with user management commands such as createUser, \
         updateUser and createRole"
    )]
    AccessCollection,
    /// The requested MVCC snapshot is no longer retained.
    #[error("Read timestamp is older than the oldest available timestamp")]
    SnapshotTooOld,
    /// Another writer changed or locked a document that the transaction writes.
    #[error(
        "Write conflict: another client has changed a document of this transaction since it began; run the transaction again"
    )]
    WriteConflict,
    /// Another writer changed data that a strict transaction read in this collection.
    #[error(
        "Write conflict: another client has changed documents in {0} that this transaction read; run the transaction again"
    )]
    ReadConflict(Namespace),
    /// The transaction with the given `txnNumber` is not open, and has had no effect.
    #[error("{0}")]
    NoSuchTransaction(MissingTransaction),
    /// The transaction with this `txnNumber` has already committed.
    #[error("Transaction with {{ txnNumber: {0} }} has been committed.")]
    TransactionCommitted(i64),
    /// The session has already used this `txnNumber`.
    #[error(
        "Cannot start a transaction at given transaction number {0}: the session has used that number"
    )]
    TransactionNumberUsed(i64),
    /// The session has moved on to a later transaction.
    #[error(
        "Cannot continue or start transaction {number}: a newer one with txnNumber {latest} has already started on this session"
    )]
    TransactionTooOld {
        /// The `txnNumber` of the request.
        number: i64,
        /// The session's latest `txnNumber`.
        latest: i64,
    },
    /// The transaction exceeds a size limit, and must be aborted.
    #[error("{0}")]
    TransactionTooLarge(String),
    /// The operation cannot be part of a transaction.
    #[error("{0}")]
    NotInTransaction(String),
    /// The change history does not reach back to the stream's position.
    #[error(
        "Resume of change stream was not possible: {0}. Open a new stream without a resume point; \
         --change-history-mib and --change-history-hours set the retention"
    )]
    HistoryLost(String),
    /// The change stream cannot continue, and resuming it would fail again.
    #[error("{0}")]
    StreamFailed(String),
    /// The resume token cannot be used.
    #[error("{0}")]
    InvalidResumeToken(&'static str),
    /// A change stream requires a pre-image or post-image that was not recorded.
    #[error(
        "Change stream was configured to require a {0} for all {events} events, but the {0} was not found \
         for event: a change to {1}; enable changeStreamPreAndPostImages on the collection",
        events = if *.0 == "post-image" { "update" } else { "update, delete and replace" }
    )]
    MissingImage(&'static str, Namespace),
    /// The cursor or backup has ended or expired.
    #[error("{0}")]
    CursorNotFound(String),
    /// Another operation is reading the cursor or backup.
    #[error("{0}")]
    CursorInUse(String),
    /// The cursor belongs to another collection.
    #[error("{0}")]
    ForeignCursor(String),
    /// The collection or index that the cursor reads was dropped.
    #[error("{0}")]
    SourceDropped(String),
    /// An index of the request, or its collection, was dropped during the build.
    #[error("Index build failed on {0}: the collection or one of the indexes was dropped")]
    IndexBuildAborted(Namespace),
    /// A client dropped or renamed the collection that `$out` was filling.
    #[error("$out cannot complete as the temp collection {0} was dropped while executing")]
    TemporaryCollectionGone(Namespace),
    /// Several indexes have the key pattern.
    #[error("{0}")]
    AmbiguousIndex(String),
    /// The limit on concurrent backups, which is the value, has been reached.
    #[error(
        "{0} backups are already running on this member; wait for one to finish, or use another member"
    )]
    TooManyBackups(usize),
    /// The fsync lock timed out waiting for running writes.
    #[error("Fsync lock timed out waiting for running writes")]
    LockTimeout,
    /// A bug, or an unexpected failure of the operating system.
    #[error("{0}")]
    Internal(String),
}

/// The reason why a transaction is not open, with its `txnNumber`. Applications match on these
/// messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MissingTransaction {
    /// This member aborted the transaction.
    #[error(
        "Transaction with {{ txnNumber: {0} }} has been aborted. It was canceled, a statement failed, it took too long, or the primary changed; run it again"
    )]
    Aborted(i64),
    /// This member has no record of the transaction.
    #[error(
        "Given transaction number {0} does not match any in-progress transactions. It was aborted, took too long, or the primary changed; run it again"
    )]
    Unknown(i64),
}

/// An exhausted resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Resource {
    /// The node's queue of proposals and reads.
    #[error("the server is overloaded: too many queued operations; try again later")]
    Queue,
    /// The number of open transactions.
    #[error(
        "too many open transactions (limit {OPEN_TRANSACTIONS_MAX}): commit or abort some, or try again later"
    )]
    Transactions,
    /// The memory of open transactions.
    #[error("open transactions have exhausted this node's transaction memory: try again later")]
    TransactionMemory,
    /// A majority of the voters whose checksum equals the leader's.
    #[error(
        "writes are suspended: the members' data differs, and no majority agrees with the leader; see `cstore status`"
    )]
    AgreeingMajority,
    /// File descriptors, of the process or of the system.
    #[error(
        "too many open files to read the change history: try again later, or raise the open-files limit"
    )]
    Descriptors,
}

impl Error {
    /// The cause.
    pub fn kind(&self) -> &ErrorKind {
        &self.kind
    }

    /// The cause, by value.
    pub fn into_kind(self) -> ErrorKind {
        *self.kind
    }

    /// Whether the error means that this member stopped leading or serving, so that a retry on
    /// another member may succeed.
    pub fn is_state_change(&self) -> bool {
        use ErrorKind::*;
        matches!(
            *self.kind,
            NotLeader
                | NotLeaderForRead
                | Recovering(_)
                | OutcomeUnknown
                | ShuttingDown
                | Storage(_)
        )
    }

    pub(crate) fn before_any_write(self) -> Self {
        Error {
            nothing_written: true,
            ..self
        }
    }

    pub(crate) fn invalid(kind: document::ErrorKind, message: impl Into<String>) -> Self {
        DocumentError::new(kind, message).into()
    }

    pub(crate) fn invalid_options(message: impl Into<String>) -> Self {
        Error::invalid(document::ErrorKind::InvalidOptions, message)
    }

    /// An error for an invalid request, with MongoDB's numeric error code.
    pub(crate) fn numbered(number: i32, message: impl Into<String>) -> Self {
        DocumentError::location(number, message).into()
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        ErrorKind::Internal(message.into()).into()
    }
}

impl From<ErrorKind> for Error {
    fn from(kind: ErrorKind) -> Self {
        use ErrorKind::*;
        Error {
            nothing_written: matches!(
                kind,
                NotLeader | NotLeaderForRead | ShuttingDown | Overloaded(_) | DiskFull(_)
            ),
            retry: matches!(kind, Overloaded(_)).then_some(Retry::Operation),
            kind: Box::new(kind),
        }
    }
}

impl From<node::EntryTooLarge> for Error {
    fn from(error: node::EntryTooLarge) -> Self {
        DocumentError::new(document::ErrorKind::BsonObjectTooLarge, error.to_string()).into()
    }
}

impl From<Resource> for Error {
    fn from(resource: Resource) -> Self {
        ErrorKind::Overloaded(resource).into()
    }
}

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Self {
        ErrorKind::Command(error).into()
    }
}

impl From<DocumentError> for Error {
    fn from(error: DocumentError) -> Self {
        CommandError::Document(error).into()
    }
}

impl From<bson::error::Error> for Error {
    fn from(error: bson::error::Error) -> Self {
        DocumentError::from(error).into()
    }
}

impl From<StorageFault> for Error {
    fn from(fault: StorageFault) -> Self {
        ErrorKind::Storage(Arc::new(fault)).into()
    }
}

impl From<FormatTooNew> for Error {
    fn from(FormatTooNew { needed, present }: FormatTooNew) -> Self {
        ErrorKind::FeatureLevel { needed, present }.into()
    }
}

impl From<QueryError> for Error {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Command(error) => error.into(),
            QueryError::Interrupted(InterruptReason::TimeLimit) => ErrorKind::TimeLimit.into(),
            QueryError::Interrupted(InterruptReason::Killed) => ErrorKind::CursorKilled.into(),
            QueryError::Storage(fault) => fault.into(),
        }
    }
}
