//! Copies a data directory without changing it.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::failed;
use crate::progress::{Phase, Progress};
use crate::{Error, Result};

/// Entries of the top level that hold no data.
const SKIPPED: [&str; 2] = ["diagnostic.data", "lost+found"];
const CATALOG_FILES: [&str; 3] = ["WiredTiger", "WiredTiger.wt", "_mdb_catalog.wt"];
/// MongoDB nests its files three levels deep; more than this means a cycle of symbolic links.
const DEPTH_MAX: usize = 16;
/// The progress is updated after this many bytes.
const STEP_BYTES: u64 = 64 << 20;

/// A data directory on which no mongod runs.
pub(super) struct Original {
    path: PathBuf,
    /// Relative paths. Each directory precedes its contents.
    directories: Vec<PathBuf>,
    files: Vec<PathBuf>,
    bytes: u64,
    /// Keeps a mongod from starting on the directory until the copy is complete.
    _lock: Option<File>,
}

impl Original {
    pub fn open(path: &Path, work_dir: &Path) -> Result<Original> {
        let absolute = |it: &Path| it.canonicalize().map_err(|error| failed(it, error));
        let path = absolute(path)?;
        if absolute(work_dir)?.starts_with(&path) {
            return Err(failed(
                work_dir,
                "--work-dir must be outside the data directory",
            ));
        }
        fs::read_dir(&path).map_err(|error| failed(&path, error))?;
        // Without this check, mongod would create an empty database, which would migrate as equal.
        let has = |name: &&str| path.join(name).exists();
        let is_mmap = ["local.ns", "local/local.ns"].iter().any(has);
        if let Some(missing) = CATALOG_FILES.iter().find(|it| !has(it) && !is_mmap) {
            let reason = format!("this is not a MongoDB data directory: it has no file {missing}");
            return Err(failed(&path, reason));
        }
        let mut original = Original {
            _lock: lock(&path.join("mongod.lock"))?,
            path,
            directories: Vec::new(),
            files: Vec::new(),
            bytes: 0,
        };
        original.list(Path::new(""))?;
        Ok(original)
    }

    /// Symbolic links are followed, because mongod would write through a copied link.
    fn list(&mut self, relative: &Path) -> Result<()> {
        let directory = self.path.join(relative);
        if relative.components().count() > DEPTH_MAX {
            return Err(failed(&directory, "the directories are nested too deeply"));
        }
        self.directories.push(relative.to_owned());
        for entry in fs::read_dir(&directory).map_err(|error| failed(&directory, error))? {
            let entry = entry.map_err(|error| failed(&directory, error))?;
            let name = relative.join(entry.file_name());
            if SKIPPED.iter().any(|it| name == Path::new(it)) {
                continue;
            }
            let about = fs::metadata(entry.path()).map_err(|error| failed(&entry.path(), error))?;
            if about.is_dir() {
                self.list(&name)?;
            } else if about.is_file() {
                self.bytes += about.len();
                self.files.push(name);
            }
        }
        Ok(())
    }

    pub fn copy_to(self, target: &Path, progress: &Progress<'_>) -> Result<()> {
        progress.update(|status| (status.bytes, status.bytes_total) = (0, self.bytes));
        progress.enter(Phase::CopyingFiles);
        let explain = |name: &Path, error: io::Error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::Failed(format!(
                "{} has no room for a copy of the data directory ({} MiB); choose another --work-dir",
                target.ancestors().nth(2).unwrap_or(target).display(),
                self.bytes.div_ceil(1 << 20)
            )),
            _ => failed(&self.path.join(name), format!("cannot copy it: {error}")),
        };
        for name in &self.directories {
            fs::create_dir(target.join(name)).map_err(|error| explain(name, error))?;
        }
        for name in &self.files {
            copy_file(&self.path.join(name), &target.join(name), progress)
                .map_err(|error| explain(name, error))?;
        }
        Ok(())
    }
}

/// Takes the lock that a running mongod holds.
fn lock(path: &Path) -> Result<Option<File>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(|error| failed(path, error))?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(failed(
            path,
            "a mongod is running on this directory; stop it, or migrate from it with --from",
        )),
        // Without locks, only a clean shutdown, which empties the file, proves that none runs.
        Err(TryLockError::Error(_)) if file.metadata().is_ok_and(|it| it.len() == 0) => Ok(None),
        Err(TryLockError::Error(error)) => Err(failed(
            path,
            format!("cannot tell whether a mongod is running on this directory: {error}"),
        )),
    }
}

/// Unlike `fs::copy`, this makes the copy of a read-only file writable.
fn copy_file(from: &Path, to: &Path, progress: &Progress<'_>) -> io::Result<()> {
    let (from, mut to) = (File::open(from)?, File::create_new(to)?);
    loop {
        let count = io::copy(&mut (&from).take(STEP_BYTES), &mut to)?;
        progress.update(|status| status.bytes += count);
        if count < STEP_BYTES {
            return Ok(());
        }
    }
}
