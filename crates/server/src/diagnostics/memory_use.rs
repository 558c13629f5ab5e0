//! Current memory use by component of the memory budget.

use node::MemoryBudget;

use super::Diagnostics;

/// Bytes by component, named as in [`MemoryBudget::parts`]. Excludes data in flight to other
/// members.
pub(crate) fn by_part(diagnostics: &Diagnostics) -> Vec<(&'static str, u64)> {
    let database = &diagnostics.database;
    let metrics = diagnostics.node.metrics();
    let (engine, queues) = (metrics.engine, metrics.queues);
    let memtables = engine.memtable_bytes + engine.sealed_bytes;
    vec![
        ("memtables", MemoryBudget::memtables_bytes(memtables)),
        ("block_cache", engine.cache_bytes),
        ("tables", engine.table_memory_bytes),
        ("unsynced", queues.unsynced_bytes),
        ("unapplied", queues.unapplied_bytes),
        ("entry_cache", queues.entry_cache_bytes),
        ("messages", (diagnostics.message_bytes)() as u64),
        ("queries", database.query_memory().held_bytes() as u64),
        ("cursors", database.cursors().small_bytes() as u64),
    ]
}

/// The budget, the resident set size, and the use by component.
pub(crate) fn report(diagnostics: &Diagnostics) -> Vec<(&'static str, u64)> {
    let whole = [
        ("budget", diagnostics.settings.memory.bytes()),
        ("resident", resident_bytes()),
    ];
    whole.into_iter().chain(by_part(diagnostics)).collect()
}

/// The resident set size of the process; 0 if the system does not report it.
pub(crate) fn resident_bytes() -> u64 {
    platform::process_memory().map_or(0, |memory| memory.resident_bytes)
}
