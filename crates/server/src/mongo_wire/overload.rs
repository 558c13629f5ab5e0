//! Load shedding: rejects reads or writes before they start, while their queue does not drain.
//!
//! This module counts the commands that are in the server, wherever they wait, and
//! [`super::standing_queue`] decides when they are too many. A command is judged when it is about
//! to run, that is, at the head of the queue. So a backlog clears at the speed of rejection.
//!
//! A server that lacks CPU leaves requests unread in their sockets, where they cannot be counted.
//! So while the runtime lags, commands are *paced*: each client starts only a few per round of the
//! scheduler. Rounds stay short, all requests are read, and the backlog waits here instead.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use database::{ErrorKind, Resource};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::standing_queue::{QUICK_DIVISOR, StandingQueue};
use crate::command_entry::{Class, Entry};
use crate::failure::{Code, Failure};
use crate::request::Request;

/// A client with at most this many unfinished reads, or writes, is not rejected.
pub(super) const LIGHT_CLIENT_COMMANDS: usize = 16;
/// The paced reads, or writes, that a client starts per round of the scheduler.
pub(super) const TURNS: usize = 16;
/// One in this many excess commands still runs, so that the server keeps working when immediate
/// retries alone fill the queue.
const EXCESS_DIVISOR: usize = 8;
// Rejections shorten the wait by at most this factor, which must not look like a recovery.
const _: () = assert!(EXCESS_DIVISOR < QUICK_DIVISOR as usize);
/// The runtime lags if a task waits for the acceptable delay divided by this number.
const LAG_DIVISOR: u32 = 10;

/// Reads and writes are counted apart, so that a backlog of one does not reject the other.
pub(super) struct Overload {
    pub reads: Queue,
    pub writes: Queue,
    lag_max: Duration,
    is_paced: AtomicBool,
    /// Whether a command has waited long for its turn since the last [`Overload::observe_lag`].
    has_late_turn: AtomicBool,
}

/// One client's part of the queues.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    reads: Share,
    writes: Share,
}

#[derive(Debug)]
struct Share {
    depth: AtomicUsize,
    turns: Semaphore,
}

impl Default for Share {
    fn default() -> Self {
        Share {
            depth: AtomicUsize::new(0),
            turns: Semaphore::new(TURNS),
        }
    }
}

/// The reads or the writes that have arrived and have not finished running.
pub(super) struct Queue {
    depth: AtomicUsize,
    /// A queue up to this depth is always served. Zero disables load shedding.
    depth_min: usize,
    /// Whether `standing` is tracking a long queue. If not, commands do not take its lock.
    is_tracked: AtomicBool,
    standing: Mutex<StandingQueue>,
    /// The commands so far that were over the limit.
    excess: AtomicUsize,
}

/// Counts a command as queued until it is dropped.
pub(crate) struct Ticket<'a> {
    queue: &'a Queue,
    share: &'a Share,
    arrived: Instant,
    has_started: bool,
}

impl Overload {
    pub(super) fn new(depth_min: usize, delay: Duration) -> Self {
        let queue = || Queue {
            depth: AtomicUsize::new(0),
            depth_min,
            is_tracked: AtomicBool::new(false),
            standing: Mutex::new(StandingQueue::new(depth_min, delay)),
            excess: AtomicUsize::new(0),
        };
        Overload {
            reads: queue(),
            writes: queue(),
            lag_max: delay / LAG_DIVISOR,
            is_paced: AtomicBool::new(false),
            has_late_turn: AtomicBool::new(false),
        }
    }

    /// Starts or ends pacing. Called periodically, with the time by which that call is late.
    pub(super) fn observe_lag(&self, lag: Duration) {
        // Pacing itself removes the lag, so it also continues while commands wait long.
        let has_late_turn = self.has_late_turn.swap(false, Ordering::Relaxed);
        self.is_paced
            .store(has_late_turn || lag > self.lag_max, Ordering::Relaxed);
    }

