//! Writes sealed memtables to level 0, oldest first.
//!
//! A flush that finds the disk full deletes its partial table and is retried. Memtables accumulate
//! meanwhile: the writer is notified ([`crate::OnFull`]) and must stop.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::fault::FaultContext;
use crate::files::is_disk_full;
use crate::lsm::Shared;
use crate::lsm::extent::Extent;
use crate::lsm::invariants::check_flush;
use crate::lsm::maintenance::report;
use crate::lsm::manifest::format_3::RUNS_MAX;
use crate::lsm::table::{Codec, Table, TableBuilder, TableStyle};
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
    let (table, extent) = write_table(shared, sealed)?;
    let bytes = table.summary.file_bytes;
    (shared.options.on_flushing)(sealed.version);
    let replaced = shared.change_list(Some(sealed), |list| {
        list.push_flushed(table, Some(Arc::new(extent)));
        if !sealed.deleted.is_empty() {
            Arc::make_mut(&mut list.deleted).extend(sealed.deleted.iter().cloned());
        }
    })?;
    shared.maintenance.state.lock().counters.flushed_bytes += bytes;
    retired.add(replaced, Some(Arc::clone(&sealed.memtable)));
    Ok(())
}

/// Writes a sealed memtable as a synced table. Also returns the table's extent (its key ranges).
fn write_table(shared: &Shared, sealed: &SealedMemtable) -> io::Result<(Table, Extent)> {
    let format = shared.format();
    let allows_deltas = shared.allows_deltas(format);
    (shared.options.before_write)()?;
    let style = TableStyle {
        format,
        codec: Codec::None,
        is_partitioned: false,
        allows_deltas,
    };
    let mut builder = TableBuilder::create(&shared.store, style)?;
    let mut versions = VersionFilter::new(shared.readers(format));
    let mut extent = Extent::default();
    let (mut piece, mut bytes) = (Piece::begin(false), 0);
    for (key, entries) in sealed.memtable.iter() {
        extent.push(key);
        versions.next_key();
        for entry in entries.filter(|entry| versions.keeps(entry.version)) {
            builder.add(key, entry.version, entry.value.as_deref())?;
            bytes += (key.len() + entry.value.as_deref().map_or(0, <[u8]>::len)) as u64;
            if bytes >= piece.bytes {
                builder.write_back()?;
                // Skip the pause if more memtables are queued: they use memory and prolong
                // recovery.
                let is_urgent = !shared.has_threads || shared.views.current().sealed.len() > 1;
                if !is_urgent {
                    shared.maintenance.pause(piece.rest() / FLUSH_PAUSE_DIVISOR);
                }
                (piece, bytes) = (Piece::begin(is_urgent), 0);
            }
        }
    }
    let written = builder.versions();
    let table = builder.finish()?;
    let durable = shared.views.current().durable;
    check_flush(&table, &written, durable, sealed.version);
    shared.store.sync_names()?;
    Ok((table, extent))
}
