//! Builds an engine's directory from the chunks of a checkpoint.
//!
//! Received tables are stored in a staging directory, each under its checksum as the file name. A
//! file gets that name only once it is verified and synced, so after a crash the names alone show
//! which tables are complete.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{Disk, OpenOptions};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::{MANIFEST_END, MANIFEST_PART, TABLE_PART, fingerprint};
use crate::files::{Fields, File, Files};
use crate::integrity::verify_file;
use crate::lsm::manifest;
use crate::lsm::table::{TableId, TableStore};

/// The temporary file name of the table that is being received.
const PARTIAL: &str = "partial";
const MANIFEST_BYTES_MAX: usize = 1 << 30;
/// The maximum number of files in a progress report, so that the report fits a small frame.
/// Unreported files are sent again.
const REPORTED_FILES_MAX: usize = 30_000;

/// A failure to receive a checkpoint. The tables that were already complete remain valid.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// The chunks do not form a valid checkpoint.
    #[error("invalid checkpoint: {0}")]
    Invalid(&'static str),
    /// A table differs from the one that the sender's manifest lists.
    #[error("SSTable {0} does not match its checksum")]
    Checksum(u64),
    /// The receiver's own disk has failed, or is full.
    #[error("cannot store the received SSTables: {0}")]
    Io(#[from] io::Error),
}

/// The receiving end of one stream. After an error, open a new receiver for the next stream.
pub struct CheckpointReceiver {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// The sizes of the complete tables, by checksum.
    held: BTreeMap<u128, u64>,
    held_bytes: u64,
    manifest: Vec<u8>,
    /// The tables that the manifest lists; `None` until the whole manifest has arrived.
    listed: Option<BTreeMap<TableId, ExpectedTable>>,
    receiving: Option<IncomingTable>,
}

#[derive(Clone, Copy)]
struct ExpectedTable {
    checksum: u128,
    bytes: u64,
}

struct IncomingTable {
    id: TableId,
    file: File,
    offset: u64,
    hasher: Xxh3Default,
}

fn name_of(checksum: u128) -> String {
    format!("{checksum:032x}")
}

impl CheckpointReceiver {
    /// Starts with the tables that earlier streams have left in `dir`, which may be absent.
    pub fn open(disk: impl Disk, dir: &Path) -> Result<Self, ReceiveError> {
        disk.create_dir_all(dir)?;
        let mut held = BTreeMap::new();
        for entry in disk.list(dir)? {
            let checksum = u128::from_str_radix(&entry.name, 16).ok();
            if let Some(checksum) = checksum.filter(|it| name_of(*it) == entry.name) {
                held.insert(checksum, entry.len);
            } else if entry.name == PARTIAL {
                disk.remove_file(&dir.join(PARTIAL))?;
            }
        }
        Ok(Self {
            files: Arc::new(disk),
            dir: dir.to_owned(),
            held_bytes: held.values().sum(),
            held,
            manifest: Vec::new(),
            listed: None,
            receiving: None,
        })
    }

    /// The fingerprints of the tables already received, which the sender passes to
    /// [`super::Checkpoint::into_chunks`].
    pub fn progress(&self) -> Vec<u8> {
        let held = self.held.keys().take(REPORTED_FILES_MAX);
        held.flat_map(|checksum| fingerprint(*checksum)).collect()
    }

    /// The total size of the tables received so far. Until the manifest has arrived, this may
    /// include tables left over from a different checkpoint.
    pub fn bytes(&self) -> u64 {
        self.held_bytes + self.receiving.as_ref().map_or(0, |table| table.offset)
    }

    /// Validates and stores the next chunk.
    pub fn chunk(&mut self, chunk: &[u8]) -> Result<(), ReceiveError> {
        let mut fields = Fields(chunk);
        let malformed = || ReceiveError::Invalid("a malformed or misplaced chunk");
        match (fields.u8(), &self.listed) {
            (Some(MANIFEST_PART), None) if self.manifest.len() < MANIFEST_BYTES_MAX => {
                self.manifest.extend(fields.0);
                Ok(())
            }
            (Some(MANIFEST_END), None) => self.end_manifest(fields.u128().ok_or_else(malformed)?),
            (Some(TABLE_PART), Some(listed)) => {
                let (id, offset) = fields.u64().zip(fields.u64()).ok_or_else(malformed)?;
                let expected = *listed.get(&id).ok_or_else(malformed)?;
                self.table_part(id, expected, offset, fields.0)
            }
            _ => Err(malformed()),
        }
    }

    /// Moves the tables into a new engine directory on the same file system, and makes it durable.
    pub fn finish(self, engine_dir: &Path) -> Result<(), ReceiveError> {
        let is_held = |table: &ExpectedTable| self.held.contains_key(&table.checksum);
        let listed = self.listed.as_ref().filter(|it| it.values().all(is_held));
        let listed = listed.ok_or(ReceiveError::Invalid("the stream is incomplete"))?;
        let store = TableStore::new(Arc::clone(&self.files), engine_dir, 0, None);
        self.files.create_directory(&store.tables_dir())?;
        for (id, table) in listed {
            let received = self.dir.join(name_of(table.checksum));
            self.files.replace(&received, &store.path(*id))?;
        }
        store.sync_names()?;
        self.files.sync_directory(&self.dir)?;
        manifest::prepare_encoded(&store, 1, &self.manifest)?;
        Ok(manifest::commit(&store)?)
    }

    fn end_manifest(&mut self, checksum: u128) -> Result<(), ReceiveError> {
        let invalid = || ReceiveError::Invalid("a corrupt manifest");
        let decoded = manifest::decode(1, &self.manifest).ok();
        let decoded = decoded.filter(|_| xxh3_128(&self.manifest) == checksum);
        let (mut listed, mut needed) = (BTreeMap::new(), BTreeSet::new());
        for table in decoded.ok_or_else(invalid)?.tables() {
            let checksum = table.checksum;
            let bytes = table.summary.as_ref().ok_or_else(invalid)?.file_bytes;
            listed.insert(table.id, ExpectedTable { checksum, bytes });
            needed.insert((checksum, bytes));
        }
        for (checksum, bytes) in self.held.clone() {
            if !needed.contains(&(checksum, bytes)) {
                self.files.remove(&self.dir.join(name_of(checksum)))?;
                self.held.remove(&checksum);
                self.held_bytes -= bytes;
            }
        }
        self.listed = Some(listed);
        Ok(())
    }

    fn table_part(
        &mut self,
        id: TableId,
        expected: ExpectedTable,
        offset: u64,
        part: &[u8],
    ) -> Result<(), ReceiveError> {
        let partial = self.dir.join(PARTIAL);
        let mut table = match self.receiving.take() {
            Some(table) => table,
            None => {
                let options = OpenOptions {
                    create_new: true,
                    ..OpenOptions::default()
                };
                IncomingTable {
                    id,
                    file: self.files.open_file(&partial, options)?,
                    offset: 0,
                    hasher: Xxh3Default::new(),
                }
            }
        };
        let bytes = part.len() as u64;
        if (table.id, table.offset) != (id, offset) || offset + bytes > expected.bytes {
            return Err(ReceiveError::Invalid("a part of an SSTable is misplaced"));
        }
        table.file.write_all_at(part, offset)?;
        table.hasher.update(part);
        table.offset += bytes;
        if table.offset < expected.bytes {
            table.file.write_back(offset, bytes)?;
            self.receiving = Some(table);
            return Ok(());
        }
        let checksum = expected.checksum;
        if table.hasher.digest128() != checksum
            && verify_file(&*table.file, checksum, || true).is_err()
        {
            return Err(ReceiveError::Checksum(id));
        }
        table.file.sync_all()?;
        self.files
            .replace(&partial, &self.dir.join(name_of(checksum)))?;
        self.files.sync_directory(&self.dir)?;
        if self.held.insert(checksum, expected.bytes).is_none() {
            self.held_bytes += expected.bytes;
        }
        Ok(())
    }
}
