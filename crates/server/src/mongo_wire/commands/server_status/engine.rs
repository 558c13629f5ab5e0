//! The storage engine sections of `serverStatus`.

use node::MemoryBudget;

use super::{DocumentWriter, Source, number};

pub(super) fn write_engine(_: &Source<'_>, fields: &mut DocumentWriter) {
    fields.string("name", "cstore");
    fields.bool("supportsCommittedReads", true);
    fields.bool("supportsSnapshotReadConcern", true);
    fields.bool("persistent", true);
}

/// The `wiredTiger` statistics that have a counterpart here, for tools that read them. The cache is
/// the block cache plus the memtables, dirty bytes are the memtables, and a checkpoint is a flush.
pub(super) fn write_counterparts(source: &Source<'_>, fields: &mut DocumentWriter) {
    let (engine, log) = (&source.metrics.engine, &source.metrics.log);
    let limits = source.server.settings.memory.parts();
    let limit = |part| limits.iter().find(|(name, _)| *name == part).map(|it| it.1);
    let most = limit("memtables")
        .unwrap_or_default()
        .saturating_add(limit("block_cache").unwrap_or_default());
    let dirty = MemoryBudget::memtables_bytes(engine.memtable_bytes + engine.sealed_bytes);
    fields.open_document("cache");
    fields.i64(
        "bytes currently in the cache",
        number(engine.cache_bytes + dirty),
    );
    fields.i64("maximum bytes configured", number(most));
    fields.i64("tracked dirty bytes in the cache", number(dirty));
    fields.i64("bytes written from cache", number(engine.flushed_bytes));
    fields.close();
    fields.open_document("transaction");
    fields.i64("transaction checkpoints", number(engine.flushes));
    fields.close();
    fields.open_document("log");
    fields.i64("log sync operations", number(log.syncs));
    fields.i64("log bytes written", number(log.written_bytes));
    fields.close();
    // There are no tickets: every active client counts as holding one.
    let active = source.active;
    let (_, queued) = source.server.database.queue.lengths();
    fields.open_document("concurrentTransactions");
    for (name, out) in [
        ("write", active.writers.saturating_sub(queued)),
        ("read", active.readers),
    ] {
        fields.open_document(name);
        fields.i64("out", number(out));
        fields.close();
    }
    fields.close();
}
