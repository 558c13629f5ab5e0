//! A bounded window of key ranges that workers evaluate and the query takes in order.
//!
//! The query never waits for a worker, which has a low priority and may lose its core at any time.
//! While the next range is unfinished the query evaluates a later one, and when the window is full
//! it evaluates the unfinished range itself. The window grows by one range for every two that were
//! taken, so a query that stops early wastes at most about half as much as it has read.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Condvar, Mutex};
use query_language::interruption::{self, Requester};
use query_language::resources::MemoryShare;

use super::boundaries::{Keys, Ranges};
use crate::workers::Workers;

const WINDOW_RANGES_MIN: usize = 2;
const WINDOW_RANGES_MAX: usize = 32;
const WINDOW_RANGES_PER_THREAD: usize = 3;
/// A worker exits once it has found the machine busy after this many consecutive ranges. One
/// observation is not enough, because a heartbeat or a wakeup can cause it.
const BUSY_RANGES_MAX: u32 = 3;
/// The value of [`Shared::taken`] once no range is wanted.
const CLOSED: u64 = u64::MAX;

/// The work on one range, which any thread can do.
pub(crate) trait RangeJob: Send + Sync + 'static {
    type Outcome: Send;

    /// Evaluates one range, unless `should_stop` becomes true first.
    fn evaluate(&self, keys: &Keys, should_stop: &dyn Fn() -> bool) -> Self::Outcome;

    /// The memory to reserve for each range.
    fn outcome_bytes_max(&self) -> usize;
}

/// The query's end of the window. Dropping it stops the workers without waiting for them.
pub(crate) struct ReadAhead<J: RangeJob> {
    shared: Arc<Shared<J>>,
    /// The memory reserved for the window and for the range whose rows are being returned.
    share: MemoryShare,
}

struct Shared<J: RangeJob> {
    job: J,
    workers: Arc<dyn Workers>,
    window: Mutex<Window<J::Outcome>>,
    has_room: Condvar,
    /// The mutex for `has_room`. A worker holds it from finding the window full until it waits, so
    /// that no notification is lost.
    waiting: Mutex<()>,
    /// The number of the first range in the window. Changes under the lock of `window`.
    taken: AtomicU64,
    running_workers: AtomicUsize,
}

struct Window<Outcome> {
    boundaries: Ranges,
    /// Ranges that a thread has claimed, each with its outcome once there is one.
    slots: VecDeque<(Keys, Option<Outcome>)>,
    capacity: usize,
}

impl<J: RangeJob> ReadAhead<J> {
    /// Starts the first worker; `None` if no memory or no worker is available.
    pub fn start(
        job: J,
        boundaries: Ranges,
        workers: &Arc<dyn Workers>,
        mut share: MemoryShare,
    ) -> Option<ReadAhead<J>> {
        if !share.hold((WINDOW_RANGES_MIN + 1) * job.outcome_bytes_max()) {
            return None;
        }
        let shared = Arc::new(Shared {
            job,
            workers: Arc::clone(workers),
            window: Mutex::new(Window {
                boundaries,
                slots: VecDeque::new(),
                capacity: WINDOW_RANGES_MIN,
            }),
            has_room: Condvar::new(),
            waiting: Mutex::new(()),
            taken: AtomicU64::new(0),
            running_workers: AtomicUsize::new(0),
        });
        let read_ahead = ReadAhead { shared, share };
        read_ahead.add_worker().then_some(read_ahead)
    }

    /// How many ranges the query has taken.
    pub fn taken(&self) -> u64 {
        self.shared.taken.load(Ordering::Relaxed)
    }

    /// Grows the window and adds a worker when appropriate. Returns false if no worker is left and
    /// nothing was read ahead, in which case a serial scan is faster.
    pub fn maintain_workers(&mut self) -> bool {
        let running = self.shared.running_workers.load(Ordering::Relaxed);
        let wanted = (WINDOW_RANGES_MIN + self.taken() as usize / 2)
            .min(WINDOW_RANGES_PER_THREAD * (running + 1))
            .min(WINDOW_RANGES_MAX);
        let mut window = self.shared.window.lock();
        if wanted > window.capacity
            && self
                .share
                .hold((wanted + 1) * self.shared.job.outcome_bytes_max())
        {
            window.capacity = wanted;
        }
        let has_room_for_worker = 2 * running < window.capacity;
        let has_ranges = !window.slots.is_empty();
        drop(window);
        let is_added =
            has_room_for_worker && self.shared.workers.has_idle_core() && self.add_worker();
        is_added || running > 0 || has_ranges
    }