    /// Waits for the command's turn, if commands are paced. A turn ends before its command runs,
    /// so a slow or blocked command delays no other.
    pub(super) async fn pace(&self, ticket: &Ticket<'_>) {
        if !self.is_paced.load(Ordering::Relaxed) {
            return;
        }
        let _turn = ticket.share.turns.acquire().await;
        tokio::task::yield_now().await;
        if ticket.arrived.elapsed() > self.lag_max {
            self.has_late_turn.store(true, Ordering::Relaxed);
        }
    }

    /// Counts an arriving command. Returns `None` for one that is neither counted nor rejected.
    pub(super) fn arrive<'a>(&'a self, class: Class, client: &'a ClientLoad) -> Option<Ticket<'a>> {
        let (queue, share) = if class.reads_documents() {
            (&self.reads, &client.reads)
        } else if class.writes_documents() {
            (&self.writes, &client.writes)
        } else {
            return None;
        };
        if queue.depth_min == 0 {
            return None;
        }
        queue.depth.fetch_add(1, Ordering::Relaxed);
        share.depth.fetch_add(1, Ordering::Relaxed);
        Some(Ticket {
            queue,
            share,
            arrived: Instant::now(),
            has_started: false,
        })
    }
}

impl Queue {
    /// Records a command that has run, and has left `depth` others in the queue.
    pub(super) fn record(&self, depth: usize, arrived: Instant, now: Instant) {
        let mut standing = self.standing.lock();
        standing.record(depth, arrived, now);
        self.is_tracked
            .store(standing.is_tracking(), Ordering::Relaxed);
    }

    fn rejects(&self) -> bool {
        let depth = self.depth.load(Ordering::Relaxed);
        depth > self.depth_min
            && self.standing.lock().rejects(depth, Instant::now())
            && self.excess.fetch_add(1, Ordering::Relaxed) % EXCESS_DIVISOR != EXCESS_DIVISOR - 1
    }
}

impl Ticket<'_> {
    /// Lets the command start, unless the server is overloaded and the command `may_be_rejected`.
    pub(super) fn start(&mut self, may_be_rejected: impl FnOnce() -> bool) -> Result<(), Failure> {
        assert!(!self.has_started, "a command starts once");
        if self.queue.is_tracked.load(Ordering::Relaxed)
            && self.share.depth.load(Ordering::Relaxed) > LIGHT_CLIENT_COMMANDS
            && may_be_rejected()
            && self.queue.rejects()
        {
            // Drivers with client backpressure retry by the labels. Older ones retry a read only
            // by its code: their list has this one but not 462, and it is no state change.
            return Err(Failure {
                code: Code::ExceededTimeLimit,
                ..ErrorKind::Overloaded(Resource::Queue).into()
            });
        }
        self.has_started = true;
        Ok(())
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let queue = self.queue;
        let depth = queue.depth.fetch_sub(1, Ordering::Relaxed) - 1;
        self.share.depth.fetch_sub(1, Ordering::Relaxed);
        if !self.has_started {
            return;
        }
        if depth > queue.depth_min || queue.is_tracked.load(Ordering::Relaxed) {
            queue.record(depth, self.arrived, Instant::now());
        }
    }
}

/// Whether a read or write is an application's new work, which its driver can retry.
pub(super) fn may_reject(command: &Entry, request: &Request<'_>) -> bool {
    // `bulkWrite` is sent to `admin`, whichever databases it writes.
    let is_administrative = matches!(request.database, "admin" | "config" | "local")
        && command.class != Class::BulkWrite;
    if is_administrative || request.is_silent {
        false
    } else if request.options.is_in_transaction() {
        // Rejecting a later statement would waste the earlier ones.
        request.options.start_transaction.is_some()
    } else if command.class.writes_documents() {
        request.options.txn_number.is_some()
    } else {
        command.is_query(request)
    }
}
