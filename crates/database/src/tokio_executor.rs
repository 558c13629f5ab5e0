//! The [`Executor`] of a real process: the system's clocks and a tokio runtime.

pub mod hand_off;
mod idle_cores;
mod low_priority;

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bson::oid::ObjectId;
use query::Workers;
use tokio::runtime::Handle;

use crate::runtime::{BoxFuture, Executor};
use hand_off::HandOff;
use idle_cores::ScanWorkers;
use low_priority::LowPriorityThread;

/// Runs timers and background tasks on a tokio runtime.
pub struct TokioExecutor {
    handle: Handle,
    /// Whether operations run on the runtime's worker threads. If so, long work must hand the
    /// worker's other tasks off to another thread.
    is_shared: bool,
    hand_off: HandOff,
    low_priority: LowPriorityThread,
    workers: Option<Arc<dyn Workers>>,
}

impl TokioExecutor {
    /// An executor for operations that run as tasks of the current runtime, which must be
    /// multi-threaded.
    pub fn current() -> Self {
        TokioExecutor {
            handle: Handle::current(),
            is_shared: true,
            hand_off: HandOff::default(),
            low_priority: LowPriorityThread::default(),
            workers: Some(Arc::new(ScanWorkers::of_machine())),
        }
    }

    /// An executor for operations that run on their callers' threads, with [`crate::block_on`].
    pub fn in_background(handle: Handle) -> Self {
        TokioExecutor {
            handle,
            is_shared: false,
            hand_off: HandOff::default(),
            low_priority: LowPriorityThread::default(),
            workers: None,
        }
    }
}

impl Executor for TokioExecutor {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn wall_ms(&self) -> i64 {
        wall_ms()
    }

    fn object_id(&self) -> ObjectId {
        ObjectId::new()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture {
        let _entered = self.handle.enter();
        Box::pin(tokio::time::sleep_until(deadline.into()))
    }

    fn spawn(&self, task: BoxFuture) {
        self.handle.spawn(task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.handle.spawn_blocking(work);
    }

    fn spawn_low_priority(&self, work: Box<dyn FnOnce() + Send>) {
        if let Err(work) = self.low_priority.run(work) {
            self.spawn_blocking(work);
        }
    }

    fn block_in_place(&self, work: &mut dyn FnMut()) {
        if self.is_shared {
            // Hand off the enclosing query as a whole. Otherwise it would take the worker back
            // after this call, and continue to block the worker's tasks.
            hand_off::force();
            tokio::task::block_in_place(work);
        } else {
            work();
        }
    }

    fn block_if_long(&self, work: &mut dyn FnMut()) {
        if self.is_shared {
            self.hand_off
                .run(work, |rest| tokio::task::block_in_place(rest));
        } else {
            work();
        }
    }

    fn try_inline(&self, work: &mut dyn FnMut()) {
        if self.is_shared {
            self.hand_off.try_inline(work);
        } else {
            work();
        }
    }

    fn workers(&self) -> Option<Arc<dyn Workers>> {
        self.workers.clone()
    }
}

/// The system's clock, in milliseconds since 1970.
pub fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}
