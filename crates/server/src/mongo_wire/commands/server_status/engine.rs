//! The storage engine sections of `serverStatus`.

use node::MemoryBudget;

use super::{DocumentWriter, Source};
use crate::mongo_wire::commands::count::write_count;

pub(super) fn write_engine(_: &Source<'_>, fields: &mut DocumentWriter) {
    fields.string("name", "cstore");
    fields.bool("supportsCommittedReads", true);
    fields.bool("supportsSnapshotReadConcern", true);
    fields.bool("readOnly", false);
    fields.bool("persistent", true);
}

/// Writes the `wiredTiger` statistics that this engine has an equivalent for, since tools read
/// them. The cache is the block cache plus the memtables, dirty bytes are the memtables, and a
/// checkpoint is a flush.
pub(super) fn write_wired_tiger(source: &Source<'_>, fields: &mut DocumentWriter) {
    let (engine, log) = (&source.metrics.engine, &source.metrics.log);
    let limits = source.server.settings.memory.parts();
    let limit = |part| limits.iter().find(|(name, _)| *name == part).map(|it| it.1);
    let most = limit("memtables")
        .unwrap_or_default()
        .saturating_add(limit("block_cache").unwrap_or_default());
    let dirty = MemoryBudget::memtables_bytes(engine.memtable_bytes + engine.sealed_bytes);
    fields.open_document("cache");
    write_count(
        fields,
        "bytes currently in the cache",
        engine.cache_bytes + dirty,
    );
    write_count(fields, "maximum bytes configured", most);
    write_count(fields, "tracked dirty bytes in the cache", dirty);
    write_count(fields, "bytes written from cache", engine.flushed_bytes);
    fields.close();
    fields.open_document("transaction");
    write_count(fields, "transaction checkpoints", engine.flushes);
    fields.close();
    fields.open_document("log");
    write_count(fields, "log sync operations", log.syncs);
    write_count(fields, "log bytes written", log.written_bytes);
    fields.close();
    // This engine has no equivalent of WiredTiger's read and write tickets, so every active client
    // is reported as holding one.
    let active = source.active;
    let (_, queued) = source.server.database.queue_lengths();
    fields.open_document("concurrentTransactions");
    for (name, out) in [
        ("write", active.writers.saturating_sub(queued)),
        ("read", active.readers),
    ] {
        fields.open_document(name);
        write_count(fields, "out", out as u64);
        fields.close();
    }
    fields.close();
}
