//! One input of a merging scan: a memtable, a sorted batch or a run, iterated key by key in one
//! direction, with the visible version of each key.
//!
//! A source reads nothing until the scan reaches the first key that the source may have. Skipping a
//! key costs a bounded number of steps and seeks, however many versions the key has.

use std::io;
use std::sync::Arc;

use crate::Slice;
use crate::engine::{EntryTest, Version};
use crate::files::{corrupt, in_file};
use crate::lsm::memtable::Position;
use crate::lsm::order::{Direction, KeyRange, Target, Versioned};
use crate::lsm::sorted_batch::SortedBatch;
use crate::lsm::table::{Allowance, Table, TableCursor};
use crate::lsm::view::View;

/// The number of versions of a key to step over before using a seek, which is then cheaper.
const VERSION_STEPS_MAX: usize = 8;

/// State shared by the sources of one end of a scan.
pub(crate) struct ScanContext {
    /// The key range of the scan. It shrinks whenever the scan jumps ahead.
    pub range: KeyRange,
    pub direction: Direction,
    pub as_of: Version,
    pub allowance: Allowance,
    /// The number of tombstones and versions that were stepped over.
    pub skipped: u64,
}

/// A position in a memtable or run of a [`View`]. Every call must pass that same view.
pub(crate) struct Source {
    /// The current key. Until the source has opened a table, this is only a bound on its next key
    /// in scan order.
    pub key: Vec<u8>,
    /// The newest version of the key that the scan may see.
    pub visible: Option<Versioned>,
    /// Whether the key has a version that is too new for the scan.
    pub has_newer: bool,
    place: Place,
}

enum Place {
    Batch {
        batch: Arc<SortedBatch>,
        at: usize,
    },
    Memtable {
        number: usize,
        position: Option<Position>,
    },
    Run {
        number: usize,
        table: usize,
        keys: Option<Box<TableKeys>>,
    },
}

impl Source {
    /// The sources that have a key in the range, newest first.
    pub fn all(view: &View, context: &ScanContext) -> impl Iterator<Item = Self> {
        let in_memory = (0..view.memtable_count()).flat_map(|number| {
            let batches = view
                .batches(number)
                .iter()
                .filter_map(|it| Self::of_batch(it, context));
            Self::of_memtable(view, number, context)
                .into_iter()
                .chain(batches)
        });
        in_memory
            .chain((0..view.tables.runs.len()).filter_map(|run| Self::of_run(view, run, context)))
    }

    /// The same source at the start of a range that has shrunk; `None` if it has no key there.
    pub fn restarted(&self, view: &View, context: &ScanContext) -> Option<Self> {
        match &self.place {
            Place::Batch { batch, .. } => Self::of_batch(batch, context),
            Place::Memtable { number, .. } => Self::of_memtable(view, *number, context),
            Place::Run { number, .. } => Self::of_run(view, *number, context),
        }
    }

    pub fn of_batch(batch: &Arc<SortedBatch>, context: &ScanContext) -> Option<Self> {
        let KeyRange { low, high } = &context.range;
        let at = match context.direction {
            Direction::Forward => batch.rank(low),
            Direction::Backward => high
                .as_ref()
                .map_or(batch.len(), |it| batch.rank(it))
                .checked_sub(1)?,
        };
        Some(Self {
            key: batch.key(at).filter(|key| context.reaches(key))?.to_vec(),
            visible: batch.visible(at, context.as_of),
            has_newer: batch.version > context.as_of,
            place: Place::Batch {
                batch: Arc::clone(batch),
                at,
            },
        })
    }

    fn of_memtable(view: &View, number: usize, context: &ScanContext) -> Option<Self> {
        let range = &context.range;
        let memtable = view.memtable(number);
        let position = match context.direction {
            Direction::Forward => memtable.seek(&range.low),
            Direction::Backward => memtable.seek_before(range.high.as_deref()),
        };
        let key = memtable.key(position?);
        if !context.reaches(key) {
            return None;
        }
        let (visible, has_newer) = memtable.visible(position?, context.as_of);
        Some(Self {
            key: key.to_vec(),
            visible: visible.cloned(),
            has_newer,
            place: Place::Memtable { number, position },
        })
    }

    fn of_run(view: &View, run: usize, context: &ScanContext) -> Option<Self> {
        let (table, key) = view.tables.runs[run].entrance(&context.range, context.direction)?;
        Some(Self {
            key: key.to_vec(),
            visible: None,
            has_newer: false,
            place: Place::Run {
                number: run,
                table,
                keys: None,
            },
        })
    }

