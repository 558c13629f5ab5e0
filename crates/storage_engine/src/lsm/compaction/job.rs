//! One compaction in progress: merges its inputs incrementally and drops invisible versions.
//!
//! In format 4, a long compaction installs its outputs after every few tables. Fully consumed
//! inputs are removed from the table list, and partly consumed ones are *truncated*. It therefore
//! needs little extra space, and a crash loses little work.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

use super::picker::{Compaction, Picker, Reason};
use super::prune::OtherRuns;
use crate::Slice;
use crate::engine::{TableFormat, Version};
use crate::lsm::Shared;
use crate::lsm::deleted_prefixes::DeletedPrefixes;
use crate::lsm::list::{Edit, Run, RunId, Tier};
use crate::lsm::order::{Direction, Target, compare};
use crate::lsm::run_writer::{Fences, RunWriter, bytes_of};
use crate::lsm::table::{Allowance, Codec, Table, TableCursor, TableId, TableStyle};
use crate::lsm::version_filter::VersionFilter;

/// The output between two manifest updates, in multiples of the table size.
const CHECKPOINT_TABLES: u64 = 8;
/// In table format 3, index and filter blocks are partitioned once the last level reaches this
/// multiple of the table size.
const LEGACY_PARTITIONED_TABLES: u64 = 120;
/// The fixed cost charged per entry against a step's byte budget.
const ENTRY_OVERHEAD_BYTES: u64 = 8;

/// The part of a compaction up to the next manifest update. Dropping it deletes its outputs.
pub(super) struct Job {
    pub plan: Compaction,
    /// The sources that are not exhausted, ordered by key, then newest run first.
    #[expect(
        clippy::vec_box,
        reason = "interleaved sources change places at every entry"
    )]
    sources: Vec<Box<Source>>,
    writer: RunWriter,
    versions: VersionFilter,
    deleted: Arc<DeletedPrefixes>,
    older: Arc<KeyRanges>,
    /// Present if the job prunes.
    other_runs: Option<OtherRuns>,
    checkpoint_bytes: u64,
    /// The key that is being merged.
    key: Vec<u8>,
    /// The current key's pending tombstone. It is written when an older value follows, or at the
    /// end of the key if an older run may have the key.
    tombstone: Option<Version>,
    /// The number of entries read.
    merged: u64,
    /// The number of `merged` entries that were dropped instead of written.
    dropped: u64,
}

/// The result of a finished job.
pub(super) struct Outcome {
    pub edit: Edit,
    pub written_bytes: u64,
    /// The remainder of the compaction after the edit.
    pub rest: Option<Compaction>,
}

/// The inputs from one run.
struct Source {
    run: RunId,
    /// The remaining SSTables. The cursor is in the first table, and has consumed `passed` of its
    /// entries.
    tables: VecDeque<Table>,
    passed: u64,
    cursor: TableCursor,
    key: Vec<u8>,
}

/// The first and last keys of the tables of some runs. It does not pin their files.
struct KeyRanges(Vec<Vec<(Slice, Slice)>>);

