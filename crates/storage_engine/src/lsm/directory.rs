//! Opens an engine's directory: loads the tables that the manifest names, and removes the tables
//! and manifests that an interrupted flush or compaction left behind.
//!
//! Only names that the engine itself would write are considered; all other files are left alone.
//! `lsm-tree`'s own recovery fails on them, or deletes them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::{Disk, OsDisk};

use crate::StorageFault;
use crate::fault::FaultContext;
use crate::integrity::{self, Manifest, number_in, table_numbers};
use crate::lsm::block_cache::BlockCache;
use crate::lsm::list::{CURRENT_NEW, TableList};
use crate::lsm::opening;

/// Changes nothing. An absent directory has no tables.
pub(crate) fn read(dir: &Path, blocks: &BlockCache) -> Result<Option<TableList>, StorageFault> {
    let context = FaultContext::new(dir);
    let Some(Manifest { number, levels }) = integrity::read_checked(dir, &context)? else {
        return Ok(None);
    };
    let mut list = TableList {
        number,
        ..TableList::default()
    };
    for (level, runs) in levels.iter().enumerate() {
        for run in runs {
            let mut tables = Vec::new();
            for listed in run {
                let table = blocks.open_table(listed, level == 0);
                let table = table.map_err(|error| opening(dir, &context, error))?;
                // From here on, a table is known by the number that it stores.
                if !listed.path.ends_with(table.id().to_string()) {
                    let path = listed.path.display();
                    let what = format!("{path}: this file holds SSTable {}", table.id());
                    return Err(context.damaged("open", what));
                }
                tables.push(table);
            }
            list.levels[level].push(Arc::new(tables));
        }
    }
    Ok(Some(list.with_one_run_per_level()))
}

/// Like [`read`], and makes the directory ready for writing. A new one gets an empty manifest.
pub(crate) fn open(dir: &Path, blocks: &BlockCache) -> Result<TableList, StorageFault> {
    let context = FaultContext::new(dir);
    let found = read(dir, blocks)?;
    let create = |error| context.io("create", error);
    // Also syncs `dir`: the manifest must be durable before the files that it replaced are removed.
    OsDisk.create_dir_all(dir).map_err(create)?;
    OsDisk.create_dir_all(&dir.join("tables")).map_err(create)?;
    let Some(list) = found else {
        let list = TableList::default();
        list.store(dir).map_err(create)?;
        return Ok(list);
    };
    remove_unlisted(dir, &list).map_err(|error| context.io("remove obsolete files", error))?;
    Ok(list)
}

fn remove_unlisted(dir: &Path, list: &TableList) -> io::Result<()> {
    let listed: BTreeSet<u64> = list.tables().map(|table| table.id()).collect();
    for number in table_numbers(dir)? {
        if !listed.contains(&number) {
            OsDisk.remove_file(&dir.join("tables").join(number.to_string()))?;
        }
    }
    for entry in OsDisk.list(dir)? {
        let manifest = entry.name.strip_prefix('v').and_then(number_in);
        if manifest.is_some_and(|number| number != list.number) || entry.name == CURRENT_NEW {
            OsDisk.remove_file(&dir.join(entry.name))?;
        }
    }
    Ok(())
}