    #[inline]
    pub fn is_open(&self) -> bool {
        !matches!(self.place, Place::Run { keys: None, .. })
    }

    /// Moves forward through the loaded block until `is_wanted` accepts an entry, and returns its
    /// value. Rejected entries cost neither a reference to the block nor a merge step.
    ///
    /// Stops with `None` where [`Source::advance`] is needed: at the end of the block or the range, at
    /// the `next` key of another source, and at a key that is deleted or has several versions.
    #[inline]
    pub fn next_in_block(
        &mut self,
        next: Option<&[u8]>,
        context: &mut ScanContext,
        is_wanted: EntryTest<'_>,
    ) -> Option<Slice> {
        let Place::Run {
            keys: Some(keys), ..
        } = &mut self.place
        else {
            return None;
        };
        let limits = [next, context.range.high.as_deref()];
        let is_clear = keys.state == CursorState::OnKey && keys.cursor.block_precedes(limits);
        let entry = &mut keys.cursor.entry;
        while keys.state == CursorState::OnKey && entry.step(Direction::Forward) {
            if entry.has_key(&self.key) {
                context.skipped += 1;
                return None;
            }
            let is_next = entry.version() <= context.as_of
                && (is_clear
                    || limits
                        .iter()
                        .flatten()
                        .all(|it| entry.compare_key(it).is_lt()));
            let Some(value) = entry.value().filter(|_| is_next) else {
                keys.state = CursorState::OnNextKey;
                break;
            };
            entry.copy_key(&mut self.key);
            if is_wanted(&self.key, value) {
                return entry.versioned().value;
            }
        }
        None
    }

    /// Opens the source's table, or moves to the next key; false if there is none. At the end of a
    /// table the source is closed again, so that the next table is opened only if the scan reaches
    /// it.
    #[inline]
    pub fn advance(&mut self, view: &View, context: &mut ScanContext) -> io::Result<bool> {
        let (run, table, keys) = match &mut self.place {
            Place::Batch { batch, at } => {
                let Some(next) = context.direction.step(*at, batch.len()) else {
                    return Ok(false);
                };
                batch
                    .key(next)
                    .expect("it is in the batch")
                    .clone_into(&mut self.key);
                (*at, self.visible) = (next, batch.visible(next, context.as_of));
                self.has_newer = self.visible.is_none();
                return Ok(true);
            }
            Place::Memtable { number, position } => {
                let memtable = view.memtable(*number);
                *position = position.and_then(|at| memtable.step(at, context.direction));
                let Some(at) = *position else {
                    return Ok(false);
                };
                memtable.key(at).clone_into(&mut self.key);
                let (visible, has_newer) = memtable.visible(at, context.as_of);
                (self.visible, self.has_newer) = (visible.cloned(), has_newer);
                return Ok(true);
            }
            Place::Run {
                number,
                table,
                keys,
            } => (&view.tables.runs[*number].tables, table, keys),
        };
        let reader = &run[*table];
        let open = match keys {
            Some(open) => open,
            None => keys.insert(Box::new(TableKeys::open(reader, context)?)),
        };
        if open.next_key(reader, &mut self.key, context)? {
            (self.visible, self.has_newer) = match context.direction {
                Direction::Forward => open.newest_first(reader, &self.key, context)?,
                Direction::Backward => open.oldest_first(reader, &self.key, context)?,
            };
            return Ok(true);
        }
        let Some(next) = context.direction.step(*table, run.len()) else {
            return Ok(false);
        };
        (*table, *keys) = (next, None);
        let nearest = match context.direction {
            Direction::Forward => run[next].first(),
            Direction::Backward => run[next].last(),
        };
        nearest[..].clone_into(&mut self.key);
        Ok(true)
    }
}

impl ScanContext {
    /// Whether the key is before the end of the range that the scan moves toward.
    #[inline]
    pub fn reaches(&self, key: &[u8]) -> bool {
        match self.direction {
            Direction::Forward => self.range.ends_after(key),
            Direction::Backward => Direction::Forward.compare(key, &self.range.low).is_ge(),
        }
    }
}

/// An iterator over the distinct keys of one table. Within a run, all versions of a key are in the
/// same table.
struct TableKeys {
    cursor: TableCursor,
    state: CursorState,
}

/// Where the cursor is, relative to the source's key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CursorState {
    OnKey,
    OnNextKey,
    Ended,
}

