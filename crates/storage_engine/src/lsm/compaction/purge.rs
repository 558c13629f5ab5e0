//! Finds the keys of deleted prefixes that remain in tables, once no reader predates the deletion.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;

use super::picker::Compaction;
use crate::engine::Version;
use crate::lsm::deleted_prefixes::DeletedPrefixes;
use crate::lsm::list::TableList;

/// The cleanup that remains for the prefixes that were deleted up to some version.
#[derive(Default)]
pub(super) struct Remains {
    /// One rewrite for each table that has keys of such a prefix.
    pub rewrites: Vec<Compaction>,
    /// The prefixes that must stay in the manifest: those with keys left, and those deleted after
    /// that version.
    pub needed: DeletedPrefixes,
}

/// Finds the remaining keys of the prefixes deleted up to `through`, by a seek in each table whose
/// range overlaps one. Tables without such keys are marked, so that later calls skip them.
pub(super) fn remains(list: &TableList, through: Version) -> io::Result<Remains> {
    let (mut remains, mut clean, mut dirty) = (Remains::default(), Vec::new(), Vec::new());
    let mut newest = 0;
    // The key that the last seek in each table found. Prefixes ascend, so it also answers for those
    // up to it. A seek for each could read one large block thousands of times.
    let mut found: BTreeMap<_, Vec<u8>> = BTreeMap::new();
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
                    continue;
                }
                let key = match found.remove(&table.id()) {
                    Some(key) if key[..] >= prefix[..] => Some(key),
                    _ => table.key_from(&prefix)?,
                };
                if key.as_ref().is_some_and(|key| key.starts_with(&prefix)) {
                    is_needed = true;
                    dirty.push(table.id());
                    remains
                        .rewrites
                        .push(Compaction::rewrite(run, std::slice::from_ref(table)));
                } else {
                    clean.push(table);
                    found.extend(key.map(|key| (table.id(), key)));
                }
            }
        }
        remains
            .needed
            .extend(is_needed.then_some((prefix, version)));
    }
    // Record the newest deletion that was checked, not `through`: a deletion between the two may
    // not have been flushed yet.
    for table in clean
        .into_iter()
        .filter(|table| !dirty.contains(&table.id()))
    {
        table.purged_through().fetch_max(newest, Relaxed);
    }
    Ok(remains)
}
