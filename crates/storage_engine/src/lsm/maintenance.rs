//! The engine's threads and what they tell each other; the flush of memtables, and the verification
//! of tables.
//!
//! Flush and compaction each have a thread of their own, so that a long compaction never holds back
//! durability.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::StorageFault;
use crate::engine::Version;
use crate::fault::FaultContext;
use crate::integrity::{self, ListedTable, TableFault};
use crate::lsm::compaction::{COMPACTION_NICENESS, run_compactions};
use crate::lsm::deletion::run_deletions;
use crate::lsm::extent::Extent;
use crate::lsm::garbage::Sampler;
use crate::lsm::list::LEVEL_0_RUNS_MAX;
use crate::lsm::pace::Pace;
use crate::lsm::version_filter::VersionFilter;
use crate::lsm::view::{FlushedMemtable, RetiredViews, SealedMemtable};
use crate::lsm::{MARKER_KEY, Shared, full_disk, table_writer};

/// Pause after each MiB that is verified: 50 MiB/s at most.
const VERIFY_PAUSE: Duration = Duration::from_millis(20);
/// Pause before a table that could not be opened for lack of descriptors is tried again.
const DESCRIPTOR_PAUSE: Duration = Duration::from_secs(1);
/// How long a damaged file is looked for before the fault is told without its name.
pub(crate) const LOCATE_BUDGET: Duration = Duration::from_secs(1);
const FLUSH_NICENESS: i32 = 2;
/// A flush rests so many times less than compaction: what it has not written yet is to be applied
/// again after a crash.
const FLUSH_HURRY: u32 = 2;
/// How soon a thread looks again whether what it replaced can be freed.
const FREE_INTERVAL: Duration = Duration::from_millis(50);

/// What the engine tells its threads, and they tell it.
#[derive(Default)]
pub(crate) struct Maintenance {
    pub(super) state: Mutex<State>,
    pub(super) changed: Condvar,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) stopping: bool,
    /// The first failure, in words; both threads end after it.
    fault: Option<String>,
    /// The disk is full, in words: flushes are repeated until it is not.
    full: Option<String>,
    flush_wanted: bool,
    pub(super) compaction_wanted: bool,
    /// Compaction waits until readers have moved past this version.
    pub(super) compaction_awaits: Option<Version>,
    pub(super) oldest_reader: Version,
    pub(super) counters: WorkCounters,
    /// Somebody copies the files.
    held: bool,
    /// Threads that may change them.
    changing: usize,
    /// Compactions of all tables that were asked for.
    full_compactions_wanted: u64,
}

/// A thread may change files until this is dropped.
pub(super) struct FileChange<'a>(&'a Maintenance);

impl Drop for FileChange<'_> {
    fn drop(&mut self) {
        self.0.state.lock().changing -= 1;
        self.0.changed.notify_all();
    }
}

/// What the threads have done since the start.
#[derive(Clone, Copy, Default)]
pub(crate) struct WorkCounters {
    pub flushes: u64,
    pub compactions: u64,
    pub flushed_bytes: u64,
    pub compacted_bytes: u64,
    pub full_compactions: u64,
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

    pub fn raise_oldest_reader(&self, version: Version) {
        let mut state = self.state.lock();
        state.oldest_reader = state.oldest_reader.max(version);
        if state
            .compaction_awaits
            .is_some_and(|awaited| awaited <= version)
        {
            state.compaction_awaits = None;
            state.compaction_wanted = true;
            self.changed.notify_all();
        }
    }

    pub fn oldest_reader(&self) -> Version {
        self.state.lock().oldest_reader
    }

    pub fn counters(&self) -> WorkCounters {
        self.state.lock().counters
    }

    /// To be called before files are changed: waits while they are held, unless the engine closes.
    pub(super) fn change_files(&self) -> FileChange<'_> {
        let mut state = self.state.lock();
        self.changed
            .wait_while(&mut state, |state| state.held && !state.stopping);
        state.changing += 1;
        FileChange(self)
    }

    /// Between two pieces of a long change: lets the files be held.
    pub(super) fn pause_change(&self) {
        let mut state = self.state.lock();
        if !state.held {
            return;
        }
        state.changing -= 1;
        self.changed.notify_all();
        self.changed
            .wait_while(&mut state, |state| state.held && !state.stopping);
        state.changing += 1;
    }

    /// Frees what was retired, which deletes files, unless those are held; whether nothing is left.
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

    /// Returns once no thread changes files, and none will until they are released.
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

    /// Asks for a compaction of all tables; returns its number.
    pub fn request_full_compaction(&self) -> u64 {
        let mut state = self.state.lock();
        state.full_compactions_wanted += 1;
        state.compaction_wanted = true;
        self.changed.notify_all();
        state.full_compactions_wanted
    }

    /// The number of the last one that was asked for, if it is not done.
    pub(super) fn wanted_full_compaction(&self) -> Option<u64> {
        let state = self.state.lock();
        let wanted = state.full_compactions_wanted;
        (wanted > state.counters.full_compactions).then_some(wanted)
    }

    /// All up to this one are done.
    pub(super) fn full_compaction_done(&self, number: u64) {
        let done = &mut self.state.lock().counters.full_compactions;
        *done = number.max(*done);
    }

    /// Waits until `flushed` holds; returns what prevents it.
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

    /// Notes whether the disk is full; true if that is news.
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

    /// Waits for work of one kind, freeing what was retired meanwhile; false when the thread must
    /// end.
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

    /// Waits for all of this time; false when the engine is closing.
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

    /// Waits a moment; false when the engine is closing.
    pub(super) fn pace(&self, pause: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.stopping {
            self.changed.wait_for(&mut state, pause);
        }
        !state.stopping
    }

    /// Whether this is the first failure, and not a consequence of stopping.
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

