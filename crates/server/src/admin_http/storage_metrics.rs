//! Metrics of the WAL, the storage engine and the memory budget.

use std::fmt::Write;

use node::{BATCH_ENTRIES_BOUNDS, REPLICATION_MICROS_BOUNDS};

use super::metric;
use crate::diagnostics::{Diagnostics, memory_use};

/// Appends the storage metrics to `text`.
pub(super) fn render(text: &mut String, diagnostics: &Diagnostics) {
    let metrics = diagnostics.node.metrics();
    let (log, engine) = (metrics.log, metrics.engine);
    let history = diagnostics.node.change_history();
    let (name, seconds) = (
        "cstore_log_sync_seconds_total",
        log.sync_micros as f64 / 1e6,
    );
    let _ = write!(
        text,
        "# HELP {name} Time spent writing and syncing the WAL.\n# TYPE {name} counter\n{name} {seconds}\n"
    );
    for (name, help, kind, value) in [
        ("cstore_log_syncs_total", "WAL syncs.", "counter", log.syncs),
        (
            "cstore_log_entries_total",
            "Entries written to the WAL.",
            "counter",
            log.entries,
        ),
        (
            "cstore_log_written_bytes_total",
            "Bytes written to the WAL.",
            "counter",
            log.written_bytes,
        ),
        (
            "cstore_log_disk_bytes",
            "Size of the WAL segments.",
            "gauge",
            log.disk_bytes,
        ),
        (
            "cstore_log_segments",
            "WAL segments that contain records.",
            "gauge",
            log.segments,
        ),
        (
            "cstore_change_history_bytes",
            "Size of the change history retained for change streams.",
            "gauge",
            history.bytes,
        ),
        (
            "cstore_change_history_since_seconds",
            "Unix timestamp of the oldest retained change; 0 if there is none.",
            "gauge",
            u64::try_from(history.since_ms / 1_000).unwrap_or_default(),
        ),
        (
            "cstore_apply_prefetched_keys_total",
            "Keys prefetched from disk for entries waiting to be applied; grows only when the data does not fit in RAM.",
            "counter",
            metrics.prefetched_keys,
        ),
        (
            "cstore_engine_flushes_total",
            "Memtables flushed to SSTables.",
            "counter",
            engine.flushes,
        ),
        (
            "cstore_engine_compactions_total",
            "Compaction steps.",
            "counter",
            engine.compactions,
        ),
        (
            "cstore_engine_flushed_bytes_total",
            "SSTable bytes written by flushes.",
            "counter",
            engine.flushed_bytes,
        ),
        (
            "cstore_engine_compacted_bytes_total",
            "SSTable bytes written by compaction.",
            "counter",
            engine.compacted_bytes,
        ),
        (
            "cstore_engine_disk_bytes",
            "Total size of the SSTables.",
            "gauge",
            engine.disk_bytes,
        ),
        (
            "cstore_engine_tables",
            "Number of SSTables.",
            "gauge",
            engine.tables,
        ),
        (
            "cstore_engine_level_0_runs",
            "Sorted runs in level 0 awaiting compaction; writes stall above 20. Five runs of an index build count as one.",
            "gauge",
            engine.level_0_runs,
        ),
        (
            "cstore_engine_sealed_memtables",
            "Full memtables waiting to be flushed.",
            "gauge",
            engine.sealed_memtables,
        ),
        (
            "cstore_engine_entries",
            "Entries in SSTables.",
            "gauge",
            engine.entries,
        ),
        (
            "cstore_engine_garbage_entries",
            "Estimated number of obsolete entries in SSTables.",
            "gauge",
            engine.garbage_entries,
        ),
    ] {
        metric(text, name, help, kind, value);
    }
    batches(text, diagnostics);
    replication(text, diagnostics);
    memory(text, diagnostics);
    transfers(text, diagnostics);
}

fn transfers(text: &mut String, diagnostics: &Diagnostics) {
    let all = diagnostics.node.transfers();
    let seconds_left = all.active.iter().filter_map(|it| it.seconds_left).max();
    for (name, help, kind, value) in [
        (
            "cstore_snapshot_transfers",
            "Snapshots being sent or received.",
            "gauge",
            all.active.len() as u64,
        ),
        (
            "cstore_snapshot_remaining_seconds",
            "Estimated time until the snapshot transfers finish; 0 if unknown.",
            "gauge",
            seconds_left.unwrap_or(0),
        ),
        (
            "cstore_snapshot_sent_bytes_total",
            "Compressed snapshot bytes sent.",
            "counter",
            all.sent_bytes,
        ),
        (
            "cstore_snapshot_received_bytes_total",
            "Compressed snapshot bytes received.",
            "counter",
            all.received_bytes,
        ),
        (
            "cstore_snapshot_transfers_completed_total",
            "Snapshot transfers that finished.",
            "counter",
            all.completed,
        ),
        (
            "cstore_snapshot_transfers_failed_total",
            "Attempted snapshot transfers that failed.",
            "counter",
            all.failed,
        ),
    ] {
        metric(text, name, help, kind, value);
    }
}

/// The histogram of entries per WAL sync.
fn batches(text: &mut String, diagnostics: &Diagnostics) {
    let log = diagnostics.node.metrics().log;
    histogram(
        text,
        "cstore_log_batch_entries",
        "Entries per WAL sync (group commit size).",
        &BATCH_ENTRIES_BOUNDS.map(|bound| bound as f64),
        &log.batches,
        log.entries as f64,
    );
}

/// The histogram of commit latency.
fn replication(text: &mut String, diagnostics: &Diagnostics) {
    let replication = diagnostics.node.metrics().replication;
    histogram(
        text,
        "cstore_replication_seconds",
        "Commit latency: from append on the leader until a majority has synced the entry.",
        &REPLICATION_MICROS_BOUNDS.map(|micros| micros as f64 / 1e6),
        &replication.entries,
        replication.total_micros as f64 / 1e6,
    );
}

/// Writes a histogram whose buckets have the upper bounds `bounds`; the last bucket is unbounded.
fn histogram(text: &mut String, name: &str, help: &str, bounds: &[f64], classes: &[u64], sum: f64) {
    let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} histogram\n");
    let mut count = 0;
    for (class, number) in classes.iter().enumerate() {
        count += number;
        let bound = bounds
            .get(class)
            .map_or_else(|| "+Inf".to_owned(), f64::to_string);
        let _ = writeln!(text, "{name}_bucket{{le=\"{bound}\"}} {count}");
    }
    let _ = writeln!(text, "{name}_sum {sum}\n{name}_count {count}");
}

fn memory(text: &mut String, diagnostics: &Diagnostics) {
    let budget = diagnostics.settings.memory;
    metric(
        text,
        "cstore_memory_budget_bytes",
        "Memory budget of the node.",
        "gauge",
        budget.bytes(),
    );
    metric(
        text,
        "cstore_process_resident_bytes",
        "Resident memory of the process.",
        "gauge",
        memory_use::resident_bytes(),
    );
    let mut family = |name: &str, help: &str, parts: &[(&str, u64)]| {
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n");
        for (part, bytes) in parts {
            let _ = writeln!(text, "{name}{{part=\"{part}\"}} {bytes}");
        }
    };
    family(
        "cstore_memory_limit_bytes",
        "Memory budget by component.",
        &budget.parts(),
    );
    family(
        "cstore_memory_used_bytes",
        "Memory use by component.",
        &memory_use::by_part(diagnostics),
    );
}
