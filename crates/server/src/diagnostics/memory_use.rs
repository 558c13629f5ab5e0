//! What each part of the memory budget holds at the moment.

use node::MemoryBudget;

use super::Diagnostics;

/// Bytes by part, under the names of [`MemoryBudget::parts`]. What is under way to other members is
/// not counted.
pub(crate) fn by_part(diagnostics: &Diagnostics) -> Vec<(&'static str, u64)> {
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
        (
            "queries",
            diagnostics.database.query_memory.held_bytes() as u64,
        ),
        ("cursors", diagnostics.database.cursors.small_bytes() as u64),
    ]
}

/// The budget, what the process takes of the machine's memory, and what each part holds.
pub(crate) fn report(diagnostics: &Diagnostics) -> Vec<(&'static str, u64)> {
    let whole = [
        ("budget", diagnostics.settings.memory.bytes()),
        ("resident", resident_bytes()),
    ];
    whole.into_iter().chain(by_part(diagnostics)).collect()
}

/// What the process takes of the machine's memory; 0 where the system does not say.
pub(crate) fn resident_bytes() -> u64 {
    platform::process_memory().map_or(0, |memory| memory.resident_bytes)
}