impl Job {
    pub fn new(shared: &Shared, picker: &Picker<'_>, plan: Compaction) -> io::Result<Self> {
        let (list, format) = (picker.list, picker.options.format);
        let allows_deltas = shared.allows_deltas(format);
        (shared.options.before_write)()?;
        let is_input = |table: &&Table| plan.inputs.contains(&table.id());
        let mut sources = Vec::new();
        for run in &list.runs {
            let tables = run.tables.iter().filter(is_input).cloned();
            sources.extend(Source::open(run.id, tables.collect())?.map(Box::new));
        }
        sources.sort_by(|left, right| left.order(right));

        let older = Arc::new(KeyRanges::of(list.older_than(plan.target())));
        let target = list.run(plan.target());
        let staying = target
            .iter()
            .flat_map(|run| run.tables.iter())
            .filter(|it| !is_input(it));
        let mut fences = Fences {
            same_run: staying.map(|table| table.first().clone()).collect(),
            older: older
                .0
                .iter()
                .flatten()
                .map(|(first, _)| first.clone())
                .collect(),
        };
        fences.older.sort();

        // Use Zstandard only for tables that will not be rewritten soon. A small tree rewrites its
        // last level with every compaction of level 0, except where keys are appended.
        let is_rewritten_soon = plan.reason == Reason::Level0 && plan.tier == Tier::Last;
        let rewritten = KeyRanges::of(target.filter(|_| is_rewritten_soon));
        let table_bytes = picker.table_bytes();
        let is_large = list.bytes(Tier::Last) / LEGACY_PARTITIONED_TABLES > table_bytes;
        let is_partitioned = format == TableFormat::Current || is_large && plan.tier == Tier::Last;
        let below = Arc::clone(&older);
        let style_of = Box::new(move |key: &[u8]| {
            let stays = !below.contains(key) && !rewritten.contains(key);
            TableStyle {
                format,
                codec: if stays { Codec::Zstd } else { Codec::Lz4 },
                is_partitioned,
                allows_deltas,
            }
        });

        let readers = shared.readers(format);
        let other_runs = (plan.reason == Reason::Prune)
            .then(|| OtherRuns::new(list, plan.target(), readers.oldest()));
        let may_checkpoint = format == TableFormat::Current
            && matches!(plan.reason, Reason::TooManyRuns | Reason::Sweep);
        let tables = if picker.options.saves_space {
            1
        } else {
            CHECKPOINT_TABLES
        };
        let checkpoint_bytes = may_checkpoint.then(|| table_bytes.saturating_mul(tables));
        Ok(Self {
            sources,
            writer: RunWriter::new(&shared.store, table_bytes, fences, style_of),
            deleted: Arc::clone(&list.deleted),
            versions: VersionFilter::new(readers),
            older,
            other_runs,
            checkpoint_bytes: checkpoint_bytes.unwrap_or(u64::MAX),
            key: Vec::new(),
            tombstone: None,
            merged: 0,
            dropped: 0,
            plan,
        })
    }

    /// Merges about `bytes` of entries; true if the job is ready for [`Job::finish`], after which
    /// a call changes nothing.
    pub fn advance(&mut self, mut bytes: u64) -> io::Result<bool> {
        while bytes > 0 {
            if self
                .sources
                .first()
                .is_none_or(|source| source.key != self.key)
            {
                self.end_key()?;
                let Some(next) = self.sources.first().filter(|_| !self.is_checkpoint_due()) else {
                    return Ok(true);
                };
                self.key.clone_from(&next.key);
                self.versions.next_key();
                // A prefix deletion supersedes the key like a newer version.
                if let Some(version) = self.deleted.deleted_at(&self.key) {
                    self.versions.keeps(version);
                }
                if let Some(runs) = &mut self.other_runs
                    && let Some(version) = runs.superseded_at(&self.key)?
                {
                    self.versions.keeps(version);
                }
            }
            bytes = bytes.saturating_sub(self.merge_entry()? + ENTRY_OVERHEAD_BYTES);
            self.advance_first_source()?;
        }
        self.writer.write_back().map(|()| false)
    }

    /// Syncs the output tables, and returns the edit that installs them.
    pub fn finish(self) -> io::Result<Outcome> {
        let outputs = self.writer.finish()?;
        let written: u64 = outputs.iter().map(|table| table.summary.entries).sum();
        assert_eq!(
            written + self.dropped,
            self.merged,
            "a compaction has lost or repeated entries: {:?}",
            self.plan
        );
        let left = self.sources.iter().flat_map(|source| &source.tables);
        let left: BTreeSet<TableId> = left.map(Table::id).collect();
        let begun = self.sources.iter().filter(|source| source.passed > 0);
        let truncated: Vec<_> = begun
            .map(|it| it.tables[0].truncated(&it.key, it.passed))
            .collect();
        let mut removed = &self.plan.inputs - &left;
        removed.extend(truncated.iter().map(Table::id));
        Ok(Outcome {
            written_bytes: outputs.iter().map(|table| table.summary.file_bytes).sum(),
            edit: Edit {
                removed,
                truncated,
                added: Some((self.plan.target(), self.plan.tier, outputs)),
            },
            rest: (!left.is_empty()).then_some(Compaction {
                inputs: left,
                ..self.plan
            }),
        })
    }

