//! Errors of a repository. Each names the object or the entries that it is about.

use std::path::PathBuf;

use crate::names::{BackupName, format_time};

/// A failure to read or write a repository.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed, or an object is missing.
    #[error(transparent)]
    Store(#[from] object_storage::Error),
    /// The key file is unusable.
    #[error("the key file {}: {reason}", path.display())]
    KeyFile {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
    /// An object does not have the content that was written.
    #[error("{url} is corrupt or was altered: {reason}")]
    Altered {
        /// The object.
        url: String,
        /// The mismatch.
        reason: &'static str,
    },
    /// An object does not fit the key, or the absence of one.
    #[error("{url} {reason}")]
    WrongKey {
        /// The object.
        url: String,
        /// How it differs.
        reason: &'static str,
    },
    /// Written by a newer release.
    #[error("{url} has format {found}, which this version cannot read; use a newer cstore")]
    Newer {
        /// The object.
        url: String,
        /// Its format version.
        found: u8,
    },
    /// The repository has no backup, or not the requested one.
    #[error("{url} contains no {wanted}")]
    NoBackup {
        /// The repository.
        url: String,
        /// A description such as "complete backup".
        wanted: String,
    },
    /// The location is one level too deep.
    #[error("{url} is the directory of one cluster; use its parent, which is the repository")]
    ClusterDirectory {
        /// The location.
        url: String,
    },
    /// A backup is from before or after a rollback that the WAL does not share.
    #[error(
        "backup {backup} belongs to another history of the cluster than {segment}; restore it \
         without the WAL (--backup {backup} --to-index {}), or choose another one with --backup",
        backup.index
    )]
    ForeignBackup {
        /// The backup.
        backup: BackupName,
        /// The segment whose entry at the backup's index differs.
        segment: String,
    },
    /// The recovery target is before all backups.
    #[error(
        "the requested point is before the earliest usable backup, which was taken at {} (entry {index})",
        format_time(*taken_ms)
    )]
    TooEarly {
        /// That backup's time.
        taken_ms: i64,
        /// Its log index.
        index: u64,
    },
    /// A restore could use the backups of several clusters.
    #[error("{url} contains backups of several clusters; choose one with --cluster-id: {clusters}")]
    SeveralClusters {
        /// The repository.
        url: String,
        /// Their ids and latest backups.
        clusters: String,
    },
    /// Entries are missing between two segments.
    #[error(
        "the WAL has a gap: entries {from} to {to} are missing before {next}; an earlier backup \
         can be restored only up to entry {} (--to-index)", from - 1
    )]
    Gap {
        /// The first missing entry.
        from: u64,
        /// The last missing entry.
        to: u64,
        /// The segment after the gap.
        next: String,
    },
    /// The WAL ends before the requested index.
    #[error("the WAL ends at entry {last}, before the requested entry {asked}")]
    Ends {
        /// The last entry.
        last: u64,
        /// The requested one.
        asked: u64,
    },
    /// The cluster was rolled back, or a copy of it writes to the same repository.
    #[error(
        "{url} has entry {index} of another history of this cluster, as after cstore recover or \
         the start of an old copy; set backup_to to a new prefix"
    )]
    OtherHistory {
        /// The cluster's directory in the repository.
        url: String,
        /// An entry that the member's log lacks, or has with another content.
        index: u64,
    },
    /// A backup file is invalid, or could not be written.
    #[error(transparent)]
    File(#[from] offline_tools::BackupError),
    /// The new data directory could not be built.
    #[error(transparent)]
    Restore(#[from] offline_tools::RestoreError),
    /// The member or the machine failed.
    #[error("{0}")]
    Local(String),
}

impl Error {
    pub(crate) fn local(cause: impl ToString) -> Self {
        Error::Local(cause.to_string())
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Error::Store(object_storage::Error::NotFound { .. }))
    }
}
