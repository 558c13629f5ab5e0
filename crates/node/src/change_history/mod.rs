//! What applied entries have changed, kept for a while for those who watch: opaque records by log
//! index, in files of their own.
//!
//! Promises: records come in the order of the log, without a gap from [`HistoryError::Lost::since`]
//! on; after a crash all is there that the engine calls durable, and what the log replays behind
//! that is written again, the same. A gap is never hidden: if a file cannot be written or read, the
//! history begins anew, and whoever asks for more hears so. The member itself goes on: these are no
//! data.
//!
//! Costs the apply thread a copy of each record, and a write when a block of them is full. Syncs and
//! the removal of old files are the engine's flush thread's.
//!
//! `docs/file_format.md` gives the bytes.

mod block;
mod segment;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use platform::Disk;

use block::Block;
use segment::{Segment, SegmentName};
use state_machine::ChangedEntry;

use crate::notices::{Notices, Part};

/// Bytes of records after which a block is written, at most.
const BLOCK_BYTES_MAX: u64 = 256 << 10;
/// Length at which a file is followed by the next, at most.
const SEGMENT_BYTES_MAX: u64 = 16 << 20;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// Only whole files are removed, so a history has about so many of them.
const SEGMENTS: u64 = 64;

/// How much is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Bytes of files, at most, but for the newest; 0 keeps next to nothing.
    pub bytes: u64,
    /// Records older than this go, whatever they take.
    pub age: Duration,
}

impl HistoryLimits {
    fn segment_bytes(&self) -> u64 {
        (self.bytes / SEGMENTS).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
    }

    fn block_bytes(&self) -> usize {
        (self.segment_bytes() / 4).min(BLOCK_BYTES_MAX) as usize
    }
}

impl Default for HistoryLimits {
    fn default() -> Self {
        HistoryLimits {
            bytes: 1 << 30,
            age: Duration::from_secs(72 * 3_600),
        }
    }
}

/// Why changes cannot be told.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// They are not kept any more, or never were here.
    #[error("changes are kept since log index {since} only")]
    Lost {
        /// All that came after this index is there.
        since: u64,
    },
}

/// Records, and how far they tell everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeBatch {
    /// Log index and record, ascending.
    pub records: Vec<(u64, Vec<u8>)>,
    /// There are no others up to this index.
    pub until: u64,
}

/// How much there is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistorySize {
    /// All that came after this index is there.
    pub since: u64,
    /// When the first of it was planned, milliseconds since the epoch; 0 if nobody knows.
    pub since_ms: i64,
    /// Bytes of files.
    pub bytes: u64,
    /// The oldest files go when there are more.
    pub bytes_max: u64,
    /// This member was sent the state as of [`HistorySize::since`]: others know what came before,
    /// and [`crate::Node::add_earlier_changes`] takes it.
    pub is_partial: bool,
}

/// What readers know of a history.
pub(crate) trait ReadChanges: Send + Sync {
    fn after(&self, index: u64, bytes_max: usize) -> Result<ChangeBatch, HistoryError>;
    /// An index that all records planned at this time or later come after: at most a file before
    /// the first of them.
    fn before(&self, time_ms: i64) -> u64;
    fn size(&self) -> HistorySize;
    fn listen(&self, listener: Listener);
    /// Whether the listener is to be called.
    fn wake_listener(&self, wanted: bool);
    /// Takes records of another member that come before the first one here, beginning behind
    /// `since`; returns up to which index they are here by now, `None` if no more are wanted.
    fn add_earlier(&self, since: u64, batch: &ChangeBatch) -> Option<u64>;
}

/// Called with the newest applied index. Must be quick.
pub type Listener = Box<dyn Fn(u64) + Send + Sync>;

/// The history of one member.
pub(crate) struct ChangeHistory<D: Disk> {
    disk: D,
    directory: PathBuf,
    cluster_id: [u8; 16],
    limits: HistoryLimits,
    notices: Notices,
    state: Mutex<State<D>>,
    listener: RwLock<Option<Listener>>,
    is_listening: AtomicBool,
}

struct State<D: Disk> {
    /// Ascending; the last one is being written.
    segments: VecDeque<Segment<D>>,
    /// Records that are in no file yet.
    block: Block,
    /// All that came after this index is there.
    since: u64,
    /// All entries up to this one are applied, and told.
    until: u64,
    /// Others know what came before `since`.
    is_partial: bool,
    /// What they have told of it.
    earlier: VecDeque<Segment<D>>,
}

