//! The engine's threads and the state through which they coordinate.
//!
//! Flush and compaction each have a thread of their own, so that a long compaction never holds back
//! durability.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::engine::{Reclaim, SpaceUse, Version};
use crate::fault::FaultContext;
use crate::lsm::Shared;
use crate::lsm::compaction::run_compactions;
use crate::lsm::deletion::run_deletions;
use crate::lsm::flush::run_flushes;
use crate::lsm::invariants::check_readers;
use crate::lsm::verification::run_verification;
use crate::lsm::view::RetiredViews;
use crate::{Readers, StorageFault};

/// The name of the deletion thread, which is started and joined last.
pub(crate) const DELETION_THREAD: &str = "engine-free";
/// How often a thread rechecks whether readers have released the views that it replaced
/// (`RetiredViews`).
const FREE_INTERVAL: Duration = Duration::from_millis(50);

/// Coordination state shared by the engine and its background threads.
#[derive(Default)]
pub(crate) struct Maintenance {
    pub(super) state: Mutex<State>,
    pub(super) changed: Condvar,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) stopping: bool,
    /// The message of the first failure, after which the flush and compaction threads exit.
    fault: Option<String>,
    /// The error message while the disk is full; flushes are retried until one succeeds.
    full: Option<String>,
    pub(super) flush_wanted: bool,
    pub(super) compaction_wanted: bool,
    /// Compaction is woken when `Readers::since` reaches `awaited_window`, or when
    /// `Readers::oldest` reaches `awaited_reader`.
    awaited_window: Option<Version>,
    awaited_reader: Option<Version>,
    pub(super) readers: Readers,
    pub(super) counters: WorkCounters,
    /// Set while the files are being copied; see `hold_files`.
    pub(super) held: bool,
    /// The number of threads that may be changing files.
    changing: usize,
    /// The number of full compactions requested.
    full_compactions_wanted: u64,
    /// The durable version at the last such request.
    requested_at: Version,
    reclaim: Reclaim,
}

/// A guard that permits its thread to change files.
pub(super) struct FileChange<'a>(&'a Maintenance);

impl Drop for FileChange<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.changing -= 1;
        // Only `hold_files` waits for the count to drop, so notify only then.
        if state.held {
            self.0.changed.notify_all();
        }
    }
}

/// Counters of background work since the engine was opened, and its last estimate of garbage.
#[derive(Clone, Copy, Default)]
pub(crate) struct WorkCounters {
    pub flushes: u64,
    pub compactions: u64,
    pub flushed_bytes: u64,
    pub compacted_bytes: u64,
    pub full_compactions: u64,
    pub estimated_version: Option<Version>,
    pub space: SpaceUse,
    pub garbage_entries: u64,
}

impl Maintenance {
    pub fn stop(&self) {
        self.state.lock().stopping = true;
        self.changed.notify_all();
    }

    pub fn sealed(&self) {
        self.state.lock().flush_wanted = true;
        self.changed.notify_all();
    }

    pub fn set_readers(&self, readers: Readers) {
        let mut state = self.state.lock();
        if readers.since() < state.readers.since() {
            return;
        }
        check_readers(&state.readers, &readers);
        let window = state.awaited_window.take_if(|it| *it <= readers.since());
        let reader = state.awaited_reader.take_if(|it| *it <= readers.oldest());
        state.readers = readers;
        drop(state);
        if window.or(reader).is_some() {
            self.want_compaction();
        }
    }

    /// Whether the window of readable versions starts before `version`. If so, compaction will be
    /// woken once the window has advanced that far.
    pub(super) fn awaits_window(&self, version: Version) -> bool {
        let mut state = self.state.lock();
        state.awaited_window = Some(version).filter(|it| *it > state.readers.since());
        state.awaited_window.is_some()
    }

