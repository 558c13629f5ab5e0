//! The `fsync` lock: blocks client writes on this member and freezes its engine's files, so that
//! they can be copied.
//!
//! Locking the leader blocks all writes; a locked follower at most falls behind. A locked member
//! still appends to its WAL, votes and acknowledges, so the cluster keeps its majority. A copy of
//! the files is crash-consistent, and is recovered from its WAL at startup.
//!
//! The lock is released when the process stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use node::Node;
use tokio::sync::{Mutex, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

use crate::runtime::ask;
use crate::{Database, Error, ErrorKind, containment};

/// How often a blocked write checks whether it should stop waiting.
const POLL_PERIOD: Duration = Duration::from_millis(100);
const FLUSH_POLL_PERIOD: Duration = Duration::from_millis(10);

/// The fsync lock of one member.
#[derive(Default)]
pub struct FsyncLock {
    /// Held shared by writes that are being proposed, and exclusively while the member is locked.
    gate: Arc<RwLock<()>>,
    count: AtomicU32,
    held: Mutex<Option<Held>>,
}

/// The guards that are held while the member is locked.
struct Held {
    _writes: OwnedRwLockWriteGuard<()>,
    _files: HeldFiles,
}

/// Freezes the engine's files until it is dropped.
struct HeldFiles(Node);

impl HeldFiles {
    /// Freezes the files. Blocks until no flush or compaction is running.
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
    /// Admits a write, which may be proposed while the guard is held. Waits while the member is
    /// locked, unless `ends` returns an error. Returns `None` if this member is no longer the
    /// leader; the proposal then reports that.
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
                .timeout(POLL_PERIOD, self.gate.read())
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

    /// Like [`FsyncLock::admit`], but returns `None` instead of waiting.
    pub(crate) fn try_admit(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.gate.try_read().ok()
    }

    /// Locks the member after running writes have finished and the engine has flushed. Waits at
    /// most `patience` for the writes. Returns the new lock count.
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

    /// Decrements the lock count and returns it; `None` if the member was not locked.
    pub async fn unlock(&self) -> Option<u32> {
        let mut held = self.held.lock().await;
        let left = self.count.load(Ordering::Relaxed).checked_sub(1)?;
        self.count.store(left, Ordering::Relaxed);
        if left == 0 {
            *held = None;
        }
        Some(left)
    }

    /// The lock count.
    pub fn count(&self) -> u32 {
        self.count.load(Ordering::Relaxed)
    }

    /// Releases the lock at shutdown, regardless of its count.
    pub fn release(&self) {
        // Does not wait for a concurrent `lock` call: the process is about to exit.
        if let Ok(mut held) = self.held.try_lock() {
            self.count.store(0, Ordering::Relaxed);
            *held = None;
        }
    }
}

/// Waits until everything applied so far has been flushed to SSTables.
pub async fn flush(database: &Database) -> Result<(), Error> {
    let flushing = ask(|done| database.node.flush(done));
    let index = flushing.await.ok_or(ErrorKind::ShuttingDown)?;
    while database.node.metrics().engine.durable_version < Some(index) {
        if let Some(what) = &database.node.status().disk_full
            && database.node.metrics().engine.is_full
        {
            return Err(ErrorKind::DiskFull(what.clone()).into());
        }
        database.runtime.sleep(FLUSH_POLL_PERIOD).await;
    }
    Ok(())
}
