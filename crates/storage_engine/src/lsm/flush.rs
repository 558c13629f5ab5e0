//! Writes sealed memtables to level 0, oldest first.
//!
//! Large, incompressible values that are appended, such as the chunks of files, get a run of their own.
//! Compaction moves it to the last level without rewriting it.
//!
//! A flush that finds the disk full deletes its partial table and is retried. Memtables accumulate
//! meanwhile: the writer is notified ([`crate::OnFull`]) and must stop, except to delete. A retry
//! first tries a *joint flush*, which makes all sealed memtables durable in one step. That can omit
//! what the later ones delete, so data that never fitted on the disk can still be dropped.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::{Reclaim, TableFormat, Version};
use crate::fault::FaultContext;
use crate::files::is_disk_full;
use crate::lsm::compaction::prune::{FlushPacer, is_flush_paced};
use crate::lsm::deleted_prefixes::DeletedPrefixes;
use crate::lsm::deletion::Deletions;
use crate::lsm::extent::{Extent, kind};
use crate::lsm::external_sort;
use crate::lsm::invariants::check_flush;
use crate::lsm::maintenance::report;
use crate::lsm::manifest::format_3::RUNS_MAX;
use crate::lsm::run_writer::bytes_of;
use crate::lsm::sorted_batch::Merged;
use crate::lsm::table::{Codec, Table, TableBuilder, TableStyle, are_compressible};
use crate::lsm::throttle::Piece;
use crate::lsm::version_filter::VersionFilter;
use crate::lsm::view::{RetiredViews, SealedMemtable, View};
use crate::lsm::{MARKER_KEY, Shared, memtable};

const FLUSH_NICENESS: i32 = 2;
/// A flush divides the full throttling pause by this, because unflushed writes must be replayed
/// after a crash.
const FLUSH_PAUSE_DIVISOR: u32 = 2;
/// Bounds of the backoff before retrying a flush that found the disk full.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// On a full disk, deletes are sealed early once they remove the unflushed data divided by this. So
/// slow deletes add only a logarithmic number of memtables.
const DELETED_DIVISOR: u64 = 8;

/// A large value takes at least the table size divided by this: 16 KiB by default.
const LARGE_VALUE_DIVISOR: u64 = 1 << 10;

/// The body of the flush thread.
pub(crate) fn run_flushes(shared: &Shared) {
    // If this fails, flushes run at normal priority.
    let _ = platform::lower_thread_priority(FLUSH_NICENESS);
    let maintenance = &shared.maintenance;
    let (mut retired, mut pause) = (RetiredViews::default(), PAUSE_MIN);
    let mut pacer = FlushPacer::default();
    while maintenance.wait_for(&mut retired, |state| &mut state.flush_wanted) {
        while !shared.views.current().sealed.is_empty() {
            if !pacer.wait(shared, &mut retired) {
                return;
            }
            // Wait at the manifest's hard limit on runs. Writers are throttled long before it is
            // reached.
            let is_stalled = shared.views.current().tables.runs.len() >= RUNS_MAX;
            let flushed = (!is_stalled).then(|| flush_oldest(shared, &mut retired));
            maintenance.free(&mut retired);
            let goes_on = match flushed {
                Some(Ok(())) => {
                    pause = PAUSE_MIN;
                    !maintenance.state.lock().stopping
                }
                Some(Err(error)) if !is_disk_full(&error) => {
                    report(shared, "flush", error);
                    false
                }
                _ => {
                    let goes_on = maintenance.pause(pause);
                    pause = PAUSE_MAX.min(pause * 2);
                    goes_on
                }
            };
            if !goes_on {
                return;
            }
        }
    }
}

