//! Limits the memory of the documents that `findAndModify` commands return, their *images*.
//!
//! Apply copies an image for the command, which holds it until its write concern is met. A command
//! reserves the memory between its evaluation, which finds the size, and its proposal.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{LOCK_RECHECK_PERIOD, ended_before};
use crate::OperationContext;

/// A smaller image needs no reservation; the number of a client's commands is limited.
const FREE_BYTES_MAX: usize = 64 << 10;
/// If no image is granted for this long, the holders may be waiting for an unreachable member. A
/// command then continues without a reservation.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The memory for images, shared by all commands. Each permit is one byte.
pub(crate) struct Images {
    free: Arc<Semaphore>,
    bytes_max: usize,
    /// The number of reservations that were granted after a wait.
    granted: Mutex<u64>,
}

/// The memory of one command's image; released with the command.
#[derive(Debug, Default)]
pub(crate) struct ImageReservation(Mutex<Reserved>);

#[derive(Debug, Default)]
enum Reserved {
    #[default]
    Nothing,
    Bytes(OwnedSemaphorePermit),
    /// The wait has stalled.
    Exempt,
}

impl ImageReservation {
    pub(crate) fn release(&self) {
        *self.0.lock() = Reserved::Nothing;
    }
}

impl Images {
    pub(crate) fn new(bytes_max: usize) -> Images {
        let bytes_max = bytes_max.min(Semaphore::MAX_PERMITS);
        Images {
            free: Arc::new(Semaphore::new(bytes_max)),
            bytes_max,
            granted: Mutex::new(0),
        }
    }

    /// Whether the command may have an image of `bytes`. If not, it holds nothing.
    pub(crate) fn try_reserve(&self, reservation: &ImageReservation, bytes: usize) -> bool {
        if bytes <= FREE_BYTES_MAX {
            return true;
        }
        let mut reserved = reservation.0.lock();
        match &*reserved {
            // A document may grow while its command waits, which must not cost another wait.
            Reserved::Bytes(permit) if bytes <= 2 * permit.num_permits() => return true,
            Reserved::Exempt => return true,
            _ => *reserved = Reserved::Nothing,
        }
        let permit = Arc::clone(&self.free).try_acquire_many_owned(self.permits(bytes));
        permit.map(|it| *reserved = Reserved::Bytes(it)).is_ok()
    }

    /// Waits until [`Images::try_reserve`] will succeed, or the command has ended. The command must
    /// hold no latch.
    pub(crate) async fn reserve(&self, context: &OperationContext<'_>, bytes: usize) {
        let (runtime, _queued) = (&context.database.runtime, context.database.queue.writer());
        let acquiring = Arc::clone(&self.free).acquire_many_owned(self.permits(bytes));
        let mut acquiring = std::pin::pin!(acquiring);
        let (mut granted, mut since) = (*self.granted.lock(), runtime.now());
        let mut reserved = Reserved::Exempt;
        while runtime.since(since) < STALL_TIMEOUT && ended_before(context).is_none() {
            if let Ok(permit) = runtime.timeout(LOCK_RECHECK_PERIOD, &mut acquiring).await {
                *self.granted.lock() += 1;
                reserved = Reserved::Bytes(permit.expect("the semaphore is never closed"));
                break;
            }
            let latest = *self.granted.lock();
            if latest != granted {
                (granted, since) = (latest, runtime.now());
            }
        }
        *context.write.image.0.lock() = reserved;
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.bytes_max)).unwrap_or(u32::MAX)
    }
}
