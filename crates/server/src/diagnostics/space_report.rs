//! A member's disk usage as named numbers, exchanged between members and reported by `cstoreStatus`
//! and `/metrics`.
//!
//! Other versions ignore unknown names, so names may be added but must never change their meaning.

use node::Space;

use super::Diagnostics;

/// A named value with its help text.
pub(crate) struct Gauge {
    pub name: &'static str,
    pub help: &'static str,
    pub value: u64,
}

/// All disk usage figures of this member. Blocks while it lists the data directory.
pub(crate) fn of_member(diagnostics: &Diagnostics) -> Vec<(&'static str, u64)> {
    let files = files(diagnostics).into_iter();
    let files = files.map(|number| (number.name, number.value));
    files.chain(running(diagnostics)).collect()
}

/// WAL and engine statistics, including the bytes written since process start. `/metrics` does not
/// use this list: it reports more detailed statistics under different names.
fn running(diagnostics: &Diagnostics) -> [(&'static str, u64); 7] {
    let metrics = diagnostics.node.metrics();
    let (log, engine) = (metrics.log, metrics.engine);
    [
        ("engine_table_bytes", engine.disk_bytes),
        (
            "memtable_bytes",
            engine.memtable_bytes + engine.sealed_bytes,
        ),
        ("log_segments", log.segments),
        ("log_fsyncs", log.syncs),
        ("log_written_bytes", log.written_bytes),
        ("flushed_bytes", engine.flushed_bytes),
        ("compacted_bytes", engine.compacted_bytes),
    ]
}

/// File sizes, free disk space and pinned snapshots. Blocks while it lists the data directory.
pub(crate) fn files(diagnostics: &Diagnostics) -> Vec<Gauge> {
    let space = diagnostics.node.space();
    let mut numbers = of_space(&space);
    numbers.extend(of_tables(&diagnostics.node.metrics().engine));
    numbers.push(gauge(
        "spilled_bytes",
        "Size of the spill files of sorts and groups.",
        diagnostics.database.spill().used_bytes(),
    ));
    // The WAL directory may be a symlink to another disk.
    let log = diagnostics.settings.data_dir.join("wal");
    if let Ok(file_system) = platform::file_system_space(&log) {
        numbers.push(gauge(
            "log_disk_free_bytes",
            "Free space on the file system that holds the WAL.",
            file_system.available_bytes,
        ));
    }
    // If the file system reports no size, omit the gauges rather than report zero.
    if let Ok(file_system) = platform::file_system_space(&diagnostics.settings.data_dir) {
        numbers.push(gauge(
            "disk_bytes",
            "Size of the file system that holds the data directory.",
            file_system.total_bytes,
        ));
        numbers.push(gauge(
            "disk_free_bytes",
            "Free space on the file system that holds the data directory.",
            file_system.available_bytes,
        ));
    }
    numbers
}

fn gauge(name: &'static str, help: &'static str, value: u64) -> Gauge {
    Gauge { name, help, value }
}

fn of_tables(engine: &state_machine::EngineStats) -> [Gauge; 4] {
    let space = engine.space;
    [
        gauge(
            "engine_live_bytes",
            "Estimated size of the current data in SSTables.",
            engine.disk_bytes.saturating_sub(space.obsolete_bytes()),
        ),
        gauge(
            "engine_reclaimable_bytes",
            "Estimated size of the obsolete data that compaction can free now.",
            space.reclaimable_bytes,
        ),
        gauge(
            "engine_window_bytes",
            "Estimated size of the old versions retained for reads at a recent cluster time.",
            space.window_bytes,
        ),
        gauge(
            "engine_snapshot_bytes",
            "Estimated size of the old versions retained only for cursors, snapshot sessions and backups.",
            space.snapshot_bytes,
        ),
    ]
}

fn of_space(space: &Space) -> Vec<Gauge> {
    vec![
        gauge(
            "log_bytes",
            "Size of active WAL segments, including the preallocated one.",
            space.log_bytes,
        ),
        gauge(
            "log_spare_bytes",
            "Size of WAL segments kept for reuse.",
            space.log_spare_bytes,
        ),
        gauge(
            "engine_bytes",
            "Size of the storage engine's files.",
            space.engine_bytes,
        ),
        gauge(
            "staging_bytes",
            "Size of an incoming snapshot, or of the data that it replaced.",
            space.staging_bytes,
        ),
        gauge(
            "damaged_bytes",
            "Size of quarantined corrupt files.",
            space.damaged_bytes,
        ),
        gauge(
            "diverged_copies",
            "Copies of the data that were quarantined because this member had diverged.",
            space.diverged_copies,
        ),
        gauge(
            "other_bytes",
            "Size of other files in the data directory.",
            space.other_bytes,
        ),
        gauge(
            "snapshots_held",
            "Snapshots pinned by cursors, backups and snapshot transfers.",
            space.snapshots_held,
        ),
        gauge(
            "oldest_version_age",
            "Log entries applied since the oldest pinned snapshot.",
            space.oldest_version_age,
        ),
    ]
}