/// Flushes at least the oldest sealed memtable, which must exist, and calls the callbacks.
pub(crate) fn flush_oldest(shared: &Shared, retired: &mut RetiredViews) -> io::Result<()> {
    let (maintenance, options) = (&shared.maintenance, &shared.options);
    let view = shared.views.current();
    // A joint flush of tombstones would take the space that pruning needs.
    let count = if maintenance.is_full() && !is_flush_paced(shared) {
        RUNS_MAX.saturating_sub(view.tables.runs.len()).max(1)
    } else {
        1
    };
    let mut sealed = Vec::from_iter(view.sealed.iter().rev().take(count).cloned());
    drop(view);
    let mut flushed = flush(shared, &sealed, retired);
    if sealed.len() > 1 && flushed.as_ref().is_err_and(is_disk_full) {
        // The tables of the failed attempt still fill the disk.
        shared.store.deletions.iter().for_each(Deletions::free_all);
        sealed.truncate(1);
        flushed = flush(shared, &sealed, retired);
    }
    if let Err(error) = flushed {
        if is_disk_full(&error) {
            // The next joint flush should profit from the deletes so far.
            if deletes_much(&shared.views.current()) {
                shared.want_early_flush();
            }
            let copy = io::Error::new(error.kind(), error.to_string());
            let full = FaultContext::new(&shared.store.dir)
                .io("flush", copy)
                .to_string();
            if maintenance.set_full(Some(full.clone())) {
                (options.on_full)(Some(&full));
            }
        }
        return Err(error);
    }
    let mut state = maintenance.state.lock();
    state.counters.flushes += 1;
    state.compaction_wanted = true;
    drop(state);
    if maintenance.set_full(None) {
        (options.on_full)(None);
    }
    (options.on_flushed)(newest_version(&sealed));
    Ok(())
}

/// Whether a joint flush would be notably smaller with the tombstones of the active memtable.
fn deletes_much(view: &View) -> bool {
    if !view.has_active_tombstones() {
        return false;
    }
    let mut live_bytes = 0;
    let mut deleted_bytes = 0;
    for (position, sealed) in view.sealed.iter().enumerate() {
        let later = LaterWrites {
            memtables: &view.sealed[..position],
            deleted: &view.deleted,
        };
        for (key, mut versions) in sealed.memtable.iter() {
            if later.superseded_at(key).is_some() {
                continue;
            }
            let bytes = bytes_of(
                key,
                versions.next().and_then(|newest| newest.value.as_deref()),
            );
            live_bytes += bytes;
            let active = view.active.get(key, memtable::hash(key), Version::MAX);
            if active.is_some_and(|entry| entry.value.is_none()) {
                deleted_bytes += bytes;
            }
        }
    }
    deleted_bytes > live_bytes / DELETED_DIVISOR
}

fn newest_version(sealed: &[SealedMemtable]) -> Version {
    sealed.last().expect("a memtable is sealed").version
}

/// Flushes the oldest memtables, given oldest first, with one change of the manifest.
fn flush(shared: &Shared, sealed: &[SealedMemtable], retired: &mut RetiredViews) -> io::Result<()> {
    let _changing = shared.maintenance.change_files();
    let deleted =
        DeletedPrefixes::from_iter(sealed.iter().flat_map(|it| it.deleted.iter().cloned()));
    let mut tables = Vec::new();
    for (position, memtable) in sealed.iter().enumerate() {
        let later = shared.maintenance.is_full().then(|| LaterWrites {
            memtables: &sealed[position + 1..],
            deleted: &deleted,
        });
        let is_bulk = external_sort::is_bulk(memtable);
        let written = write_tables(shared, memtable, later)?.into_iter();
        tables.extend(written.map(|(table, extent)| (table, extent, is_bulk)));
    }
    let bytes: u64 = tables.iter().map(|it| it.0.summary.file_bytes).sum();
    (shared.options.on_flushing)(newest_version(sealed));
    let replaced = shared.change_list(sealed, |list| {
        for (table, extent, is_bulk) in tables {
            list.push_flushed(table, extent.map(Arc::new));
            list.runs[0].is_bulk = is_bulk;
        }
        if !deleted.is_empty() {
            Arc::make_mut(&mut list.deleted).extend(deleted.iter());
        }
    })?;
    shared.maintenance.state.lock().counters.flushed_bytes += bytes;
    retired.add(replaced, sealed.iter().map(|it| Arc::clone(&it.memtable)));
    Ok(())
}

/// The writes that a joint flush makes durable together with an older memtable.
#[derive(Clone, Copy)]
struct LaterWrites<'a> {
    memtables: &'a [SealedMemtable],
    deleted: &'a DeletedPrefixes,
}

