//! An engine's files shown in another place, for whoever only reads them.
//!
//! `lsm-tree` tidies up what it opens: it removes tables and lists that the current list does not
//! name, though they may be all that an operator has left of a damaged member. So it is given a
//! temporary directory that holds a copy of the list and links to the tables.

use std::os::unix::fs::symlink;
use std::path::Path;

use tempfile::TempDir;

use crate::StorageFault;
use crate::fault::FaultContext;
use crate::integrity::{current_list, read_list};

/// Makes the place; it goes when it is dropped, and then no further table can be opened. Of an
/// engine that was never written to it is empty.
pub(crate) fn links_to(dir: &Path, context: &FaultContext) -> Result<TempDir, StorageFault> {
    let place = tempfile::Builder::new().prefix("cstore-").tempdir();
    let place = place.map_err(|error| context.io("create a temporary directory to read", error))?;
    let Some(tables) = read_list(dir, context)? else {
        return Ok(place);
    };
    let make = || -> std::io::Result<()> {
        let list = current_list(dir)?;
        for name in ["current", &list] {
            std::fs::copy(dir.join(name), place.path().join(name))?;
        }
        std::fs::create_dir(place.path().join("tables"))?;
        for table in &tables {
            let table = std::fs::canonicalize(&table.path)?;
            let name = table.file_name().unwrap_or_default();
            symlink(&table, place.path().join("tables").join(name))?;
        }
        Ok(())
    };
    make().map_err(|error| context.io("link", error))?;
    Ok(place)
}
