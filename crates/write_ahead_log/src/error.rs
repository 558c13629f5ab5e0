//! Why the log cannot go on.

use std::io;
use std::path::{Path, PathBuf};

use crate::Damage;

/// Why the log cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The disk failed.
    #[error("WAL: {action} {} failed: {source}", path.display())]
    Io {
        /// What was being done.
        action: &'static str,
        /// To which file.
        path: PathBuf,
        /// The operating system's answer.
        source: io::Error,
    },
    /// The disk is full. Nothing is lost: what was buffered stays buffered, and the call can be repeated.
    #[error("WAL: no space to {action} {}: {source}", path.display())]
    DiskFull {
        /// What was being done.
        action: &'static str,
        /// To which file.
        path: PathBuf,
        /// The operating system's answer.
        source: io::Error,
    },
    /// Bytes that had been synced are not what was written. Nothing was changed.
    #[error(
        "WAL segment {} is corrupt at offset {}: {}. These bytes had been synced and may have \
         been acknowledged, so nothing was truncated", .0.segment.display(), .0.offset, .0.detail
    )]
    Damaged(Damage),
    /// An earlier write or sync failed.
    #[error("WAL stopped after an earlier failure ({first}); restart the process to recover")]
    Poisoned {
        /// The earlier failure.
        first: String,
    },
    /// The payload is longer than the limit.
    #[error("WAL record of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// Its length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The log was begun for another directory. Nothing was changed.
    #[error(
        "the WAL in {} belongs to another data directory (id {found:016x}, expected \
         {expected:016x}): restore this directory's own WAL", dir.display()
    )]
    Foreign {
        /// The log's directory.
        dir: PathBuf,
        /// What its segments say.
        found: u64,
        /// What they should.
        expected: u64,
    },
    /// Written by a newer version of this program.
    #[error("WAL segment {} has format version {found}, but this version supports up to {known}: use a newer cstore", segment.display())]
    Version {
        /// The segment file.
        segment: PathBuf,
        /// Its version.
        found: u32,
        /// Ours.
        known: u32,
    },
}

impl WalError {
    /// Whether the disk is full, and nothing else is wrong.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }

    /// Wraps the error of an operation that takes disk space and can be repeated: a full disk is no failure
    /// of it. Never of a sync, whatever it says.
    pub(crate) fn taking_space(
        action: &'static str,
        path: &Path,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull {
                action,
                path,
                source,
            },
            _ => Self::Io {
                action,
                path,
                source,
            },
        }
    }

    /// Wraps an I/O error, for `map_err`.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io {
            action,
            path,
            source,
        }
    }
}
