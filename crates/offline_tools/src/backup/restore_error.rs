//! Errors of a restore.

use std::io::ErrorKind;
use std::path::PathBuf;

use node::{ArchiveError, StartError};
use state_machine::StorageFault;
use storage_engine::ReceiveError;
use write_ahead_log::WalError;

use super::BackupError;

/// A failed restore.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup is unreadable or corrupt.
    #[error("the backup: {0}")]
    Backup(#[from] BackupError),
    /// The archive is unreadable or lacks the requested entries.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The checkpoint is corrupt, or its tables could not be written.
    #[error(transparent)]
    Checkpoint(#[from] ReceiveError),
    /// The source of a base backup or of the WAL to replay has failed.
    #[error(transparent)]
    Source(Box<dyn std::error::Error + Send + Sync>),
    /// The data directory is not empty.
    #[error(
        "{path} is not empty (found {found:?}): a restore never overwrites data; use another --data-dir"
    )]
    NotEmpty {
        /// The data directory.
        path: PathBuf,
        /// One of its entries.
        found: String,
    },
    /// A restored collection's hash differs from the backup's.
    #[error(
        "the hash of {namespace} after the restore differs from the backup: this machine's disk \
         or memory may be failing"
    )]
    OtherContent {
        /// The collection.
        namespace: String,
    },
    /// This release cannot apply an archived entry.
    #[error("archived entry {index}: {what}")]
    Entry {
        /// Its log index.
        index: u64,
        /// The problem.
        what: String,
    },
    /// The directory could not be written.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// The new engine could not be written.
    #[error(transparent)]
    Engine(#[from] StorageFault),
    /// The new WAL could not be written.
    #[error(transparent)]
    Log(#[from] WalError),
}

impl RestoreError {
    /// Whether the machine has failed, as with a full disk, while the backup and the files restored
    /// so far may be intact.
    pub fn is_local_io(&self) -> bool {
        match self {
            Self::Checkpoint(ReceiveError::Io(source))
            | Self::Directory(StartError::Io { source, .. })
            | Self::Engine(StorageFault::Io { source, .. }) => source.kind() != ErrorKind::NotFound,
            Self::Engine(StorageFault::DiskFull { .. } | StorageFault::Stopped { .. })
            | Self::Log(_) => true,
            _ => false,
        }
    }
}
