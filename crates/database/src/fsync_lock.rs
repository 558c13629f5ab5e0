//! The lock of `fsync`: writes of clients wait at this member, and its engine leaves its files as
//! they are, so that they can be copied.
//!
//! While the leader is locked nobody writes; any other member falls behind at most. The log goes on
//! at its end at every member: it votes and acknowledges as before, so the lock costs the cluster no
//! majority. A copy of the files is that of a member that was killed: its start takes up the log.
//!
//! A process that stops lets go of the lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use node::Node;
use tokio::sync::{Mutex, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

use crate::runtime::ask;
use crate::{Database, Error, ErrorKind, containment};

/// How often a write that waits looks whether it is still of use.
const LOOK_PERIOD: Duration = Duration::from_millis(100);
const FLUSH_LOOK_PERIOD: Duration = Duration::from_millis(10);

/// Of one member.
#[derive(Default)]
pub struct FsyncLock {
    /// Shared by the writes that are being proposed; the member's while it is locked.
    gate: Arc<RwLock<()>>,
    count: AtomicU32,
    held: Mutex<Option<Held>>,
}

/// What the lock consists of.
struct Held {
    _writes: OwnedRwLockWriteGuard<()>,
    _files: HeldFiles,
}

/// The engine's files stay as they are until this is dropped.
struct HeldFiles(Node);

impl HeldFiles {
    /// Blocks until no flush or compaction is under way.
    fn hold(node: Node) -> Self {
        node.hold_files();
        HeldFiles(node)
    }
}

impl Drop for HeldFiles {
    fn drop(&mut self) {
        self.0.release_files();
    }
}

impl FsyncLock {
    /// Lets a write be proposed until the guard is dropped. While the member is locked it waits,
    /// unless `ends` says why not to, or this member leads no more: who proposes then learns so.
    pub async fn admit(
        &self,
        database: &Database,
        ends: impl Fn() -> Option<Error>,
    ) -> Result<Option<RwLockReadGuard<'_, ()>>, Error> {
        if let Ok(admitted) = self.gate.try_read() {
            return Ok(Some(admitted));
        }
        let _queued = database.queue.writer();
        loop {
            if let Ok(admitted) = database
                .runtime
                .timeout(LOOK_PERIOD, self.gate.read())
                .await
            {
                return Ok(Some(admitted));
            }
            if let Some(failure) = ends() {
                return Err(failure);
            }
            if !database.topology.view().is_primary() {
                return Ok(None);
            }
        }
    }

    /// [`FsyncLock::admit`], unless that would wait.
    pub(crate) fn try_admit(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.gate.try_read().ok()
    }

    /// Locks the member, once the writes under way have ended and all is flushed; waits at most so
    /// long for those. Returns how many times it is locked now.
    pub async fn lock(&self, database: &Database, patience: Duration) -> Result<u32, Error> {
        let mut held = self.held.lock().await;
        if held.is_none() {
            let alone = database
                .runtime
                .timeout(patience, self.gate.clone().write_owned())
                .await;
            let writes = alone.map_err(|_| ErrorKind::LockTimeout)?;
            flush(database).await?;
            let node = database.node.clone();
            let holding =
                containment::blocking(database, "the fsync lock", move || HeldFiles::hold(node));
            *held = Some(Held {
                _writes: writes,
                _files: holding.await?,
            });
        }
        Ok(self.count.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Takes one lock back, and returns how many are left; `None` if there was none.
    pub async fn unlock(&self) -> Option<u32> {
        let mut held = self.held.lock().await;
        let left = self.count.load(Ordering::Relaxed).checked_sub(1)?;
        self.count.store(left, Ordering::Relaxed);
        if left == 0 {
            *held = None;
        }
        Some(left)
    }

    /// How many times the member is locked.
    pub fn count(&self) -> u32 {
        self.count.load(Ordering::Relaxed)
    }

    /// Lets go of everything: the process stops.
    pub fn release(&self) {
        // Who is just locking it is told that the process stops.
        if let Ok(mut held) = self.held.try_lock() {
            self.count.store(0, Ordering::Relaxed);
            *held = None;
        }
    }
}

/// Returns once the engine's tables hold all that is applied here now.
pub async fn flush(database: &Database) -> Result<(), Error> {
    let flushing = ask(|done| database.node.flush(done));
    let index = flushing.await.ok_or(ErrorKind::ShuttingDown)?;
    while database.node.metrics().engine.durable_version < Some(index) {
        if let Some(what) = &database.node.status().disk_full {
            return Err(ErrorKind::DiskFull(what.clone()).into());
        }
        database.runtime.sleep(FLUSH_LOOK_PERIOD).await;
    }
    Ok(())
}
