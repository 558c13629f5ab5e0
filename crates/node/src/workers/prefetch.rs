//! Prefetches, in parallel, the keys that queued entries will read when they are applied. Entries
//! are applied serially, so the apply thread would otherwise wait for one disk read after another.
//!
//! Guarantees: prefetching affects only caches; entries are decoded only while apply is reading
//! from disk; entries that have been applied meanwhile are skipped; faults are ignored, because the
//! apply thread hits them again. The engine caches the results for the apply thread, so few keys
//! are looked up twice.
//!
//! Waking a thread costs more than a lookup in a cached block. So one helper is woken for several
//! commands, and a helper that had to read from disk wakes another for the remaining ones.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use consensus::{EntryKind, Payload};
use parking_lot::{Condvar, Mutex, RwLock};
use state_machine::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_EVENT_BYTES_MAX};
use state_machine::{Command, PrefetchKey, Reader};

use crate::events::ApplyWork;
use crate::monitoring::status::Gauges;

/// The number of prefetch threads (*helpers*). More concurrent reads gain little on the disks of
/// one machine.
pub(crate) const HELPERS: usize = 8;
/// The maximum number of a command's keys that one helper looks up; it queues the rest for other
/// helpers.
const KEYS_AT_ONCE: usize = 16;
/// The number of jobs that a helper takes from the queue at once.
const COMMANDS_AT_ONCE: usize = 4;
/// One sleeping helper is woken for every this many queued commands.
const COMMANDS_PER_HELPER: usize = 12;
/// The number of entries after which the decision to prefetch is reevaluated.
const DECIDE_EVERY: u64 = 256;
/// Prefetching pays off when apply reads this many bytes per entry from disk on average: one block
/// for every 16 entries.
const BYTES_PER_ENTRY: u64 = 256;
/// A commit in parts is prefetched only if it would fit one entry, because that takes a copy of it.
const JOINED_BYTES_MAX: usize = TRANSACTION_BYTES_MAX + TRANSACTION_EVENT_BYTES_MAX;
/// A longer command is not a [`Command::CommitParts`], and need not be decoded to find that out.
const LAST_ENTRY_BYTES_MAX: usize = 64;

/// The lookups for the entry at an index.
struct Job {
    index: u64,
    what: What,
}

enum What {
    Command(Payload),
    Keys(Vec<PrefetchKey>),
}

/// The state that the apply thread and the helpers share.
pub(crate) struct Prefetcher {
    queue: Mutex<Queue>,
    filled: Condvar,
    /// Bytes that the helpers have read from disk since the last decision.
    bytes_from_disk: AtomicU64,
    gauges: Arc<Gauges>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    closed: bool,
}

impl Prefetcher {
    pub fn new(gauges: Arc<Gauges>) -> Self {
        Prefetcher {
            queue: Mutex::default(),
            filled: Condvar::new(),
            bytes_from_disk: AtomicU64::new(0),
            gauges,
        }
    }

    /// Runs a helper until the queue is closed; the apply thread publishes `reader`.
    pub fn help(&self, reader: &RwLock<Reader>) {
        let mut before = platform::bytes_from_disk();
        let mut jobs = Vec::with_capacity(COMMANDS_AT_ONCE);
        while self.next(&mut jobs) {
            // The reader is held only for this batch, because it pins the engine's files.
            let reader = reader.read().clone();
            for job in jobs.drain(..) {
                self.look_up(&reader, job);
            }
            drop(reader);
            let now = platform::bytes_from_disk();
            if now > before {
                self.bytes_from_disk
                    .fetch_add(now - before, Ordering::Relaxed);
                before = now;
                self.wake_another_helper();
            }
        }
    }

