//! Atomic, durable changes to a directory store.
//!
//! An object is written to a temporary file in the root, synced, and renamed into place; then every
//! directory on its path is synced. The whole store must therefore be on one file system. Files get
//! mode 0600 and directories 0700.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tempfile::NamedTempFile;

use crate::key::RESERVED_PREFIX;

/// A temporary file that has not changed for this long was left by a crash.
const STALE_AGE: Duration = Duration::from_secs(24 * 3600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// The limit on attempts to move a file into place. An attempt fails if a concurrent `delete`
/// removes the newly created, still empty parent directory.
const RENAME_ATTEMPTS_MAX: usize = 1000;

#[derive(Clone, Copy)]
pub(super) enum IfExists {
    Replace,
    Keep,
}

pub(super) struct Root {
    pub(super) path: PathBuf,
    /// When the root's ancestors were last synced and its stale temporary files removed.
    prepared: Mutex<Option<Instant>>,
}

impl Root {
    pub(super) fn new(path: PathBuf) -> Root {
        let prepared = Mutex::new(None);
        Root { path, prepared }
    }

    /// If `error` was caused by a missing root directory, replaces it with a message that says so.
    pub(super) fn explain(&self, error: io::Error) -> io::Error {
        if error.kind() != ErrorKind::NotFound || self.path.exists() {
            return error;
        }
        let root = self.path.display();
        let message =
            format!("the directory {root} does not exist; create it, or mount its file system");
        io::Error::new(ErrorKind::NotFound, message)
    }

    pub(super) fn temporary_file(&self) -> io::Result<NamedTempFile> {
        self.prepare()?;
        let prefix = temporary_prefix();
        let mut builder = tempfile::Builder::new();
        builder
            .prefix(&prefix)
            .rand_bytes(12)
            .make_in(&self.path, |path| {
                File::options()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(path)
            })
    }

    /// Syncs a complete temporary file and moves it to `path`. Returns false if an existing object
    /// was kept instead.
    pub(super) fn publish(
        &self,
        mut file: NamedTempFile,
        path: &Path,
        if_exists: IfExists,
    ) -> io::Result<bool> {
        file.as_file().sync_all()?;
        let parent = path.parent().expect("an object is below the root");
        let mut attempts = 1;
        let is_written = loop {
            // Fail if the root vanished during the write; `create_directories` must not recreate
            // it.
            fs::metadata(&self.path)?;
            let result = match create_directories(parent) {
                Ok(()) => self.rename(file, path, if_exists),
                Err(error) => Err((error, file)),
            };
            let error;
            (error, file) = match result {
                Ok(is_written) => break is_written,
                Err(failure) => failure,
            };
            // `create_directories` can report `AlreadyExists` if the directory is removed
            // concurrently.
            let is_race = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists);
            if !is_race || attempts == RENAME_ATTEMPTS_MAX {
                return Err(error);
            }
            attempts += 1;
        };
        // Sync all parents, not only those created here: a concurrent writer may have created one
        // and not synced it yet.
        self.parents(path).try_for_each(sync_directory)?;
        Ok(is_written)
    }

    /// Removes the directories that deleting `paths` left empty, and makes the deletions durable.
    pub(super) fn prune_and_sync(&self, paths: &[PathBuf]) -> io::Result<()> {
        let parents: BTreeSet<&Path> = paths.iter().flat_map(|it| self.parents(it)).collect();
        // In reverse order, children come before their parents.
        for directory in parents.into_iter().rev() {
            if directory == self.path || fs::remove_dir(directory).is_err() {
                sync_directory(directory)?;
            }
        }
        Ok(())
    }

    /// The directories from the parent of `path` up to the root.
    fn parents<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        (path.ancestors().skip(1)).take_while(|it| it.starts_with(&self.path))
    }

    fn rename(
        &self,
        file: NamedTempFile,
        path: &Path,
        if_exists: IfExists,
    ) -> Result<bool, (io::Error, NamedTempFile)> {
        let result = match if_exists {
            IfExists::Replace => file.persist(path),
            // Uses a no-replace rename, with a hard link as the fallback.
            IfExists::Keep => file.persist_noclobber(path),
        };
        let Err(tempfile::PersistError { error, file }) = result else {
            return Ok(true);
        };
        let result = match (if_exists, error.kind()) {
            (IfExists::Replace, _) => Err(error),
            // After a retransmitted request, NFS can report `AlreadyExists` for the link that this
            // call created, so check whether `path` is our temporary file.
            (_, ErrorKind::AlreadyExists) => is_same_file(file.as_file(), path),
            _ if is_unsupported(&error) => self.rename_under_lock(file.path(), path),
            _ => Err(error),
        };
        result.map_err(|error| (error, file))
    }

    fn rename_under_lock(&self, from: &Path, to: &Path) -> io::Result<bool> {
        let path = self.path.join(format!("{RESERVED_PREFIX}.lock"));
        let lock = File::options()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path)?;
        lock.lock()?;
        if to.try_exists()? {
            return Ok(false);
        }
        fs::rename(from, to).map(|()| true)
    }

    fn prepare(&self) -> io::Result<()> {
        let mut prepared = self.prepared.lock().unwrap_or_else(PoisonError::into_inner);
        if prepared.is_some_and(|at| at.elapsed() < SWEEP_INTERVAL) && self.path.is_dir() {
            return Ok(());
        }
        *prepared = None;
        for ancestor in self.path.canonicalize()?.ancestors().skip(1) {
            match sync_directory(ancestor) {
                // An ancestor that this process cannot read was not created by it, and needs no
                // sync.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                result => result?,
            }
        }
        self.remove_stale_files();
        *prepared = Some(Instant::now());
        Ok(())
    }

    /// Ignores errors: a stale file only wastes space, and the next sweep tries again.
    fn remove_stale_files(&self) {
        let prefix = temporary_prefix();
        for entry in fs::read_dir(&self.path).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(&prefix)
                && let Ok(modified) = entry.metadata().and_then(|it| it.modified())
                && modified.elapsed().is_ok_and(|age| age > STALE_AGE)
            {
                fs::remove_file(entry.path()).ok();
            }
        }
    }
}