    /// Whether any reader is older than `version`. If so, compaction will be woken once no such
    /// reader remains.
    pub(super) fn awaits_readers(&self, version: Version) -> bool {
        let mut state = self.state.lock();
        let awaits = version > state.readers.oldest();
        if awaits {
            state.awaited_reader = Some(state.awaited_reader.map_or(version, |it| it.min(version)));
        }
        awaits
    }

    pub fn set_reclaim(&self, reclaim: Reclaim) {
        self.state.lock().reclaim = reclaim;
        self.want_compaction();
    }

    pub fn reclaim(&self) -> Reclaim {
        self.state.lock().reclaim
    }

    pub(super) fn want_compaction(&self) {
        self.state.lock().compaction_wanted = true;
        self.changed.notify_all();
    }

    pub(super) fn count_compaction(&self, written_bytes: u64, is_complete: bool) {
        let counters = &mut self.state.lock().counters;
        counters.compacted_bytes += written_bytes;
        counters.compactions += u64::from(is_complete);
        self.changed.notify_all();
    }

    /// Whether the engine is closing or has failed.
    pub(super) fn has_ended(&self) -> bool {
        let state = self.state.lock();
        state.stopping || state.fault.is_some()
    }

    pub fn counters(&self) -> WorkCounters {
        self.state.lock().counters
    }

    /// Returns the guard that a thread needs to change files. Blocks while `hold_files` is in
    /// effect, unless the engine is closing.
    pub(super) fn change_files(&self) -> FileChange<'_> {
        let mut state = self.state.lock();
        self.changed
            .wait_while(&mut state, |state| state.held && !state.stopping);
        state.changing += 1;
        FileChange(self)
    }

    /// Frees the replaced views that have no readers left, which may delete files. Returns true if
    /// none remain. Does nothing while `hold_files` is in effect.
    pub(super) fn free(&self, retired: &mut RetiredViews) -> bool {
        let mut state = self.state.lock();
        if state.held {
            return false;
        }
        state.changing += 1;
        drop(state);
        let _changing = FileChange(self);
        retired.free()
    }

    /// Waits until no thread is changing files, and blocks further changes until `release_files`.
    pub fn hold_files(&self) {
        let mut state = self.state.lock();
        state.held = true;
        self.changed
            .wait_while(&mut state, |state| state.changing > 0 && !state.stopping);
    }

    pub fn release_files(&self) {
        self.state.lock().held = false;
        self.changed.notify_all();
    }

    /// Requests a full compaction; returns the request's number.
    pub fn request_full_compaction(&self, durable: Version) -> u64 {
        let mut state = self.state.lock();
        state.requested_at = durable;
        state.full_compactions_wanted += 1;
        state.compaction_wanted = true;
        self.changed.notify_all();
        state.full_compactions_wanted
    }

    /// The number of the latest full compaction request and the durable version then, if it is pending.
    pub(super) fn wanted_full_compaction(&self) -> Option<(u64, Version)> {
        let state = self.state.lock();
        let wanted = state.full_compactions_wanted;
        (wanted > state.counters.full_compactions).then_some((wanted, state.requested_at))
    }

    /// Marks all requests up to `number` as complete.
    pub(super) fn full_compaction_done(&self, number: u64) {
        let done = &mut self.state.lock().counters.full_compactions;
        *done = number.max(*done);
    }

    /// Waits until `flushed` returns true, or returns the obstacle that prevents it.
    pub fn wait_flushed(&self, flushed: impl Fn() -> bool) -> Option<FlushObstacle> {
        let mut state = self.state.lock();
        while !flushed() {
            if let Some(fault) = &state.fault {
                return Some(FlushObstacle::Fault(fault.clone()));
            }
            if let Some(full) = &state.full {
                return Some(FlushObstacle::DiskFull(full.clone()));
            }
            if state.stopping {
                return Some(FlushObstacle::Fault("the engine was closed".to_owned()));
            }
            self.changed.wait(&mut state);
        }
        None
    }

    /// Records whether the disk is full; true if that state changed.
    pub fn set_full(&self, full: Option<String>) -> bool {
        let mut state = self.state.lock();
        let changed = full.is_some() != state.full.is_some();
        state.full = full;
        self.changed.notify_all();
        changed
    }

    /// Whether the disk was found to be full, and no flush has succeeded since.
    pub fn is_full(&self) -> bool {
        self.state.lock().full.is_some()
    }

    pub fn is_flush_blocked(&self) -> bool {
        let state = self.state.lock();
        state.held || state.full.is_some()
    }

    /// Waits until the `wanted` flag is set, freeing retired views meanwhile; false if the thread
    /// must exit.
    pub(super) fn wait_for(
        &self,
        retired: &mut RetiredViews,
        wanted: impl Fn(&mut State) -> &mut bool,
    ) -> bool {
        loop {
            let all_freed = self.free(retired);
            let mut state = self.state.lock();
            if state.stopping || state.fault.is_some() {
                return false;
            }
            if std::mem::take(wanted(&mut state)) {
                return true;
            }
            if all_freed {
                self.changed.wait(&mut state);
            } else {
                self.changed.wait_for(&mut state, FREE_INTERVAL);
            }
        }
    }

    /// Sleeps for the whole duration; returns false early if the engine is closing or has failed.
    pub(super) fn pause(&self, pause: Duration) -> bool {
        let deadline = Instant::now() + pause;
        let mut state = self.state.lock();
        while !state.stopping && state.fault.is_none() {
            if self.changed.wait_until(&mut state, deadline).timed_out() {
                return true;
            }
        }
        false
    }

    /// Records a failure; true if it is the first and the engine is not closing.
    fn fail(&self, description: String) -> bool {
        let mut state = self.state.lock();
        let first = state.fault.is_none() && !state.stopping;
        if first {
            state.fault = Some(description);
        }
        self.changed.notify_all();
        first
    }
}