impl TableKeys {
    fn open(table: &Table, context: &mut ScanContext) -> io::Result<Self> {
        let (mut cursor, allowance) = (table.cursor()?, &mut context.allowance);
        let KeyRange { low, high } = &context.range;
        let is_found = match context.direction {
            Direction::Forward => cursor.seek(table, Target::start_of(low), allowance)?,
            Direction::Backward => cursor.seek_before(table, high.as_deref(), allowance)?,
        };
        let state = if is_found {
            CursorState::OnNextKey
        } else {
            CursorState::Ended
        };
        Ok(Self { cursor, state })
    }

    /// Replaces `key` with the next one; false at the end of the table. Only a forward scan can
    /// still be on the previous key.
    #[inline]
    fn next_key(
        &mut self,
        table: &Table,
        key: &mut Vec<u8>,
        context: &mut ScanContext,
    ) -> io::Result<bool> {
        let mut steps = 0;
        while self.state == CursorState::OnKey {
            context.skipped += u64::from(steps > 0);
            self.step_or_seek(table, Target::after(key), steps, context)?;
            steps += 1;
        }
        if self.state == CursorState::Ended {
            return Ok(false);
        }
        self.cursor.entry.copy_key(key);
        self.state = CursorState::OnKey;
        Ok(true)
    }

    /// Starting at the newest version of `key`, finds the visible version. Also returns whether the
    /// key has a newer one.
    #[inline]
    fn newest_first(
        &mut self,
        table: &Table,
        key: &[u8],
        context: &mut ScanContext,
    ) -> io::Result<(Option<Versioned>, bool)> {
        let mut steps = 0;
        while self.state == CursorState::OnKey {
            if self.cursor.entry.version() <= context.as_of {
                return Ok((Some(self.cursor.entry.versioned()), steps > 0));
            }
            context.skipped += 1;
            self.step_or_seek(table, Target::visible(key, context.as_of), steps, context)?;
            steps += 1;
        }
        Ok((None, true))
    }

    /// Like `newest_first`, but for backward scans, which start at the oldest version. Leaves the
    /// cursor on the next key.
    fn oldest_first(
        &mut self,
        table: &Table,
        key: &[u8],
        context: &mut ScanContext,
    ) -> io::Result<(Option<Versioned>, bool)> {
        let (mut visible, mut has_newer) = (None, false);
        for _ in 0..VERSION_STEPS_MAX {
            // A seek costs less than building the value of each delta on the way.
            if self.cursor.entry.delta().is_some() {
                break;
            }
            if self.cursor.entry.version() <= context.as_of {
                visible = Some(self.cursor.entry.versioned());
            } else {
                has_newer = true;
            }
            let allowance = &mut context.allowance;
            let is_found = self.cursor.step(table, Direction::Backward, allowance)?;
            self.moved(is_found, key);
            if self.state != CursorState::OnKey {
                return Ok((visible, has_newer));
            }
            context.skipped += 1;
        }
        let (cursor, allowance) = (&mut self.cursor, &mut context.allowance);
        let visible = cursor.get(table, key, context.as_of, allowance)?;
        let newest = cursor.get(table, key, Version::MAX, allowance)?;
        let is_found = cursor.step(table, Direction::Backward, allowance)?;
        self.moved(is_found, key);
        Ok((visible, newest.is_some_and(|it| it.version > context.as_of)))
    }

    /// Moves forward toward a target among or after the versions of the current key.
    #[inline]
    fn step_or_seek(
        &mut self,
        table: &Table,
        target: Target<'_>,
        steps: usize,
        context: &mut ScanContext,
    ) -> io::Result<()> {
        let allowance = &mut context.allowance;
        let is_found = if steps < VERSION_STEPS_MAX {
            self.cursor.step(table, Direction::Forward, allowance)?
        } else if steps == VERSION_STEPS_MAX {
            self.cursor.seek(table, target, allowance)?
        } else {
            // The seek did not reach its target, so the table is not sorted, and another seek would
            // not help.
            return Err(in_file(&table.path(), corrupt("entries out of order")));
        };
        self.moved(is_found, target.key);
        Ok(())
    }

    #[inline]
    fn moved(&mut self, is_found: bool, key: &[u8]) {
        self.state = if !is_found {
            CursorState::Ended
        } else if self.cursor.entry.has_key(key) {
            CursorState::OnKey
        } else {
            CursorState::OnNextKey
        };
    }
}
