//! Verifies whole table files against the checksums in the manifest: offline through [`verify`],
//! and after each start on the engine's own thread.

use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::{Disk, DiskFile, OsDisk};
use xxhash_rust::xxh3::Xxh3Default;

use crate::StorageFault;
use crate::fault::FaultContext;
use crate::files::{corrupt, in_file, read_exact};
use crate::lsm::manifest::{self, Manifest};
use crate::lsm::table::{TableId, TableStore, short_write};

const CHUNK_BYTES: usize = 1 << 20;
/// The size of the largest table that could have a wrong checksum from an earlier release; see
/// `short_write`.
const SHORT_WRITE_TABLE_BYTES_MAX: u64 = 128 << 20;

/// Totals reported by [`verify`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifiedTables {
    /// Table files.
    pub tables: u64,
    /// Their total size.
    pub bytes: u64,
}

/// Verifies the checksum of every file that the engine in `dir` uses. The engine may be open: a
/// table that it compacts away meanwhile is skipped. An engine that was never written to has
/// nothing to verify.
pub fn verify(dir: &Path) -> Result<VerifiedTables, StorageFault> {
    verify_on(OsDisk, dir)
}

/// [`verify`] on any disk.
pub fn verify_on(disk: impl Disk, dir: &Path) -> Result<VerifiedTables, StorageFault> {
    let (context, store) = (
        FaultContext::new(dir),
        TableStore::new(Arc::new(disk), dir, 0, None),
    );
    let read = || manifest::read(&store).map_err(|error| context.fault("open", error));
    let mut verified = VerifiedTables::default();
    for table in read()?.iter().flat_map(Manifest::tables) {
        match verify_table(&store, table.id, table.checksum, || true) {
            Ok(bytes) => {
                verified.tables += 1;
                verified.bytes += bytes;
            }
            Err(error)
                if read()?
                    .iter()
                    .flat_map(Manifest::tables)
                    .any(|it| it.id == table.id) =>
            {
                return Err(context.fault("verify", error));
            }
            Err(_) => {}
        }
    }
    Ok(verified)
}

/// Verifies a whole table and returns its size. `should_continue` is called between steps; if it
/// returns false, the rest of the table is assumed valid. A read error counts as corruption, but
/// a failure to open an existing file does not.
pub(crate) fn verify_table(
    store: &TableStore,
    id: TableId,
    checksum: u128,
    should_continue: impl FnMut() -> bool,
) -> io::Result<u64> {
    let path = store.path(id);
    let file = store.open(id).map_err(|error| in_file(&path, error))?;
    verify_file(&*file, checksum, should_continue)
        .map_err(|error| in_file(&path, corrupt(error.to_string())))
}

/// [`verify_table`] for an open file.
pub(crate) fn verify_file(
    file: &dyn DiskFile,
    checksum: u128,
    mut should_continue: impl FnMut() -> bool,
) -> io::Result<u64> {
    let chunk_bytes = file.len()?.clamp(1, CHUNK_BYTES as u64) as usize;
    let (mut hasher, mut chunk, mut bytes) = (Xxh3Default::new(), vec![0; chunk_bytes], 0);
    while let count @ 1.. = file.read_at(&mut chunk, bytes)? {
        hasher.update(&chunk[..count]);
        bytes += count as u64;
        if !should_continue() {
            return Ok(bytes);
        }
    }
    let is_sound = hasher.digest128() == checksum
        || bytes <= SHORT_WRITE_TABLE_BYTES_MAX
            && short_write::explains(&read_exact(file, 0, bytes)?, checksum, &mut should_continue);
    let what = || format!("this SSTable of {bytes} bytes does not match its checksum");
    is_sound.then_some(bytes).ok_or_else(|| corrupt(what()))
}

#[cfg(test)]
mod tests;