impl<D: Disk> ChangeHistory<D> {
    /// Takes up what an earlier run has left, as far as the engine is durable: the log replays the
    /// rest.
    pub(crate) fn open(
        disk: D,
        directory: PathBuf,
        cluster_id: [u8; 16],
        limits: HistoryLimits,
        notices: Notices,
        durable: u64,
    ) -> ChangeHistory<D> {
        let found = segment::open_all(&disk, &directory, cluster_id, durable);
        let segments = found.unwrap_or_else(|error| {
            notices.warn(
                Part::Storage,
                format!(
                    "{}: the history of changes begins anew: {error}",
                    directory.display()
                ),
            );
            VecDeque::new()
        });
        let history = ChangeHistory {
            disk,
            directory,
            cluster_id,
            limits,
            notices,
            state: Mutex::new(State {
                since: segments.front().map_or(durable, Segment::since),
                until: durable,
                segments,
                block: Block::default(),
                is_partial: false,
                earlier: VecDeque::new(),
            }),
            listener: RwLock::new(None),
            is_listening: AtomicBool::new(false),
        };
        if history.state.lock().segments.is_empty() {
            segment::remove_all(&history.disk, &history.directory);
        }
        history
    }

    /// The entry at `index` has changed this. Entries come in their order.
    pub(crate) fn append(&self, index: u64, time_ms: i64, record: &[u8]) {
        let mut state = self.state.lock();
        state.block.push(index, time_ms, record);
        state.until = index;
        if state.block.bytes() >= self.limits.block_bytes() {
            self.write_block(&mut state);
        }
    }

    /// All entries up to `index` are applied; readers may be told.
    pub(crate) fn applied(&self, index: u64) {
        self.state.lock().until = index;
        if self.is_listening.load(Ordering::Relaxed)
            && let Some(listener) = &*self.listener.read()
        {
            listener(index);
        }
    }

    /// The state jumped to `index`: what came before is not known here.
    pub(crate) fn begin_at(&self, index: u64) {
        let mut state = self.state.lock();
        self.begin_anew(&mut state, index);
        state.is_partial = true;
        drop(state);
        self.applied(index);
    }

    /// Returns once all is on disk up to `index`, which the engine is about to call durable.
    pub(crate) fn sync(&self, index: u64) {
        let files = {
            let mut state = self.state.lock();
            if index <= state.since {
                return;
            }
            // The apply thread says it later, but has applied what the engine flushes.
            state.until = state.until.max(index);
            // Also where nothing has changed: an end that is not marked is one that was lost.
            self.write_block(&mut state);
            self.trim(&mut state);
            let dirty = state.segments.iter_mut();
            dirty.filter_map(Segment::take_unsynced).collect::<Vec<_>>()
        };
        // Outside the lock: the apply thread goes on.
        let synced = files.iter().try_for_each(|file| segment::sync::<D>(file));
        let synced = synced.and_then(|()| self.disk.sync_dir(&self.directory));
        if let Err(error) = synced {
            let mut state = self.state.lock();
            self.fail(&mut state, &error);
        }
    }

    fn write_block(&self, state: &mut State<D>) {
        let block = std::mem::take(&mut state.block);
        if let Err(error) = self.try_write(state, &block) {
            self.fail(state, &error);
        }
    }

    fn try_write(&self, state: &mut State<D>, block: &Block) -> io::Result<()> {
        let State {
            segments,
            since,
            until,
            ..
        } = state;
        self.write_to(segments, *since, block, *until)
    }

    /// Adds a block to the last file, or to a new one.
    fn write_to(
        &self,
        segments: &mut VecDeque<Segment<D>>,
        since: u64,
        block: &Block,
        until: u64,
    ) -> io::Result<()> {
        let is_full = |last: &Segment<D>| last.bytes() >= self.limits.segment_bytes();
        if segments.back().is_none_or(is_full) {
            let name = SegmentName {
                cluster_id: self.cluster_id,
                since: segments.back().map_or(since, Segment::until),
            };
            segments.push_back(Segment::create(&self.disk, &self.directory, name)?);
        }
        let last = segments.back_mut().expect("one was just put in");
        last.write(block, until)
    }

