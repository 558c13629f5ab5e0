//! The `initializing` file, which records that the first initialization has begun and not finished.
//!
//! The file is synced before the node writes its identity file, and is removed before the first
//! client is served. It lists the scripts that have succeeded, each name followed by a slash. A
//! name that a torn write left without its slash does not count, so that script runs again.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use platform::{Disk, OsDisk};

use super::InitdbError;

/// The progress of one data directory's first initialization.
pub(super) struct Progress {
    data_dir: PathBuf,
    path: PathBuf,
}

impl Progress {
    pub fn of(data_dir: &Path) -> Progress {
        Progress {
            data_dir: data_dir.to_owned(),
            path: data_dir.join(node::INITIALIZING_FILE),
        }
    }

    pub fn is_pending(&self) -> bool {
        self.path.exists()
    }

    /// Creates the file, or keeps it with its content if an earlier attempt created it.
    pub fn begin(&self) -> Result<(), InitdbError> {
        self.update(|| {
            OsDisk.create_dir_all(&self.data_dir)?;
            self.append(&[])
        })
    }

    pub fn has_run(&self, script: &OsStr) -> bool {
        let names = fs::read(&self.path).unwrap_or_default();
        let mut names = names.split_inclusive(|byte| *byte == b'/');
        names.any(|name| name.strip_suffix(b"/") == Some(script.as_bytes()))
    }

    pub fn record(&self, script: &OsStr) -> Result<(), InitdbError> {
        self.update(|| self.append(&[script.as_bytes(), b"/"].concat()))
    }

    pub fn finish(&self) -> Result<(), InitdbError> {
        if !self.is_pending() {
            return Ok(());
        }
        self.update(|| fs::remove_file(&self.path))
    }

    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut file = File::options().create(true).append(true).open(&self.path)?;
        file.write_all(bytes)?;
        file.sync_all()
    }

    fn update(&self, change: impl FnOnce() -> io::Result<()>) -> Result<(), InitdbError> {
        let synced = change().and_then(|()| OsDisk.sync_dir(&self.data_dir));
        synced.map_err(|source| InitdbError::Progress {
            path: self.path.clone(),
            source,
        })
    }
}