/// Why not everything is durable.
pub(crate) enum FlushObstacle {
    Fault(String),
    /// The disk is full; it is tried again.
    DiskFull(String),
}

/// What a thread does until the engine is closed.
type Body = fn(&Shared);

/// Starts the threads.
pub(crate) fn start(shared: &Arc<Shared>) -> io::Result<Vec<JoinHandle<()>>> {
    let spawn = |name: &str, body: Body| {
        let shared = Arc::clone(shared);
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                // A server's panic hook aborts first. An embedded engine must report the loss of a
                // thread, or writers would wait for a flush forever.
                if catch_unwind(AssertUnwindSafe(|| body(&shared))).is_err() {
                    let panicked = io::Error::other("a background thread panicked");
                    let context = FaultContext::new(&shared.dir);
                    tell(&shared, context.io("maintenance", panicked));
                }
            })
    };
    let mut threads = Vec::new();
    let flush: Body = run_flushes;
    let bodies = [
        ("engine-flush", flush),
        ("engine-compact", run_compactions),
        ("engine-verify", run_verification),
        ("engine-free", run_deletions),
    ];
    for (name, body) in bodies {
        match spawn(name, body) {
            Ok(thread) => threads.push(thread),
            Err(error) => {
                shared.maintenance.stop();
                shared.deletions.stop();
                for thread in threads {
                    let _ = thread.join();
                }
                return Err(error);
            }
        }
    }
    Ok(threads)
}

/// Turns what `lsm-tree` reports into a fault, and tells of the first one. Of damage, the file is
/// looked for: the tree does not say which it was.
pub(crate) fn report(
    shared: &Shared,
    action: &'static str,
    error: lsm_tree::Error,
) -> StorageFault {
    let mut fault = FaultContext::new(&shared.dir).tree(action, error);
    fault.locate(|| {
        let find = || integrity::locate(&shared.dir, LOCATE_BUDGET);
        shared.located.get_or_init(find).clone()
    });
    tell(shared, fault)
}

fn tell(shared: &Shared, fault: StorageFault) -> StorageFault {
    if shared.maintenance.fail(fault.to_string()) {
        (shared.options.on_fault)(fault.copy());
    }
    fault
}

/// Reads every table there is at the start, at a pace that disturbs nobody, and compares it with
/// its checksum: damage is to be found before the other members' copies are gone too.
fn run_verification(shared: &Shared) {
    // Where the system refuses, it competes as an equal.
    let _ = platform::lower_thread_priority(COMPACTION_NICENESS);
    // While they are held here, a compaction does not delete their files.
    let mut tables: Vec<lsm_tree::Table> = shared.lists.current().tables().cloned().collect();
    while let Some(table) = tables.pop() {
        let listed = ListedTable {
            path: table.path.to_path_buf(),
            checksum: table.checksum().into_u128(),
            global_seqno: table.global_seqno(),
        };
        let found = integrity::verify_table(&listed, || shared.maintenance.pace(VERIFY_PAUSE));
        if shared.maintenance.state.lock().stopping {
            return;
        }
        match found {
            Ok(_) => {}
            Err(TableFault::NotOpened(error)) if platform::is_descriptor_shortage(&error) => {
                if !shared.maintenance.pause(DESCRIPTOR_PAUSE) {
                    return;
                }
                tables.push(table);
            }
            Err(fault) => {
                let context = FaultContext::new(&shared.dir);
                tell(shared, fault.during("verification", &context));
                return;
            }
        }
    }
}

