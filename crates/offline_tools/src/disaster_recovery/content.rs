//! Checks an engine's consistency: indexes against documents, counts against both, and that all
//! data is either in the catalog or waiting for reclamation.

use node::scan_on_idle_cores;
use state_machine::{StateMachine, StorageFault};

use super::DirectoryReport;

/// Adds the totals and every inconsistency to `report`.
pub(super) fn examine(
    machine: &StateMachine,
    report: &mut DirectoryReport,
    progress: &(dyn Fn(u64, u64) + Sync),
) -> Result<(), StorageFault> {
    let snapshot = machine.reader().snapshot();
    let bytes = snapshot.bytes_to_inspect(snapshot.catalog().collections(), true)?;
    let scan = scan_on_idle_cores(bytes, progress);
    let (mut documents, mut entries, mut collections) = (0, 0, 0);
    for collection in snapshot.catalog().collections() {
        let namespace = &collection.namespace;
        let found = snapshot.inspect(collection, true, &scan)?.found;
        for error in found.errors() {
            report.damage.push(format!("{namespace}: {error}"));
        }
        let counts = snapshot.counts(namespace).unwrap_or_default();
        if (counts.documents, counts.bytes) != (found.documents, found.bytes) {
            report.damage.push(format!(
                "{namespace}: the catalog records {} documents ({} bytes), found {} ({} bytes)",
                counts.documents, counts.bytes, found.documents, found.bytes
            ));
        }
        collections += 1;
        documents += found.documents;
        entries += found.entries;
    }
    report.damage.extend(snapshot.stray_data()?);
    report.lines.push(format!(
        "state as of entry {}: {collections} collections, {documents} documents, {entries} index entries verified",
        snapshot.as_of()
    ));
    Ok(())
}
