//! The data directory (`--dbpath`). It is checked and locked before anything is written, including
//! the log file.
//!
//! mongod mode adds three entries to a data directory. `mongod.lock` is locked while the server
//! runs and holds its process ID, as scripts expect. [`node::SHARED_MARKER`] makes the node accept
//! unrelated files in the directory, and records the peer port so that it survives restarts. An
//! empty `journal/` shows entry point scripts that the directory is initialized.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::{SHARED_MARKER, StartError};
use rustix::process::{Pid, Signal, kill_process};

use super::error::Error;

const LOCK: &str = "mongod.lock";
/// Of the names that scripts look for, the only one that no release takes for MongoDB's data. It is
/// a directory because mongod crashes on a file of this name.
const JOURNAL: &str = "journal";
const LOCK_POLL_PERIOD: Duration = Duration::from_millis(20);

/// A data directory that this process has locked.
pub(super) struct DataDirectory {
    path: PathBuf,
    /// The `mongod.lock` file. It stays open until the process exits, so that `--shutdown` returns
    /// only once the ports and the node's own lock are free too.
    lock: ManuallyDrop<File>,
}

impl DataDirectory {
    /// Checks and locks the directory, and creates the marker file. A rejected directory is left
    /// unchanged.
    pub fn claim(path: &Path) -> Result<DataDirectory, Error> {
        let is_marked = check(path)?;
        let directory = DataDirectory::lock(path)?;
        if !is_marked {
            File::create(path.join(SHARED_MARKER)).map_err(|error| unwritable(path, &error))?;
        }
        Ok(directory)
    }

    /// Checks the directory, and locks it if it has a `mongod.lock`. Creates nothing.
    pub fn lock_if_used(path: &Path) -> Result<Option<DataDirectory>, Error> {
        check(path)?;
        let is_used = path.join(LOCK).exists();
        is_used.then(|| DataDirectory::lock(path)).transpose()
    }

    fn lock(path: &Path) -> Result<DataDirectory, Error> {
        let shown = path.display();
        let failed = |error: io::Error| unwritable(path, &error);
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(false);
        let mut lock = options.open(path.join(LOCK)).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Error::Data(format!(
                "another server is already running on {shown}; stop it, or choose another --dbpath"
            )),
            TryLockError::Error(error) => failed(error),
        })?;
        lock.set_len(0).map_err(failed)?;
        // Best effort: only `--shutdown` needs the process ID, and a full disk must not prevent a
        // restart.
        let _ = lock.write_all(format!("{}\n", std::process::id()).as_bytes());
        Ok(DataDirectory {
            path: path.to_owned(),
            lock: ManuallyDrop::new(lock),
        })
    }

    /// Creates `journal/`. Best effort, because a full disk must not prevent a restart.
    pub fn mark_used(&self) {
        let _ = std::fs::create_dir(self.path.join(JOURNAL));
    }

    /// The recorded peer port, if it was recorded for the client port `port`.
    pub fn peer_port(&self, port: u16) -> Option<u16> {
        let text = std::fs::read_to_string(self.path.join(SHARED_MARKER)).ok()?;
        let value = text.strip_prefix(&format!("port={port}\npeer_port="))?;
        value.strip_suffix('\n')?.parse().ok().filter(|it| *it != 0)
    }

    /// Records the peer port for the next start. The file is not synced, because losing it is
    /// harmless: a member may change its peer port.
    pub fn record_peer_port(&self, port: u16, peer_port: u16) -> Result<(), Error> {
        if self.peer_port(port) == Some(peer_port) {
            return Ok(());
        }
        let path = self.path.join(SHARED_MARKER);
        std::fs::write(&path, format!("port={port}\npeer_port={peer_port}\n"))
            .map_err(|error| Error::Data(format!("cannot write {}: {error}", path.display())))
    }
}

impl Drop for DataDirectory {
    /// Empties `mongod.lock`, which indicates a clean exit. Only the file lock shows reliably
    /// whether a server is running.
    fn drop(&mut self) {
        let _ = self.lock.set_len(0);
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Error {
    Error::Data(format!(
        "cannot write to --dbpath {}: {error}",
        path.display()
    ))
}

/// `--shutdown`: stops the server that runs on `path`, and waits until the server has released its
/// lock.
pub(super) fn shut_down(path: &Path) -> Result<(), Error> {
    let absent = || {
        Error::Setup(format!(
            "no server is running on --dbpath {}",
            path.display()
        ))
    };
    let lock = File::open(path.join(LOCK)).map_err(|_| absent())?;
    let is_held = || matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
    // If the file is not locked, its process ID is stale and may belong to another process by now.
    if !is_held() {
        return Err(absent());
    }
    let id = io::read_to_string(&lock)
        .ok()
        .and_then(|text| text.trim().parse::<i32>().ok());
    let id = id
        .filter(|id| *id > 0)
        .and_then(Pid::from_raw)
        .ok_or_else(absent)?;
    if is_unrelated(id, &lock) {
        return Err(Error::Setup(format!(
            "the server on --dbpath {} runs in another container or on another machine; stop it there",
            path.display()
        )));
    }
    let _ = writeln!(
        io::stdout(),
        "Killing process with pid: {}",
        id.as_raw_nonzero()
    );
    kill_process(id, Signal::TERM)
        .map_err(|error| Error::Setup(format!("cannot stop the server: {error}")))?;
    while is_held() {
        std::thread::sleep(LOCK_POLL_PERIOD);
    }
    Ok(())
}

/// Whether `/proc` shows that `process` does not have `lock` open. This detects a server in another
/// PID namespace, whose ID (usually 1) names a different process here.
fn is_unrelated(process: Pid, lock: &File) -> bool {
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", process.as_raw_nonzero()));
    let (Ok(mut descriptors), Ok(lock)) = (descriptors, lock.metadata()) else {
        return false;
    };
    let is_other = |descriptor: io::Result<std::fs::DirEntry>| match descriptor
        .and_then(|it| it.path().metadata())
    {
        Ok(file) => (file.dev(), file.ino()) != (lock.dev(), lock.ino()),
        Err(error) => error.kind() != io::ErrorKind::PermissionDenied,
    };
    descriptors.all(is_other)
}

/// Rejects a directory that cannot be used. Returns whether it contains `SHARED_MARKER`.
fn check(path: &Path) -> Result<bool, Error> {
    let shown = path.display();
    let entries = std::fs::read_dir(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Error::Data(format!(
            "data directory {shown} not found; create it, or set --dbpath (storage.dbPath)"
        )),
        _ => Error::Data(format!("cannot read --dbpath {shown}: {error}")),
    })?;
    let names = entries
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned());
    let names: Vec<String> = names.collect();
    let names = names.iter().map(String::as_str);
    // Check each name separately, to also reject a directory that has both our files and MongoDB's:
    // MongoDB's data may be the newer.
    if names
        .clone()
        .any(|name| node::is_mongodb(std::iter::once(name)))
    {
        let path = path.to_owned();
        return Err(Error::Data(StartError::MongoDb { path }.to_string()));
    }
    let mut clashing = names.clone().filter(|name| node::is_ours(name));
    if node::is_foreign(names.clone().filter(|name| *name != LOCK))
        && let Some(name) = clashing.next()
    {
        return Err(Error::Data(format!(
            "{shown} is not a data directory, and contains {name}, which the server would \
             overwrite; choose another --dbpath"
        )));
    }
    Ok(names.into_iter().any(|name| name == SHARED_MARKER))
}