impl LaterWrites<'_> {
    /// A version at which `key` is overwritten or deleted. Each memtable keeps its own marker.
    fn superseded_at(&self, key: &[u8]) -> Option<Version> {
        let hash = memtable::hash(key);
        let newer = (self.memtables.iter()).find_map(|it| it.memtable.get(key, hash, Version::MAX));
        let newer = newer.filter(|_| key != MARKER_KEY).map(|it| it.version);
        newer.or_else(|| self.deleted.deleted_at(key))
    }
}

/// Tables that share no key, with their extents. Only a table with an extent can be moved as it is.
type FlushedTables = Vec<(Table, Option<Extent>)>;

/// Writes a sealed memtable as synced tables. With `later`, they take as little space as possible.
fn write_tables(
    shared: &Shared,
    sealed: &SealedMemtable,
    later: Option<LaterWrites<'_>>,
) -> io::Result<FlushedTables> {
    let format = shared.format();
    let allows_deltas = shared.allows_deltas(format);
    (shared.options.before_write)()?;
    let style = TableStyle {
        format,
        codec: later.map_or(Codec::None, |_| Codec::Lz4),
        is_partitioned: false,
        allows_deltas,
    };
    let mut main = Output::create(shared, style, later)?;
    let may_separate = format == TableFormat::Current && later.is_none();
    let mut separate = match appended_kind(shared, sealed).filter(|_| may_separate) {
        Some(kind) => Some((kind, Output::create(shared, style, None)?)),
        None => None,
    };
    let mut batches = Merged::new(sealed.batches.iter().map(|it| &**it));
    for (key, mut entries) in sealed.memtable.iter() {
        main.add_before(&mut batches, Some(key))?;
        let output = match &mut separate {
            Some((own, output)) if kind(key) == *own => output,
            _ => &mut main,
        };
        entries.try_for_each(|it| output.add(key, it.version, it.value.as_deref()))?;
    }
    main.add_before(&mut batches, None)?;
    let written = main.written_versions();
    let mut tables = main.finish()?;
    // These need the compression that a move would skip.
    tables[1..]
        .iter_mut()
        .for_each(|(_, extent)| *extent = None);
    check_flush(
        &tables[0].0,
        &written,
        shared.views.current().durable,
        sealed.version,
    );
    tables.extend(
        separate
            .map(|it| it.1.finish())
            .transpose()?
            .into_iter()
            .flatten(),
    );
    shared.store.sync_names()?;
    Ok(tables)
}

/// A kind of key whose entries would gain nothing from a compaction, and make a movable table.
fn appended_kind<'a>(shared: &Shared, sealed: &'a SealedMemtable) -> Option<&'a [u8]> {
    let value_bytes_min = shared.options.table_bytes / LARGE_VALUE_DIVISOR;
    // Each large value comes with a few small entries, in indexes and sessions.
    if !sealed.batches.is_empty() || sealed.size() / sealed.memtable.keys() < value_bytes_min / 8 {
        return None;
    }
    let list = shared.lists.current();
    let entries = Vec::from_iter(sealed.memtable.iter().map(|(key, mut versions)| {
        let only = versions.next().filter(|_| versions.next().is_none());
        (&key[..], only.and_then(|it| it.value.as_deref()))
    }));
    // The marker comes first, and stays in the main table.
    entries[1..]
        .chunk_by(|a, b| kind(a.0) == kind(b.0))
        .find_map(|entries| {
            let values: Vec<&[u8]> = entries.iter().map(|it| it.1).collect::<Option<_>>()?;
            let bytes: u64 = values.iter().map(|it| it.len() as u64).sum();
            let (first, last) = (entries.first()?.0, entries.last()?.0);
            let is_movable = bytes >= shared.picker(&list).moved_bytes_min()
                && bytes / values.len() as u64 >= value_bytes_min
                && list
                    .runs
                    .iter()
                    .all(|run| run.holders(first, last).is_empty());
            (is_movable && !are_compressible(&values)).then(|| kind(first))
        })
}

