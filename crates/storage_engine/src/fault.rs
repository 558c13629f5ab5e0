//! Storage errors, which are local to one member.

use std::io;
use std::path::{Path, PathBuf};

/// A local storage failure. Except for a full disk, it is not retried and the node must stop
/// serving.
#[derive(Debug, thiserror::Error)]
pub enum StorageFault {
    /// Reading or writing failed.
    #[error("storage engine in {}: {action} failed: {source}", dir.display())]
    Io {
        /// The engine's directory.
        dir: PathBuf,
        /// The operation that failed.
        action: &'static str,
        /// The operating system error.
        source: io::Error,
    },
    /// A file is missing or its content is wrong.
    #[error(
        "storage engine in {} is corrupt: {action} found {detail}", dir.display()
    )]
    Damaged {
        /// The engine's directory.
        dir: PathBuf,
        /// The operation that detected the corruption.
        action: &'static str,
        /// A description of the corruption.
        detail: String,
    },
    /// The disk is full. No data is lost, and the operation is retried.
    #[error("{what}")]
    DiskFull {
        /// The operation, the directory and the operating system error.
        what: String,
    },
    /// An earlier fault stopped the engine.
    #[error("storage engine in {} stopped after an earlier fault: {first}", dir.display())]
    Stopped {
        /// The engine's directory.
        dir: PathBuf,
        /// The earlier fault.
        first: String,
    },
    /// The caller violated the contract of a bulk load.
    #[error("bulk load into {}: {detail}", dir.display())]
    BulkLoad {
        /// The engine's directory.
        dir: PathBuf,
        /// The violation.
        detail: &'static str,
    },
}

impl StorageFault {
    /// Whether stored data is corrupt. It must be repaired from a copy; a retry does not help.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    /// Whether the only problem is a full disk.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }

    /// Whether a file could not be opened for lack of descriptors.
    pub fn is_descriptor_shortage(&self) -> bool {
        matches!(self, Self::Io { source, .. } if platform::is_descriptor_shortage(source))
    }

    /// Duplicates the fault for a second recipient, since `io::Error` is not `Clone`.
    pub(crate) fn copy(&self) -> Self {
        match self {
            Self::Io {
                dir,
                action,
                source,
            } => Self::Io {
                dir: dir.clone(),
                action,
                source: io::Error::new(source.kind(), source.to_string()),
            },
            Self::Damaged {
                dir,
                action,
                detail,
            } => Self::Damaged {
                dir: dir.clone(),
                action,
                detail: detail.clone(),
            },
            Self::DiskFull { what } => Self::DiskFull { what: what.clone() },
            Self::Stopped { dir, first } => Self::Stopped {
                dir: dir.clone(),
                first: first.clone(),
            },
            Self::BulkLoad { dir, detail } => Self::BulkLoad {
                dir: dir.clone(),
                detail,
            },
        }
    }
}

/// Builds faults that include the engine's directory.
#[derive(Clone)]
pub(crate) struct FaultContext {
    dir: std::sync::Arc<Path>,
}

impl FaultContext {
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.into() }
    }

    pub fn io(&self, action: &'static str, source: io::Error) -> StorageFault {
        StorageFault::Io {
            dir: self.dir.to_path_buf(),
            action,
            source,
        }
    }

    pub fn damaged(&self, action: &'static str, detail: impl Into<String>) -> StorageFault {
        StorageFault::Damaged {
            dir: self.dir.to_path_buf(),
            action,
            detail: detail.into(),
        }
    }

    /// Classifies `error` as corruption or as an I/O failure.
    pub fn fault(&self, action: &'static str, error: io::Error) -> StorageFault {
        if crate::files::is_corruption(&error) {
            return self.damaged(action, error.to_string());
        }
        self.io(action, error)
    }
}