    /// Adds what another member has told to the files before the first one here; true once they
    /// reach it.
    fn put_before(
        &self,
        state: &mut State<D>,
        since: u64,
        batch: &ChangeBatch,
    ) -> io::Result<bool> {
        let until = batch.until.min(state.since);
        let mut block = Block::default();
        for (index, record) in batch.records.iter().filter(|(index, _)| *index <= until) {
            let time_ms = ChangedEntry::time_ms(record).unwrap_or_default();
            block.push(*index, time_ms, record);
        }
        self.write_to(&mut state.earlier, since, &block, until)?;
        if until < state.since {
            return Ok(false);
        }
        for file in state.earlier.iter_mut().filter_map(Segment::take_unsynced) {
            segment::sync::<D>(&file)?;
        }
        state.since = state.earlier.front().map_or(state.since, Segment::since);
        let mut all = std::mem::take(&mut state.earlier);
        all.append(&mut state.segments);
        state.segments = all;
        Ok(true)
    }

    /// What is older than is wanted goes, in whole files.
    fn trim(&self, state: &mut State<D>) {
        // What others tell is put before the first file as it is.
        if state.is_partial {
            return;
        }
        let newest_ms = state.segments.back().map_or(0, Segment::last_ms);
        let age_ms = i64::try_from(self.limits.age.as_millis()).unwrap_or(i64::MAX);
        while state.segments.len() > 1 {
            let total: u64 = state.segments.iter().map(Segment::bytes).sum();
            let next = &state.segments[1];
            let is_old = next.first_ms() != 0 && newest_ms - next.first_ms() > age_ms;
            if total <= self.limits.bytes && !is_old {
                return;
            }
            state.since = next.since();
            if let Some(oldest) = state.segments.pop_front() {
                // One that stays is removed with the next start.
                drop(
                    self.disk
                        .remove_file(&self.directory.join(oldest.file_name())),
                );
            }
        }
    }

    fn fail(&self, state: &mut State<D>, error: &io::Error) {
        self.notices.warn(
            Part::Storage,
            format!(
                "{}: the history of changes begins anew, for it cannot be kept: {error}. Change streams that have not read up to \
                 here will have to start again",
                self.directory.display()
            ),
        );
        let until = state.until;
        self.begin_anew(state, until);
    }

    fn begin_anew(&self, state: &mut State<D>, index: u64) {
        state.segments.clear();
        state.earlier.clear();
        state.is_partial = false;
        state.block = Block::default();
        state.since = index;
        state.until = index;
        segment::remove_all(&self.disk, &self.directory);
    }
}

impl<D: Disk> ReadChanges for ChangeHistory<D> {
    fn after(&self, index: u64, bytes_max: usize) -> Result<ChangeBatch, HistoryError> {
        let file = {
            let state = self.state.lock();
            if index < state.since {
                return Err(HistoryError::Lost { since: state.since });
            }
            let written = state.segments.back().map_or(state.since, Segment::until);
            if index >= written {
                return Ok(state.block.after(index, bytes_max, state.until));
            }
            let place = state
                .segments
                .partition_point(|segment| segment.since() <= index);
            let segment = &state.segments[place.max(1) - 1];
            segment.reader()
        };
        file.after(index, bytes_max).map_err(|error| {
            let mut state = self.state.lock();
            self.fail(&mut state, &error);
            HistoryError::Lost { since: state.since }
        })
    }

    fn before(&self, time_ms: i64) -> u64 {
        let state = self.state.lock();
        let is_before =
            |segment: &&Segment<D>| segment.first_ms() != 0 && segment.first_ms() < time_ms;
        let last = state.segments.iter().rfind(is_before);
        last.map_or(state.since, Segment::since)
    }

    fn size(&self) -> HistorySize {
        let state = self.state.lock();
        let first_ms = state.segments.front().map_or(0, Segment::first_ms);
        HistorySize {
            since: state.since,
            since_ms: match first_ms {
                0 => state.block.first_ms(),
                known => known,
            },
            bytes: state.segments.iter().map(Segment::bytes).sum(),
            bytes_max: self.limits.bytes,
            is_partial: state.is_partial,
        }
    }

    fn add_earlier(&self, since: u64, batch: &ChangeBatch) -> Option<u64> {
        let mut state = self.state.lock();
        if !state.is_partial {
            return None;
        }
        match self.put_before(&mut state, since, batch) {
            Ok(false) => state.earlier.back().map(Segment::until),
            Ok(true) => {
                state.is_partial = false;
                None
            }
            // What is there of it is removed with the next start.
            Err(_) => {
                state.earlier.clear();
                state.is_partial = false;
                None
            }
        }
    }

    fn listen(&self, listener: Listener) {
        *self.listener.write() = Some(listener);
    }

    fn wake_listener(&self, wanted: bool) {
        self.is_listening.store(wanted, Ordering::Relaxed);
    }
}

/// Where the files are.
pub(crate) fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join(crate::layout::CHANGES)
}

#[cfg(test)]
mod tests;