/// The tables of some keys of one memtable. There are several only if a large memtable meets a nearly
/// full disk, because compaction needs as much free space as the table that it rewrites.
struct Output<'a> {
    shared: &'a Shared,
    style: TableStyle,
    later: Option<LaterWrites<'a>>,
    finished: FlushedTables,
    finished_versions: Option<RangeInclusive<Version>>,
    builder: TableBuilder,
    /// The size of the open table at which to consider ending it.
    split_bytes: u64,
    versions: VersionFilter,
    /// The first and the last key of each kind in the open table, apart from `last_written`.
    extent: Extent,
    last_written: &'a [u8],
    last: (&'a [u8], Version),
    piece: Piece,
}

impl<'a> Output<'a> {
    fn create(
        shared: &'a Shared,
        style: TableStyle,
        later: Option<LaterWrites<'a>>,
    ) -> io::Result<Self> {
        Ok(Self {
            shared,
            style,
            later,
            finished: Vec::new(),
            finished_versions: None,
            builder: TableBuilder::create(&shared.store, style)?,
            split_bytes: shared.options.table_bytes,
            versions: VersionFilter::new(shared.readers(style.format)),
            extent: Extent::default(),
            last_written: &[],
            last: (&[], 0),
            piece: Piece::begin(false),
        })
    }

    #[inline]
    fn add_before(&mut self, batches: &mut Merged<'a>, end: Option<&[u8]>) -> io::Result<()> {
        while let Some((key, version, value)) = batches.next_before(end) {
            self.add(key, version, Some(value))?;
        }
        Ok(())
    }

    fn add(&mut self, key: &'a [u8], version: Version, value: Option<&[u8]>) -> io::Result<()> {
        let (last_key, last_version) = std::mem::replace(&mut self.last, (key, version));
        if key != last_key {
            self.versions.next_key();
            if let Some(newer) = self.later.and_then(|it| it.superseded_at(key)) {
                self.versions.keeps(newer);
            }
        } else if version == last_version {
            // Of two writes at one version, the later one has come first.
            return Ok(());
        }
        if !self.versions.keeps(version) {
            return Ok(());
        }
        if self.builder.file_bytes() >= self.split_bytes && key != self.last_written {
            self.split_if_urgent()?;
        }
        let previous = std::mem::replace(&mut self.last_written, key);
        if kind(key) != kind(previous) {
            for end in [previous, key].into_iter().filter(|it| !it.is_empty()) {
                self.extent.push(&end.into());
            }
        }
        self.builder.add(key, version, value)?;
        self.piece.bytes = self.piece.bytes.saturating_sub(bytes_of(key, value));
        if self.piece.bytes == 0 {
            self.builder.write_back()?;
            // Skip the pause if more memtables are queued: they use memory and prolong recovery.
            let shared = self.shared;
            let is_urgent = !shared.has_threads || shared.views.current().sealed.len() > 1;
            if !is_urgent {
                shared
                    .maintenance
                    .pause(self.piece.rest() / FLUSH_PAUSE_DIVISOR);
            }
            self.piece = Piece::begin(is_urgent);
        }
        Ok(())
    }

    fn split_if_urgent(&mut self) -> io::Result<()> {
        let shared = self.shared;
        if self.style.format == TableFormat::Legacy
            || shared.maintenance.reclaim() != Reclaim::Urgent
        {
            self.split_bytes += shared.options.table_bytes;
            return Ok(());
        }
        self.split_bytes = shared.options.table_bytes;
        self.finished_versions = Some(self.written_versions());
        self.extent
            .push(&std::mem::take(&mut self.last_written).into());
        let next = TableBuilder::create(&shared.store, self.style)?;
        let table = std::mem::replace(&mut self.builder, next).finish()?;
        self.finished
            .push((table, Some(std::mem::take(&mut self.extent))));
        Ok(())
    }

    fn written_versions(&self) -> RangeInclusive<Version> {
        let open = self.builder.versions();
        let finished = self.finished_versions.as_ref().unwrap_or(&open);
        *open.start().min(finished.start())..=*open.end().max(finished.end())
    }

    fn finish(mut self) -> io::Result<FlushedTables> {
        self.extent.push(&self.last_written.into());
        self.finished
            .push((self.builder.finish()?, Some(self.extent)));
        Ok(self.finished)
    }
}
