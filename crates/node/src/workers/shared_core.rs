//! Runs the core on the core thread or, while that thread sleeps, on the thread that submits an
//! event (the *sender*).
//!
//! A step of the core takes a few microseconds, less than waking a thread. A linearizable read on
//! three members would otherwise wake a core thread three times, and a write five times.
//!
//! Guarantees: events are processed in the order of the inbox, by one thread at a time. Only the
//! core thread processes ticks and the events that block or stop the node; those events are never
//! queued with `Mailbox::submit`. A sender never waits for the core, and processes at most one
//! batch of events.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use platform::{Clock, panics};

use crate::error::ExitReason;
use crate::events::Event;
use crate::mailbox::{Mailbox, Substitute};
use crate::workers::core_worker::CoreWorker;

/// The body of the core thread. Returns when the node has exited.
pub(crate) fn run<C: Clock>(mut worker: CoreWorker<C>) {
    worker.begin();
    let inbox = worker.inboxes.core.clone();
    let core = Arc::new(SharedCore {
        inbox: inbox.clone(),
        running: Mutex::new(Some(Running {
            worker,
            events: Vec::new(),
            wakes_at: Duration::ZERO,
        })),
    });
    inbox.set_substitute(Arc::<SharedCore<C>>::downgrade(&core));
    while let Some((timeout, enough)) = core.turn() {
        inbox.wait_patiently(timeout, enough);
    }
}

struct SharedCore<C: Clock> {
    inbox: Arc<Mailbox<Event>>,
    /// `None` once the node has exited or a round has panicked.
    running: Mutex<Option<Running<C>>>,
}

struct Running<C: Clock> {
    worker: CoreWorker<C>,
    events: Vec<Event>,
    /// When the core thread's sleep times out.
    wakes_at: Duration,
}

impl<C: Clock> SharedCore<C> {
    /// Processes the queued events on the core thread. Returns how long the thread may sleep, and
    /// how many non-urgent events end that sleep early; `None` once the node has exited.
    fn turn(&self) -> Option<(Duration, usize)> {
        let mut slot = self.running.lock();
        let running = slot.as_mut()?;
        // Take the events under the lock, or a sender could process later events first.
        self.inbox.take(&mut running.events);
        if !running.worker.wake(&mut running.events) {
            *slot = None;
            return None;
        }
        let now = running.worker.clock.monotonic();
        let rest = running.worker.rest_from(now);
        running.wakes_at = now + rest.time;
        Some((rest.time, rest.until_more))
    }

    /// Processes the queued events on a sender's thread. Returns false if the core thread must
    /// process them instead.
    fn substitute(&self, running: &mut Running<C>) -> bool {
        let worker = &mut running.worker;
        // After a process pause, the due ticks must expire the lease before a read relies on it. So
        // the clock is read after the events are taken; if a tick is due, the events stay in
        // `running.events` for the core thread.
        if !self.inbox.take_while_reader_sleeps(&mut running.events)
            || worker.clock.monotonic() >= worker.next_tick
        {
            return false;
        }
        worker.round(&mut running.events, 0);
        let now = worker.clock.monotonic();
        let rest = worker.rest_from(now);
        if now + rest.time >= running.wakes_at {
            self.inbox.set_enough(rest.until_more);
        } else if worker.core.has_held_work() {
            self.inbox.wake_reader();
        } else {
            // Nothing is held, so the core thread may keep sleeping. But the next proposal may need
            // an earlier wake-up, so it must be processed at once instead of just queued.
            self.inbox.set_enough(0);
        }
        true
    }
}

impl<C: Clock> Substitute for SharedCore<C> {
    fn try_process(&self) -> bool {
        let Some(mut slot) = self.running.try_lock() else {
            return false;
        };
        let Some(running) = slot.as_mut() else {
            return false;
        };
        // The sender may be running a client command, whose panics are caught and survived. A panic
        // of the core must still stop the node.
        let round = AssertUnwindSafe(|| panics::uncontained(|| self.substitute(running)));
        catch_unwind(round).unwrap_or_else(|_| {
            if let Some(Running { worker, .. }) = slot.take() {
                worker.exit.set(ExitReason::Panicked("core".to_owned()));
                worker.inboxes.close();
            }
            false
        })
    }
}
