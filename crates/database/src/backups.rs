//! Backups in progress on this node. Each has a low-priority thread that exports one version of the
//! state in chunks, at most a few chunks ahead of its client.
//!
//! An open backup pins its version, so the number of backups and their idle time are limited. Only
//! one command at a time may use a backup.
//!
//! A backup is *abandoned* once the client that last used it has disconnected. It then yields its
//! slot to a new backup that finds none free. It does not end at once, because a driver may continue
//! it on another connection of its pool.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use node::Notices;
use parking_lot::Mutex;
use platform::panics;
use state_machine::{Export, StorageFault, into_pieces};
use tokio::sync::mpsc;

use crate::{Error, ErrorKind, Runtime, containment};

/// The limit on concurrent backups per node.
const BACKUPS_MAX: usize = 4;
/// The number of chunks that may be exported ahead of the client. A chunk is about 256 KiB before
/// compression, or one large document.
const READY_CHUNKS_MAX: usize = 2;
/// No further chunk is added to a reply that has reached this size.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// A backup that is idle for this long is aborted.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Exports run at a lower priority than client requests.
const NICENESS: i32 = 10;

type Chunks = mpsc::Receiver<Result<Vec<u8>, StorageFault>>;

struct Idle {
    chunks: Chunks,
    expires: Instant,
    /// The id of the connection that last used the backup; `None` if it is abandoned.
    connection: Option<i64>,
}

/// The backups of one node.
pub struct Backups {
    runtime: Runtime,
    /// The open backups by id. The value is `None` while a command is using the backup.
    open: Mutex<BTreeMap<i64, Option<Idle>>>,
    last_id: AtomicI64,
}

impl Backups {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Backups {
            runtime,
            open: Mutex::default(),
            last_id: AtomicI64::new(0),
        }
    }

    /// Starts a backup and returns its id.
    pub fn begin(&self, export: Export, connection: i64, notices: &Notices) -> Result<i64, Error> {
        let mut open = self.open.lock();
        if open.len() >= BACKUPS_MAX {
            let abandoned = open.iter().filter_map(|(id, backup)| {
                let idle = backup.as_ref().filter(|idle| idle.connection.is_none())?;
                Some((idle.expires, *id))
            });
            let (_, oldest) = abandoned
                .min()
                .ok_or(ErrorKind::TooManyBackups(BACKUPS_MAX))?;
            open.remove(&oldest);
        }
        let (sender, chunks) = mpsc::channel(READY_CHUNKS_MAX);
        let notices = notices.clone();
        let spawned = std::thread::Builder::new()
            .name("backup".to_owned())
            .spawn(move || {
                // Best effort: the backup also works at normal priority.
                let _ = platform::lower_thread_priority(NICENESS);
                if let Err(panic) = panics::catch(|| send(export, &sender)) {
                    containment::tell(&notices, "a backup", &panic);
                }
            });
        spawned.map_err(|error| {
            let what = format!("cannot start a thread for the backup: {error}");
            Error::internal(what)
        })?;
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        open.insert(id, Some(self.idle(chunks, connection)));
        Ok(id)
    }

    /// Returns the next chunks or pieces of chunks, at least one. A finished backup is removed.
    pub async fn next(&self, id: i64, connection: i64) -> Result<Vec<Vec<u8>>, Error> {
        let idle = match self.open.lock().get_mut(&id) {
            None => return Err(unknown(id)),
            Some(place) => place.take(),
        };
        let Some(Idle { mut chunks, .. }) = idle else {
            return Err(ErrorKind::CursorInUse(format!(
                "backup {id} is being read by another command"
            ))
            .into());
        };
        // Cancelling this command aborts the backup.
        let mut guard = ForgetGuard {
            backups: self,
            id,
            armed: true,
        };
        let Some(first) = chunks.recv().await else {
            return Err(unknown(id));
        };
        let mut ready = vec![first?];
        let mut bytes = ready[0].len();
        while bytes < REPLY_BYTES_MAX
            && let Ok(chunk) = chunks.try_recv()
        {
            let chunk = chunk?;
            bytes += chunk.len();
            ready.push(chunk);
        }
        if !(chunks.is_closed() && chunks.is_empty()) {
            guard.armed = false;
            // Another command may have aborted the backup meanwhile.
            if let Some(place) = self.open.lock().get_mut(&id) {
                *place = Some(self.idle(chunks, connection));
            }
        }
        Ok(ready)
    }

    /// Aborts a backup. Returns whether it existed.
    pub fn end(&self, id: i64) -> bool {
        self.open.lock().remove(&id).is_some()
    }

    /// Abandons the backups that were last used on a connection that has closed.
    pub fn abandon(&self, connection: i64) {
        for idle in self.open.lock().values_mut().flatten() {
            if idle.connection == Some(connection) {
                idle.connection = None;
            }
        }
    }

    /// Aborts the backups that have been idle for too long.
    pub fn close_idle(&self) {
        self.open.lock().retain(|_, backup| {
            backup
                .as_ref()
                .is_none_or(|idle| self.runtime.now() < idle.expires)
        });
    }

    fn idle(&self, chunks: Chunks, connection: i64) -> Idle {
        Idle {
            chunks,
            expires: self.runtime.now() + IDLE_MAX,
            connection: Some(connection),
        }
    }
}

fn send(export: Export, chunks: &mpsc::Sender<Result<Vec<u8>, StorageFault>>) {
    for chunk in export.flat_map(into_pieces) {
        let failed = chunk.is_err();
        // Stop if the backup was aborted or the export failed.
        if chunks.blocking_send(chunk).is_err() || failed {
            return;
        }
    }
}

/// Removes a backup when dropped, unless disarmed.
struct ForgetGuard<'a> {
    backups: &'a Backups,
    id: i64,
    armed: bool,
}

impl Drop for ForgetGuard<'_> {
    fn drop(&mut self) {
        if self.armed {
            self.backups.open.lock().remove(&self.id);
        }
    }
}

fn unknown(id: i64) -> Error {
    ErrorKind::CursorNotFound(format!(
        "backup {id} not found: it has finished, lost its connection, or expired after {} s of inactivity",
        IDLE_MAX.as_secs()
    ))
    .into()
}