    /// Whether enough output has accumulated for a manifest update. Waits for the open table to
    /// fill, unless the output has reached twice the threshold.
    fn is_checkpoint_due(&self) -> bool {
        let bytes = self.writer.finished_bytes();
        bytes >= self.checkpoint_bytes
            && (self.writer.is_table_full() || bytes / 2 >= self.checkpoint_bytes)
    }

    /// Writes or drops the first source's entry; returns its size.
    #[inline]
    fn merge_entry(&mut self) -> io::Result<u64> {
        let entry = &self.sources[0].cursor.entry;
        let (key, version, value) = (&self.key, entry.version(), entry.value());
        self.merged += 1;
        if !self.versions.keeps(version) {
            self.dropped += 1;
        } else if value.is_none() {
            // Of two consecutive tombstones, keep only the older, which also deletes the key for
            // the readers of the newer.
            self.dropped += u64::from(self.tombstone.replace(version).is_some());
        } else {
            if let Some(deleted) = self.tombstone.take() {
                self.writer.write(key, deleted, None)?;
            }
            match entry.delta() {
                Some(delta) => self.writer.write_delta(key, version, &delta)?,
                None => self.writer.write(key, version, value)?,
            }
        }
        Ok(bytes_of(key, value))
    }

    /// Writes or drops the pending tombstone, which is the key's oldest input. It is needed only if
    /// an older run may have the key.
    #[inline]
    fn end_key(&mut self) -> io::Result<()> {
        let Some(deleted) = self.tombstone.take() else {
            return Ok(());
        };
        let is_needed = match &mut self.other_runs {
            Some(runs) => runs.has_older(&self.key)?,
            None => self.older.contains(&self.key),
        };
        if is_needed {
            return self.writer.write(&self.key, deleted, None);
        }
        self.dropped += 1;
        Ok(())
    }

    #[inline]
    fn advance_first_source(&mut self) -> io::Result<()> {
        if !self.sources[0].advance()? {
            self.sources.remove(0);
            return Ok(());
        }
        // A source often stays first. The runs of an index build interleave at random instead, and
        // there are a dozen or more.
        if let [own, next, later @ ..] = &self.sources[..]
            && own.order(next).is_gt()
        {
            let place = 1 + later.partition_point(|it| own.order(it).is_gt());
            self.sources[..=place].rotate_left(1);
        }
        Ok(())
    }
}

impl Source {
    fn open(run: RunId, tables: VecDeque<Table>) -> io::Result<Option<Self>> {
        let Some(table) = tables.front() else {
            return Ok(None);
        };
        let (mut cursor, mut key) = (table.cursor()?, Vec::new());
        if !cursor.seek(table, Target::start_of(&[]), &mut Allowance::bypass())? {
            let empty = crate::files::corrupt("a table without the keys that the manifest lists");
            return Err(crate::files::in_file(&table.path(), empty));
        }
        cursor.entry.copy_key(&mut key);
        Ok(Some(Self {
            run,
            tables,
            passed: 0,
            cursor,
            key,
        }))
    }

    /// Moves to the next entry; false if the source is exhausted.
    #[inline]
    fn advance(&mut self) -> io::Result<bool> {
        if self.cursor.step(
            &self.tables[0],
            Direction::Forward,
            &mut Allowance::bypass(),
        )? {
            self.passed += 1;
            self.cursor.entry.copy_key(&mut self.key);
            return Ok(true);
        }
        self.tables.pop_front();
        let next = Self::open(self.run, std::mem::take(&mut self.tables))?;
        Ok(next.map(|next| *self = next).is_some())
    }

    #[inline]
    fn order(&self, other: &Self) -> std::cmp::Ordering {
        compare(&self.key, &other.key).then(other.run.cmp(&self.run))
    }
}

impl KeyRanges {
    fn of<'a>(runs: impl IntoIterator<Item = &'a Run>) -> Self {
        let range = |table: &Table| (table.first().clone(), table.last().clone());
        Self(
            runs.into_iter()
                .map(|run| run.tables.iter().map(range).collect())
                .collect(),
        )
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.0.iter().any(|ranges| {
            let at = ranges.partition_point(|(_, last)| compare(last, key).is_lt());
            ranges
                .get(at)
                .is_some_and(|(first, _)| compare(first, key).is_le())
        })
    }
}
