//! The errors of a read.

use document::DocumentError;
use state_machine::{CommandError, StorageFault};

/// A read failed.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The request, or a document that it read, is invalid. Every member returns the same error.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// `maxTimeMS` passed, or the operation was killed.
    #[error("operation was interrupted: {0:?}")]
    Interrupted(InterruptReason),
    /// This member's storage failed; it must stop serving and exit.
    #[error(transparent)]
    Storage(#[from] StorageFault),
}

impl From<DocumentError> for QueryError {
    fn from(error: DocumentError) -> Self {
        QueryError::Command(CommandError::from(error))
    }
}

/// Why a read must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InterruptReason {
    /// The operation's `maxTimeMS` has passed.
    TimeLimit,
    /// The operation or its cursor was killed, or its client disconnected.
    Killed,
}