fn run_flushes(shared: &Shared) {
    // Where the system refuses, it competes as an equal.
    let _ = platform::lower_thread_priority(FLUSH_NICENESS);
    let mut retired = RetiredViews::default();
    let mut written = None;
    let mut pause = full_disk::FLUSH_PAUSE_MIN;
    while shared
        .maintenance
        .wait_for(&mut retired, |state| &mut state.flush_wanted)
    {
        loop {
            let view = shared.views.current();
            let Some(oldest) = view.sealed.last().cloned() else {
                break;
            };
            let level_0_runs = view.tables.level_0_runs;
            drop(view);
            // A last write stall: writers are slowed down long before.
            if level_0_runs >= LEVEL_0_RUNS_MAX {
                if !shared.maintenance.pause(pause) {
                    return;
                }
                continue;
            }
            let changing = shared.maintenance.change_files();
            let flushed = flush(shared, &oldest, &mut written, &mut retired);
            drop(changing);
            match flushed {
                Ok(()) => {}
                Err(error) if full_disk::may_be_repeated(shared, &error) => {
                    full_disk::flush_found_it_full(shared, error);
                    shared.maintenance.free(&mut retired);
                    if !shared.maintenance.pause(pause) {
                        return;
                    }
                    pause = (pause * 2).min(full_disk::FLUSH_PAUSE_MAX);
                    continue;
                }
                Err(error) => {
                    report(shared, "flush", error);
                    return;
                }
            }
            pause = full_disk::FLUSH_PAUSE_MIN;
            drop(oldest.memtable);
            shared.maintenance.free(&mut retired);
            let mut state = shared.maintenance.state.lock();
            state.counters.flushes += 1;
            state.compaction_wanted = true;
            let stopping = state.stopping;
            drop(state);
            shared.maintenance.changed.notify_all();
            if shared.maintenance.set_full(None) {
                (shared.options.on_full)(None);
            }
            (shared.options.on_flushed)(oldest.version);
            if stopping {
                return;
            }
        }
    }
}

/// A memtable's table that is not in the list yet, which keys it holds, and how many older values
/// they supersede.
struct UnlistedTable {
    table: lsm_tree::Table,
    extent: Arc<Extent>,
    superseded: u64,
}

/// Writes the memtable's table, unless an earlier try has left it `written`, and puts it into the
/// list.
fn flush(
    shared: &Shared,
    sealed: &SealedMemtable,
    written: &mut Option<UnlistedTable>,
    retired: &mut RetiredViews,
) -> lsm_tree::Result<()> {
    let made = match written.take() {
        Some(made) => made,
        None => write_table(shared, sealed)?,
    };
    let made = &*written.insert(made);
    let tables = std::slice::from_ref(&made.table);
    let flushed = FlushedMemtable {
        sealed,
        tables,
        extent: &made.extent,
    };
    (shared.options.on_flushing)(sealed.version);
    let replaced = shared.lists.change(
        &shared.dir,
        |list| list.with_flushed(tables),
        |list| shared.views.refresh(list, Some(flushed)),
    )?;
    shared.garbage.lock().superseded(made.superseded);
    *written = None;
    retired.add(replaced, Some(Arc::clone(&sealed.memtable)));
    Ok(())
}

fn write_table(shared: &Shared, sealed: &SealedMemtable) -> lsm_tree::Result<UnlistedTable> {
    let _flushing = shared.table_files.flushing.lock();
    let mut versions = VersionFilter::new(shared.maintenance.state.lock().oldest_reader);
    let mut pace = Pace::new(&shared.dir, shared.next_table_id());
    let mut sampler = Sampler::default();
    let mut extent = Extent::default();
    let tables = shared.views.current().tables.clone();
    let entries = sealed.memtable.iter().filter(|entry| versions.keeps(entry));
    let entries = entries.map(|entry| {
        let key = &entry.key.user_key;
        let bytes = key.len() + entry.value.len();
        if let Some(rest) = pace.entry(bytes as u64, || shared.next_table_id()) {
            // More memtables wait: they hold memory, and replay after a crash would take longer.
            let in_a_hurry = shared.views.current().sealed.len() > 1;
            if !in_a_hurry {
                shared.maintenance.pace(rest / FLUSH_HURRY);
            }
            pace.go_on(in_a_hurry);
        }
        extent.push(key);
        if key[..] != MARKER_KEY {
            sampler.flushed(key, |key| tables.get(key, Version::MAX));
        }
        Ok(entry)
    });
    let (id, place) = (shared.new_table_id(), table_writer::Place::FLUSHED);
    let Some(table) = table_writer::write_one(&shared.dir, id, place, &shared.blocks, entries)?
    else {
        return Err(lsm_tree::Error::Unrecoverable);
    };
    full_disk::note_tables(shared, [&table]);
    let superseded = sampler.superseded()?;
    shared.maintenance.state.lock().counters.flushed_bytes += table.metadata.file_size;
    Ok(UnlistedTable {
        table,
        extent: Arc::new(extent),
        superseded,
    })
}