/// The reason that sealed memtables cannot be flushed.
pub(crate) enum FlushObstacle {
    Fault(String),
    /// The disk is full; the flush is being retried.
    DiskFull(String),
}

/// The main loop of a background thread.
type Body = fn(&Shared);

pub(crate) fn start(shared: &Arc<Shared>) -> io::Result<Vec<JoinHandle<()>>> {
    let spawn = |name: &str, body: Body| {
        let shared = Arc::clone(shared);
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                // In a server, the panic hook aborts the process before this point. An embedded
                // engine must report the thread's death, or writers would wait for a flush forever.
                if catch_unwind(AssertUnwindSafe(|| body(&shared))).is_err() {
                    let panicked = io::Error::other("a background thread panicked");
                    let context = FaultContext::new(&shared.store.dir);
                    report_fault(&shared, context.io("maintenance", panicked));
                }
            })
    };
    let mut threads = Vec::new();
    let flush: Body = run_flushes;
    let bodies = [
        ("engine-flush", flush),
        ("engine-compact", run_compactions),
        ("engine-verify", run_verification),
        (DELETION_THREAD, run_deletions),
    ];
    for (name, body) in bodies {
        match spawn(name, body) {
            Ok(thread) => threads.push(thread),
            Err(error) => {
                shared.maintenance.stop();
                shared.stop_deletions();
                for thread in threads {
                    let _ = thread.join();
                }
                return Err(error);
            }
        }
    }
    Ok(threads)
}

/// Converts an error into a fault. The engine's first fault is also passed to `on_fault`.
pub(crate) fn report(shared: &Shared, action: &'static str, error: io::Error) -> StorageFault {
    report_fault(
        shared,
        FaultContext::new(&shared.store.dir).fault(action, error),
    )
}

fn report_fault(shared: &Shared, fault: StorageFault) -> StorageFault {
    if shared.maintenance.fail(fault.to_string()) {
        (shared.options.on_fault)(fault.copy());
    }
    fault
}