fn temporary_prefix() -> String {
    format!("{RESERVED_PREFIX}-")
}

fn create_directories(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Whether the error means that the file system supports neither hard links nor a no-replace
/// rename.
fn is_unsupported(error: &io::Error) -> bool {
    const MACOS_ENOTSUP: i32 = 45;
    // FAT file systems report this as `PermissionDenied`.
    matches!(
        error.kind(),
        ErrorKind::Unsupported | ErrorKind::PermissionDenied
    ) || (cfg!(target_os = "macos") && error.raw_os_error() == Some(MACOS_ENOTSUP))
}

fn is_same_file(file: &File, path: &Path) -> io::Result<bool> {
    let (ours, theirs) = (file.metadata()?, fs::symlink_metadata(path)?);
    if theirs.is_dir() {
        return Err(ErrorKind::IsADirectory.into());
    }
    Ok(ours.nlink() > 1 && ours.ino() == theirs.ino())
}

fn sync_directory(path: &Path) -> io::Result<()> {
    let result = File::open(path).and_then(|directory| directory.sync_all());
    result.or_else(|error| match error.kind() {
        // There is nothing to sync, for example after a concurrent `delete`.
        ErrorKind::NotFound | ErrorKind::NotADirectory => Ok(()),
        // Some network and read-only file systems cannot sync a directory.
        ErrorKind::InvalidInput | ErrorKind::Unsupported | ErrorKind::ReadOnlyFilesystem => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn the_fallback_for_file_systems_without_links_has_one_winner() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = Root::new(directory.path().to_owned());
        let path = root.path.join("claim");
        let claim = |writer: u8| {
            let mut file = root.temporary_file().expect("a file");
            file.write_all(&[writer]).expect("written");
            let won = root.rename_under_lock(file.path(), &path);
            won.expect("no error").then_some(writer)
        };
        let winners: Vec<u8> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..8).map(|n| scope.spawn(move || claim(n))).collect();
            let results = threads.into_iter().map(|it| it.join().expect("no panic"));
            results.flatten().collect()
        });
        assert_eq!(fs::read(&path).expect("readable"), winners);
    }
}
