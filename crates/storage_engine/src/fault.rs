//! What can go wrong on this machine alone.

use std::io;
use std::path::{Path, PathBuf};

/// This machine's storage failed. The node must stop answering; never retried.
#[derive(Debug, thiserror::Error)]
pub enum StorageFault {
    /// Reading or writing failed.
    #[error("storage engine in {}: {action} failed: {source}", dir.display())]
    Io {
        /// The engine's directory.
        dir: PathBuf,
        /// What was being done.
        action: &'static str,
        /// The operating system's answer.
        source: io::Error,
    },
    /// A file is missing or its content is wrong.
    #[error(
        "storage engine in {} is corrupt: {action} found {detail}", dir.display()
    )]
    Damaged {
        /// The engine's directory.
        dir: PathBuf,
        /// What was being done.
        action: &'static str,
        /// What was found.
        detail: String,
    },
    /// The disk is full. Nothing is lost, and it is tried again.
    #[error("{what}")]
    DiskFull {
        /// What was tried, where, and the operating system's answer.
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
    /// The caller of a bulk load broke its rules.
    #[error("bulk load into {}: {detail}", dir.display())]
    BulkLoad {
        /// The engine's directory.
        dir: PathBuf,
        /// What was wrong.
        detail: &'static str,
    },
}

impl StorageFault {
    /// Whether what was written cannot be read back: to be repaired from a copy, not by trying
    /// again.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    /// Whether the disk is full, and nothing else is wrong.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }

    /// Whether a file could not be opened for lack of descriptors.
    pub fn is_descriptor_shortage(&self) -> bool {
        matches!(self, Self::Io { source, .. } if platform::is_descriptor_shortage(source))
    }

    /// The same fault, for a second hearer.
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

/// Names the directory in every fault.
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

    /// Corruption, or else the disk's answer.
    pub fn fault(&self, action: &'static str, error: io::Error) -> StorageFault {
        if crate::files::is_corruption(&error) {
            return self.damaged(action, error.to_string());
        }
        self.io(action, error)
    }
}
