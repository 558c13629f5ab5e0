//! Limits the memory of the documents that `findAndModify` commands return, their *images*.
//!
//! Apply copies an image for the command, which holds it until its write concern is met. A command
//! reserves the memory between its evaluation, which finds the size, and its proposal.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::ended_before;
use crate::OperationContext;
use crate::admission::permits::{OnStall, SoftLimiter};

/// A smaller image needs no reservation; the number of a client's commands is limited.
const FREE_BYTES_MAX: usize = 64 << 10;
/// If no image is granted for this long, the holders may be waiting for an unreachable member. A
/// command then continues without a reservation.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The memory for images, shared by all commands. Each permit is one byte.
pub(crate) struct Images {
    /// Makes progress when a reservation is granted after a wait.
    free: SoftLimiter,
    bytes_max: usize,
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
        Images {
            free: SoftLimiter::new(bytes_max, STALL_TIMEOUT, OnStall::ReleaseWaiter),
            bytes_max,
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
        let permit = self.free.try_acquire(self.permits(bytes));
        permit.map(|it| *reserved = Reserved::Bytes(it)).is_some()
    }

    /// Waits until [`Images::try_reserve`] will succeed, or the command has ended. The command must
    /// hold no latch.
    pub(crate) async fn reserve(&self, context: &OperationContext<'_>, bytes: usize) {
        let (runtime, _queued) = (&context.database.runtime, context.database.queue.writer());
        let has_ended = || ended_before(context).is_some();
        let acquiring = self.free.acquire(runtime, self.permits(bytes), has_ended);
        let permit = acquiring.await.inspect(|_| self.free.record_progress());
        *context.write.image.0.lock() = permit.map_or(Reserved::Exempt, Reserved::Bytes);
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.bytes_max)).unwrap_or(u32::MAX)
    }
}
