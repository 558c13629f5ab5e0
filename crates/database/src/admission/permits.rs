//! Semaphores whose waiters keep their place in the queue while they check whether to give up.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use query_language::interruption;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{Error, ErrorKind, Runtime, block_on};

const CHECK_PERIOD: Duration = Duration::from_millis(100);

/// A semaphore whose waiters can be interrupted.
#[derive(Clone)]
pub struct Limiter(Arc<Semaphore>, Runtime);

impl Limiter {
    pub(crate) fn new(permits: usize, runtime: &Runtime) -> Limiter {
        Limiter(Arc::new(Semaphore::new(permits)), runtime.clone())
    }

    /// A permit, if one is free.
    pub fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_owned().ok()
    }

    pub(crate) async fn acquire(&self) -> Result<OwnedSemaphorePermit, Error> {
        let permit = interruptibly(&self.1, self.0.clone().acquire_owned()).await?;
        permit.map_err(|_| ErrorKind::ShuttingDown.into())
    }

    /// Blocks the thread until a permit is free.
    pub fn acquire_blocking(&self) -> Result<OwnedSemaphorePermit, Error> {
        match self.try_acquire() {
            Some(permit) => Ok(permit),
            None => self.1.blocking(true, || block_on(self.acquire())),
        }
    }
}

/// A semaphore whose waiters continue without a permit if its holders make no progress.
pub(crate) struct SoftLimiter {
    free: Arc<Semaphore>,
    stall_timeout: Duration,
    on_stall: OnStall,
    progress: AtomicU64,
    /// The value of `progress` at which all waiters were last released.
    stalled_at: AtomicU64,
}

/// The effect of a wait that has seen no progress for the whole timeout.
pub(crate) enum OnStall {
    ReleaseWaiter,
    /// No operation waits until there is progress again.
    ReleaseAll,
}

impl SoftLimiter {
    pub(crate) fn new(permits: usize, stall_timeout: Duration, on_stall: OnStall) -> Self {
        SoftLimiter {
            free: Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS))),
            stall_timeout,
            on_stall,
            progress: AtomicU64::new(0),
            stalled_at: AtomicU64::new(u64::MAX),
        }
    }

    /// Restarts the stall timeout of every waiter.
    pub(crate) fn record_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn try_acquire(&self, permits: u32) -> Option<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_many_owned(permits).ok()
    }

    /// Waits for the permits; `None` after a stall, or once the operation `has_ended`.
    pub(crate) async fn acquire(
        &self,
        runtime: &Runtime,
        permits: u32,
        has_ended: impl Fn() -> bool,
    ) -> Option<OwnedSemaphorePermit> {
        let mut acquiring = pin!(self.free.clone().acquire_many_owned(permits));
        let (mut progress, mut since) = (self.progress.load(Ordering::Relaxed), runtime.now());
        while self.stalled_at.load(Ordering::Relaxed) != progress && !has_ended() {
            if let Ok(permit) = runtime.timeout(CHECK_PERIOD, &mut acquiring).await {
                return permit.ok();
            }
            let latest = self.progress.load(Ordering::Relaxed);
            if latest != progress {
                (progress, since) = (latest, runtime.now());
            } else if runtime.since(since) >= self.stall_timeout {
                match self.on_stall {
                    OnStall::ReleaseWaiter => break,
                    OnStall::ReleaseAll => self.stalled_at.store(progress, Ordering::Relaxed),
                }
            }
        }
        None
    }
}

/// Awaits `work` unless the running command is killed or times out first.
pub(crate) async fn interruptibly<T>(
    runtime: &Runtime,
    work: impl Future<Output = T>,
) -> Result<T, Error> {
    let mut work = pin!(work);
    loop {
        if let Ok(done) = runtime.timeout(CHECK_PERIOD, &mut work).await {
            return Ok(done);
        }
        // Counting `usize::MAX` steps forces an immediate check for interruption.
        interruption::count(usize::MAX)?;
    }
}