    /// Takes the next range and its outcome. The scan must have a range left.
    pub fn next(&mut self, should_stop: &dyn Fn() -> bool) -> (Keys, J::Outcome) {
        let shared = &*self.shared;
        loop {
            let mut window = shared.window.lock();
            let is_ready = matches!(window.slots.front(), Some((_, Some(_))));
            if !is_ready && let Some((number, keys)) = shared.claim(&mut window) {
                drop(window);
                shared.store(number, shared.job.evaluate(&keys, should_stop));
                continue;
            }
            let (keys, outcome) = window.slots.pop_front().expect("the scan has keys left");
            shared.taken.fetch_add(1, Ordering::Relaxed);
            drop(window);
            drop(shared.waiting.lock());
            shared.has_room.notify_one();
            let outcome = outcome.unwrap_or_else(|| shared.job.evaluate(&keys, should_stop));
            return (keys, outcome);
        }
    }

    fn add_worker(&self) -> bool {
        self.shared.running_workers.fetch_add(1, Ordering::Relaxed);
        let worker = Worker(Arc::clone(&self.shared));
        self.shared.workers.spawn(Box::new(move || worker.run()))
    }
}

impl<J: RangeJob> Drop for ReadAhead<J> {
    fn drop(&mut self) {
        let mut window = self.shared.window.lock();
        self.shared.taken.store(CLOSED, Ordering::Relaxed);
        window.slots.clear();
        drop(window);
        drop(self.shared.waiting.lock());
        self.shared.has_room.notify_all();
    }
}

impl<J: RangeJob> Shared<J> {
    /// Claims the next range for evaluation and returns it with its number; `None` if the window is
    /// full or closed, or no range is left.
    fn claim(&self, window: &mut Window<J::Outcome>) -> Option<(u64, Keys)> {
        let taken = self.taken.load(Ordering::Relaxed);
        if taken == CLOSED || window.slots.len() >= window.capacity {
            return None;
        }
        let (number, keys) = (taken + window.slots.len() as u64, window.boundaries.next()?);
        window.slots.push_back((keys.clone(), None));
        Some((number, keys))
    }

    /// Stores the outcome of a range, or drops it if the query has already moved past that range.
    fn store(&self, number: u64, outcome: J::Outcome) {
        let mut window = self.window.lock();
        if let Some(position) = number.checked_sub(self.taken.load(Ordering::Relaxed)) {
            window.slots[position as usize].1 = Some(outcome);
        }
    }
}

/// A worker. It counts in `running_workers` until it is dropped, which also happens if it panics or
/// never starts.
struct Worker<J: RangeJob>(Arc<Shared<J>>);

impl<J: RangeJob> Worker<J> {
    fn run(self) {
        let mut busy_ranges = 0;
        while busy_ranges < BUSY_RANGES_MAX
            && let Some((number, keys)) = self.wait_for_range()
        {
            let shared = Arc::clone(&self.0);
            let claim = Arc::new(Claim { shared, number });
            let evaluate = || self.0.job.evaluate(&keys, &|| claim.has_given_up());
            self.0
                .store(number, interruption::during(claim.clone(), evaluate));
            busy_ranges = if self.0.workers.is_busy() {
                busy_ranges + 1
            } else {
                0
            };
        }
    }

    /// Waits for room in the window and claims a range. `None` if the scan has ended, or the query
    /// consumes ranges too slowly to need this worker.
    fn wait_for_range(&self) -> Option<(u64, Keys)> {
        let shared = &*self.0;
        let mut waiting = shared.waiting.lock();
        loop {
            let mut window = shared.window.lock();
            // Closing empties the window, so a closed window takes this branch too.
            if window.slots.len() < window.capacity {
                return shared.claim(&mut window);
            }
            drop(window);
            if !shared.workers.wait(&shared.has_room, &mut waiting) {
                return None;
            }
        }
    }
}

impl<J: RangeJob> Drop for Worker<J> {
    fn drop(&mut self) {
        self.0.running_workers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A worker's claim on a range. The evaluation is cancelled once the query has moved past the
/// range.
struct Claim<J: RangeJob> {
    shared: Arc<Shared<J>>,
    number: u64,
}

impl<J: RangeJob> Requester for Claim<J> {
    fn has_given_up(&self) -> bool {
        self.shared.taken.load(Ordering::Relaxed) > self.number
    }
}
