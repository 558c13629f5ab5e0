//! Finds the keys of deleted prefixes that remain in tables, once no reader predates the deletion.

use std::io;
use std::sync::atomic::Ordering::Relaxed;

use super::picker::Compaction;
use crate::engine::Version;
use crate::lsm::deleted_prefixes::DeletedPrefixes;
use crate::lsm::list::TableList;

/// The state of the prefixes that were deleted up to a version.
#[derive(Default)]
pub(super) struct Remains {
    /// One rewrite for each table that has keys of such a prefix.
    pub rewrites: Vec<Compaction>,
    /// The prefixes that must stay in the list, including later ones.
    pub needed: DeletedPrefixes,
}

/// Seeks in the tables whose ranges overlap a prefix, and remembers which were clean.
pub(super) fn remains(list: &TableList, through: Version) -> io::Result<Remains> {
    let (mut remains, mut clean, mut dirty) = (Remains::default(), Vec::new(), Vec::new());
    let mut newest = 0;
    for (prefix, version) in list.deleted.iter() {
        let mut is_needed = version > through;
        for run in list.runs.iter().filter(|_| version <= through) {
            newest = newest.max(version);
            for table in run.overlap_prefix(&prefix) {
                if table.purged_through().load(Relaxed) >= version {
                    continue;
                }
                if dirty.contains(&table.id()) {
                    is_needed = true;
                } else if table.has_prefix(&prefix)? {
                    is_needed = true;
                    dirty.push(table.id());
                    remains
                        .rewrites
                        .push(Compaction::rewrite(run, std::slice::from_ref(table)));
                } else {
                    clean.push(table);
                }
            }
        }
        remains
            .needed
            .extend(is_needed.then_some((prefix, version)));
    }
    // Not `through`: an earlier deletion than that may not be flushed yet.
    for table in clean
        .into_iter()
        .filter(|table| !dirty.contains(&table.id()))
    {
        table.purged_through().fetch_max(newest, Relaxed);
    }
    Ok(remains)
}
