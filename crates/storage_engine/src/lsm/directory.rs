//! Opens an engine's directory: checks the manifest against the files, and removes the tables and
//! manifests that an interrupted flush or compaction left behind.
//!
//! Only names that the engine itself would write are considered; all other files are left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use crate::engine::TableFormat;
use crate::files::{corrupt, in_file};
use crate::lsm::extent::Extent;
use crate::lsm::list::{TableList, Tier};
use crate::lsm::manifest::{self, CURRENT_NEW, ListedTable, number_in};
use crate::lsm::table::{Table, TableId, TableStore};

/// Reads the table list without modifying files. With a format 4 manifest, it opens only the tables
/// of level 0.
pub(crate) fn read(store: &Arc<TableStore>) -> io::Result<Option<TableList>> {
    let Some(manifest) = manifest::read(store)? else {
        return Ok(None);
    };
    let invalid = |what| in_file(&manifest::path(&store.dir, manifest.number), corrupt(what));
    let mut lengths = match manifest.tables().next() {
        Some(_) => table_lengths(store)?,
        None => BTreeMap::new(),
    };
    let mut runs = Vec::new();
    for (tier, listed) in &manifest.runs {
        // Removing the length from the map rejects a table that is listed twice.
        let tables = listed
            .iter()
            .map(|it| open_table(store, it, lengths.remove(&it.id)));
        let tables: Vec<Table> = tables.collect::<io::Result<_>>()?;
        if !tables.is_sorted_by(|left, right| left.last() < right.first()) {
            return Err(invalid("the tables of a run overlap"));
        }
        runs.push((*tier, tables));
    }
    let mut list = TableList::new(manifest.format, runs);
    for run in list.runs.iter_mut().filter(|run| run.tier == Tier::Level0) {
        // Ignore a read error here: the background verification will report it.
        if let [table] = &run.tables[..] {
            run.extent = Extent::read(table).ok().map(Arc::new);
        }
    }
    let after_listed = list
        .tables()
        .map(|table| table.id().saturating_add(1))
        .max();
    store.reserve_ids_below(manifest.next_table_id.max(after_listed.unwrap_or(0)));
    list.number = manifest.number;
    list.verification_cursor = manifest.verification_cursor;
    list.deleted = Arc::new(manifest.deleted);
    Ok(Some(list))
}

/// Prepares the directory for writing: removes unlisted files, or creates the first manifest.
pub(crate) fn prepare(store: &TableStore, found: Option<TableList>) -> io::Result<TableList> {
    // Also syncs the directory: the manifest must be durable before obsolete files are deleted.
    store.files.create_directory(&store.dir)?;
    store.files.create_directory(&store.tables_dir())?;
    let Some(list) = found else {
        let list = TableList::new(TableFormat::Legacy, Vec::new());
        manifest::prepare(store, &list)?;
        manifest::commit(store)?;
        return Ok(list);
    };
    let listed: BTreeSet<TableId> = list.tables().map(Table::id).collect();
    for id in table_lengths(store)?
        .into_keys()
        .filter(|id| !listed.contains(id))
    {
        store.files.remove(&store.path(id))?;
    }
    for entry in store.files.list_directory(&store.dir)? {
        let manifest = entry.name.strip_prefix('v').and_then(number_in);
        if manifest.is_some_and(|number| number != list.number) || entry.name == CURRENT_NEW {
            store.files.remove(&store.dir.join(entry.name))?;
        }
    }
    Ok(list)
}

fn open_table(
    store: &Arc<TableStore>,
    listed: &ListedTable,
    length: Option<u64>,
) -> io::Result<Table> {
    let problem = match (&listed.summary, length) {
        (_, None) => "the file is missing".to_owned(),
        (None, _) => return Table::open_legacy(store, listed.id, listed.checksum),
        (Some(summary), Some(mut length)) => {
            // For a symbolic link, the directory listing has the link's own length, so check the
            // target.
            if length != summary.file_bytes {
                length = store.open(listed.id)?.len()?;
            }
            if length == summary.file_bytes {
                return Ok(Table::listed(
                    store,
                    listed.id,
                    listed.checksum,
                    summary.clone(),
                ));
            }
            format!(
                "the file has {length} bytes instead of {}",
                summary.file_bytes
            )
        }
    };
    Err(in_file(&store.path(listed.id), corrupt(problem)))
}

/// The size of each table file, whether or not the manifest lists it.
fn table_lengths(store: &TableStore) -> io::Result<BTreeMap<TableId, u64>> {
    let dir = store.tables_dir();
    let entries = store
        .files
        .list_directory(&dir)
        .map_err(|error| in_file(&dir, error))?;
    Ok(entries
        .iter()
        .filter_map(|it| Some((number_in(&it.name)?, it.len)))
        .collect())
}
