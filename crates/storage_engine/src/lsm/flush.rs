//! Writes sealed memtables to level 0, oldest first.
//!
//! Large, incompressible values that are appended, such as the chunks of files, get a run of their own.
//! Compaction moves it to the last level without rewriting it.
//!
//! A flush that finds the disk full deletes its partial table and is retried. Memtables accumulate
//! meanwhile: the writer is notified ([`crate::OnFull`]) and must stop.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::{TableFormat, Version};
use crate::fault::FaultContext;
use crate::files::is_disk_full;
use crate::lsm::Shared;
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
use crate::lsm::view::{RetiredViews, SealedMemtable};

const FLUSH_NICENESS: i32 = 2;
/// A flush divides the full throttling pause by this, because unflushed writes must be replayed
/// after a crash.
const FLUSH_PAUSE_DIVISOR: u32 = 2;
/// Bounds of the backoff before retrying a flush that found the disk full.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// A large value takes at least the table size divided by this: 16 KiB by default.
const LARGE_VALUE_DIVISOR: u64 = 1 << 10;

/// The body of the flush thread.
pub(crate) fn run_flushes(shared: &Shared) {
    // If this fails, flushes run at normal priority.
    let _ = platform::lower_thread_priority(FLUSH_NICENESS);
    let maintenance = &shared.maintenance;
    let (mut retired, mut pause) = (RetiredViews::default(), PAUSE_MIN);
    while maintenance.wait_for(&mut retired, |state| &mut state.flush_wanted) {
        while !shared.views.current().sealed.is_empty() {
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

/// Flushes the oldest sealed memtable, which must exist, and calls the callbacks.
pub(crate) fn flush_oldest(shared: &Shared, retired: &mut RetiredViews) -> io::Result<()> {
    let sealed = shared.views.current().sealed.last().cloned();
    let sealed = sealed.expect("a memtable is sealed");
    let (maintenance, options) = (&shared.maintenance, &shared.options);
    if let Err(error) = flush(shared, &sealed, retired) {
        if is_disk_full(&error) {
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
    (options.on_flushed)(sealed.version);
    Ok(())
}

fn flush(shared: &Shared, sealed: &SealedMemtable, retired: &mut RetiredViews) -> io::Result<()> {
    let _changing = shared.maintenance.change_files();
    let tables = write_tables(shared, sealed)?;
    let bytes: u64 = tables.iter().map(|it| it.0.summary.file_bytes).sum();
    (shared.options.on_flushing)(sealed.version);
    let replaced = shared.change_list(Some(sealed), |list| {
        for (table, extent) in tables {
            list.push_flushed(table, Some(Arc::new(extent)));
            list.runs[0].is_bulk = external_sort::is_bulk(sealed);
        }
        if !sealed.deleted.is_empty() {
            Arc::make_mut(&mut list.deleted).extend(sealed.deleted.iter().cloned());
        }
    })?;
    shared.maintenance.state.lock().counters.flushed_bytes += bytes;
    retired.add(replaced, Some(Arc::clone(&sealed.memtable)));
    Ok(())
}

/// Writes a sealed memtable as synced tables that share no key. Also returns their extents.
fn write_tables(shared: &Shared, sealed: &SealedMemtable) -> io::Result<Vec<(Table, Extent)>> {
    let format = shared.format();
    let allows_deltas = shared.allows_deltas(format);
    (shared.options.before_write)()?;
    let style = TableStyle {
        format,
        codec: Codec::None,
        is_partitioned: false,
        allows_deltas,
    };
    let mut main = Output::create(shared, style)?;
    let mut separate =
        match appended_kind(shared, sealed).filter(|_| format == TableFormat::Current) {
            Some(kind) => Some((kind, Output::create(shared, style)?)),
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
    let written = main.builder.versions();
    let mut tables = vec![main.finish()?];
    check_flush(
        &tables[0].0,
        &written,
        shared.views.current().durable,
        sealed.version,
    );
    tables.extend(separate.map(|it| it.1.finish()).transpose()?);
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

/// A table that is being flushed.
struct Output<'a> {
    shared: &'a Shared,
    builder: TableBuilder,
    versions: VersionFilter,
    /// The first and the last key of each kind, apart from `last`.
    extent: Extent,
    last: (&'a [u8], Version),
    piece: Piece,
}

impl<'a> Output<'a> {
    fn create(shared: &'a Shared, style: TableStyle) -> io::Result<Self> {
        Ok(Self {
            shared,
            builder: TableBuilder::create(&shared.store, style)?,
            versions: VersionFilter::new(shared.readers(style.format)),
            extent: Extent::default(),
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
        if kind(key) != kind(last_key) {
            for end in [last_key, key].into_iter().filter(|it| !it.is_empty()) {
                self.extent.push(&end.into());
            }
        }
        if key != last_key {
            self.versions.next_key();
        } else if version == last_version {
            // Of two writes at one version, the later one has come first.
            return Ok(());
        }
        if !self.versions.keeps(version) {
            return Ok(());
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

    fn finish(mut self) -> io::Result<(Table, Extent)> {
        self.extent.push(&self.last.0.into());
        Ok((self.builder.finish()?, self.extent))
    }
}