    fn look_up(&self, reader: &Reader, job: Job) {
        let index = job.index;
        if reader.applied_index() >= index {
            return;
        }
        let mut keys = match job.what {
            What::Command(payload) => reader.keys_to_apply(&payload),
            What::Keys(keys) => keys,
        };
        if keys.len() > KEYS_AT_ONCE {
            let rest = keys.split_off(KEYS_AT_ONCE);
            let chunks = rest.chunks(KEYS_AT_ONCE).map(<[PrefetchKey]>::to_vec);
            self.add(chunks.map(What::Keys).map(|what| Job { index, what }), 1);
        }
        for key in &keys {
            if reader.applied_index() >= index {
                return;
            }
            // Ignore a fault: the apply thread will hit it too, and report it.
            let _ = reader.prefetch(key);
            self.gauges.prefetched.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits for the next jobs and moves them into `jobs`; false when the queue is closed.
    fn next(&self, jobs: &mut Vec<Job>) -> bool {
        let mut queue = self.queue.lock();
        self.filled
            .wait_while(&mut queue, |queue| queue.jobs.is_empty() && !queue.closed);
        // Take from the back, because the apply thread works from the front.
        let kept = queue.jobs.len().saturating_sub(COMMANDS_AT_ONCE);
        jobs.extend(queue.jobs.drain(kept..).rev());
        !queue.closed
    }

    /// Adds jobs, and wakes one sleeping helper for every `per_helper` of them.
    fn add(&self, jobs: impl Iterator<Item = Job>, per_helper: usize) {
        let mut queue = self.queue.lock();
        let before = queue.jobs.len();
        queue.jobs.extend(jobs);
        let added = queue.jobs.len() - before;
        drop(queue);
        let mut wanted = added.div_ceil(per_helper);
        while wanted > 0 && self.filled.notify_one() {
            wanted -= 1;
        }
    }

    fn wake_another_helper(&self) {
        if !self.queue.lock().jobs.is_empty() {
            self.filled.notify_one();
        }
    }

    fn close(&self) {
        self.queue.lock().closed = true;
        self.filled.notify_all();
    }
}

/// The apply thread's handle to the prefetcher. Dropping it stops the helpers.
pub(crate) struct LookAhead {
    prefetcher: Arc<Prefetcher>,
    need: Need,
    /// The apply thread's own total of bytes read from disk, at the last decision.
    own_bytes: u64,
    /// The parts of a commit so far; empty unless that commit is to be prefetched.
    joined: Vec<u8>,
}

impl LookAhead {
    pub fn new(prefetcher: Arc<Prefetcher>) -> Self {
        LookAhead {
            prefetcher,
            need: Need::default(),
            own_bytes: 0,
            joined: Vec::new(),
        }
    }

    /// The apply thread calls this before it processes `work`.
    pub fn begin(&mut self, work: &[ApplyWork]) {
        if self.need.is_due() {
            let own_bytes = platform::bytes_from_disk();
            let of_helpers = self.prefetcher.bytes_from_disk.swap(0, Ordering::Relaxed);
            self.need.decide(own_bytes - self.own_bytes + of_helpers);
            self.own_bytes = own_bytes;
        }
        self.need.entries += work.len() as u64;
        if self.need.is_there {
            self.queue_jobs(work);
        }
    }

    /// The apply thread calls this after it has applied a [`Command::CommitPart`].
    pub fn after_part(&mut self, command: &[u8]) {
        let mut joined = std::mem::take(&mut self.joined);
        if self.need.is_there
            && let Ok(Command::CommitPart { position, bytes }) = Command::decode(command)
        {
            if position == 0 {
                self.joined = bytes;
            } else if !joined.is_empty() && joined.len() + bytes.len() <= JOINED_BYTES_MAX {
                joined.extend_from_slice(&bytes);
                self.joined = joined;
            }
        }
    }

    /// The apply thread calls this before each command. The last entry of a commit in parts names
    /// no documents, so the helpers get the joined parts instead.
    pub fn before_command(&mut self, index: u64, command: &[u8]) {
        if !self.joined.is_empty()
            && command.len() <= LAST_ENTRY_BYTES_MAX
            && matches!(Command::decode(command), Ok(Command::CommitParts(_)))
        {
            let what = What::Command(Payload::from(std::mem::take(&mut self.joined)));
            self.prefetcher.add(std::iter::once(Job { index, what }), 1);
        }
    }

    /// Queues all entries for the helpers except the first, which is applied at once.
    fn queue_jobs(&self, work: &[ApplyWork]) {
        let jobs = work.iter().skip(1).filter_map(|item| match item {
            ApplyWork::Entry { entry, .. } => match &entry.kind {
                EntryKind::Command(payload) => Some(Job {
                    index: entry.index.0,
                    what: What::Command(payload.clone()),
                }),
                EntryKind::Noop | EntryKind::Membership(_) => None,
            },
            ApplyWork::Seal { .. }
            | ApplyWork::SealIfWanted
            | ApplyWork::ResetWitness(_)
            | ApplyWork::Install { .. } => None,
        });
        self.prefetcher.add(jobs, COMMANDS_PER_HELPER);
    }
}

impl Drop for LookAhead {
    fn drop(&mut self) {
        self.prefetcher.close();
    }
}

/// Decides from recent disk reads whether to prefetch.
#[derive(Default)]
struct Need {
    is_there: bool,
    /// Entries since the last decision.
    entries: u64,
}

impl Need {
    fn is_due(&self) -> bool {
        self.entries >= DECIDE_EVERY
    }

    /// Decides whether to prefetch, given the bytes read from disk since the last decision.
    fn decide(&mut self, bytes_from_disk: u64) {
        self.is_there = bytes_from_disk >= self.entries * BYTES_PER_ENTRY;
        self.entries = 0;
    }
}

#[cfg(test)]
mod tests;
