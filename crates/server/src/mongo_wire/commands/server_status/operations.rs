//! The connection and operation sections of `serverStatus`.

use super::{Counters, DocumentWriter, Source, number, read};
use crate::diagnostics::transaction_totals;
use crate::mongo_wire::commands::count::write_count;

/// Writes `asserts`, where `regular` counts commands that panicked, and `user` all other failed
/// commands.
pub(super) fn write_asserts(source: &Source<'_>, fields: &mut DocumentWriter) {
    let counters = &source.server.diagnostics.counters;
    let faults = Counters::read(&counters.faults);
    let failures = Counters::read(&counters.failures);
    write_count(fields, "regular", faults);
    fields.i32("warning", 0);
    fields.i32("msg", 0);
    write_count(fields, "user", failures.saturating_sub(faults));
    fields.i32("rollovers", 0);
}

pub(super) fn write_connections(source: &Source<'_>, fields: &mut DocumentWriter) {
    let server = source.server;
    let open = server.diagnostics.connections_open();
    let available = server.settings.connections_max.saturating_sub(open);
    let created = Counters::read(&server.diagnostics.counters.connections_created);
    let refused = Counters::read(&server.diagnostics.counters.connections_refused);
    let active = source.active.readers + source.active.writers + source.active.others;
    write_count(fields, "current", open as u64);
    write_count(fields, "available", available as u64);
    write_count(fields, "totalCreated", created);
    write_count(fields, "rejected", refused);
    write_count(fields, "active", active as u64);
}

/// Writes `flowControl`, which here means that writes are throttled while this member's flushes or
/// compactions are behind.
pub(super) fn write_flow_control(source: &Source<'_>, fields: &mut DocumentWriter) {
    let server = source.server;
    fields.bool("enabled", true);
    fields.bool("isLagged", server.database.node().is_throttled());
    fields.i64(
        "timeAcquiringMicros",
        number(server.database.throttled_micros()),
    );
}

/// Writes `globalLock`. The only global lock is the `fsync` lock. A command counts as queued while
/// it waits for that lock, a transaction, the storage engine or a leader.
pub(super) fn write_global_lock(source: &Source<'_>, fields: &mut DocumentWriter) {
    let server = source.server;
    let active = source.active;
    let (readers, writers) = server.database.queue_lengths();
    fields.i64(
        "totalTime",
        number(server.diagnostics.started.elapsed().as_micros()),
    );
    for (name, readers, writers) in [
        ("currentQueue", readers, writers),
        (
            "activeClients",
            active.readers.saturating_sub(readers),
            active.writers.saturating_sub(writers),
        ),
    ] {
        fields.open_document(name);
        write_count(fields, "total", (readers + writers) as u64);
        write_count(fields, "readers", readers as u64);
        write_count(fields, "writers", writers as u64);
        fields.close();
    }
}

pub(super) fn write_network(source: &Source<'_>, fields: &mut DocumentWriter) {
    let counters = &source.server.diagnostics.counters;
    fields.i64("bytesIn", read(&counters.bytes_in));
    fields.i64("bytesOut", read(&counters.bytes_out));
    fields.i64("numRequests", read(&counters.requests));
}

pub(super) fn write_latencies(source: &Source<'_>, fields: &mut DocumentWriter) {
    let latencies = source.server.diagnostics.latencies.all();
    latencies.write_to(fields, source.histograms);
}

pub(super) fn write_counters(source: &Source<'_>, fields: &mut DocumentWriter) {
    let counters = &source.server.diagnostics.counters;
    for (name, counter) in [
        ("insert", &counters.inserts),
        ("query", &counters.queries),
        ("update", &counters.updates),
        ("delete", &counters.deletes),
        ("getmore", &counters.get_mores),
        ("command", &counters.commands),
    ] {
        fields.i64(name, read(counter));
    }
}

/// Writes `transactions`, without MongoDB's fields for prepared transactions, which only sharded
/// clusters have.
pub(super) fn write_transactions(source: &Source<'_>, fields: &mut DocumentWriter) {
    let totals = transaction_totals(&source.server.diagnostics);
    for (name, value) in [
        ("currentActive", totals.active),
        ("currentInactive", totals.open - totals.active),
        ("currentOpen", totals.open),
        ("totalAborted", totals.aborted),
        ("totalCommitted", totals.committed),
        ("totalStarted", totals.started),
    ] {
        fields.i64(name, number(value));
    }
}
