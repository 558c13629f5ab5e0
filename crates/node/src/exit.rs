//! The node's exit reason, which any thread may set or wait for.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::error::ExitReason;

/// The node's exit reason, once it has exited.
#[derive(Default)]
pub(crate) struct Exit {
    reason: Mutex<Option<ExitReason>>,
    known: Condvar,
}

impl Exit {
    /// Sets the exit reason, unless one is already set, and wakes all waiting threads.
    pub fn set(&self, reason: ExitReason) {
        self.reason.lock().get_or_insert(reason);
        self.known.notify_all();
    }

    /// The reason, once the node has exited.
    pub fn known(&self) -> Option<ExitReason> {
        self.reason.lock().clone()
    }

    /// Waits at most `time` for the exit, and returns whether it has happened.
    pub fn wait_at_most(&self, time: Duration) -> bool {
        let mut reason = self.reason.lock();
        if reason.is_none() {
            self.known.wait_for(&mut reason, time);
        }
        reason.is_some()
    }

    pub fn wait(&self) -> ExitReason {
        let mut reason = self.reason.lock();
        loop {
            match &*reason {
                Some(reason) => return reason.clone(),
                None => self.known.wait(&mut reason),
            }
        }
    }
}
