//! Builds a complete engine directory from entries in key order, for snapshot install.
//!
//! The directory is complete and durable only once `finish` returns. After an interrupted load, the
//! caller must remove the directory.

use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::{Disk, OsDisk};

use crate::fault::FaultContext;
use crate::lsm::key_limit::can_be_stored;
use crate::lsm::list::{TableList, Tier};
use crate::lsm::run_writer::{Fences, RunWriter, bytes_of};
use crate::lsm::table::{Codec, TableBuilder, TableStore, TableStyle};
use crate::lsm::{BULK_VERSION, MARKER_KEY, directory, manifest};
use crate::{Options, StorageFault, TableFormat, Version};

/// Writeback is started each time this many bytes of entries have been added; see
/// [`crate::lsm::throttle`].
const PIECE_BYTES: u64 = 1 << 20;

/// Writes a new engine directory.
pub struct BulkLoader {
    store: Arc<TableStore>,
    style: TableStyle,
    writer: RunWriter,
    piece_bytes: u64,
    last_key: Vec<u8>,
}

impl BulkLoader {
    /// Starts a load into a directory that must be absent or empty.
    pub fn create(dir: &Path, format: TableFormat) -> Result<Self, StorageFault> {
        Self::create_on(OsDisk, dir, format)
    }

    /// [`BulkLoader::create`] on any disk.
    pub fn create_on(
        disk: impl Disk,
        dir: &Path,
        format: TableFormat,
    ) -> Result<Self, StorageFault> {
        let io = |error| FaultContext::new(dir).io("create", error);
        disk.create_dir_all(dir).map_err(io)?;
        if !disk.list(dir).map_err(io)?.is_empty() {
            return Err(StorageFault::BulkLoad {
                dir: dir.to_path_buf(),
                detail: "the directory is not empty",
            });
        }
        // File deletion is disabled: by the time this loader is dropped, another load may be using
        // the directory.
        let store = TableStore::new(Arc::new(disk), dir, 0, None);
        directory::prepare(&store, None).map_err(io)?;
        let style = TableStyle {
            allows_deltas: false,
            format,
            codec: Codec::Zstd,
            is_partitioned: format == TableFormat::Current,
        };
        let table_bytes = Options::default().table_bytes;
        Ok(Self {
            writer: RunWriter::new(
                &store,
                table_bytes,
                Fences::default(),
                Box::new(move |_| style),
            ),
            store,
            style,
            piece_bytes: 0,
            last_key: MARKER_KEY.to_vec(),
        })
    }

    /// Adds an entry; keys must ascend.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageFault> {
        let rejected = |detail| StorageFault::BulkLoad {
            dir: self.store.dir.clone(),
            detail,
        };
        if key <= &self.last_key[..] {
            return Err(rejected("keys are not in ascending order"));
        }
        if !can_be_stored(key) {
            return Err(rejected("a key is longer than 65,535 bytes"));
        }
        key.clone_into(&mut self.last_key);
        self.write(key, value)
            .map_err(|error| FaultContext::new(&self.store.dir).io("write", error))
    }

    fn write(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.writer.write(key, BULK_VERSION, Some(value))?;
        self.piece_bytes += bytes_of(key, Some(value));
        if self.piece_bytes < PIECE_BYTES {
            return Ok(());
        }
        self.piece_bytes = 0;
        let options = Options::default().compaction(self.style.format);
        self.writer.table_bytes = options.table_bytes_at(self.writer.finished_bytes());
        self.writer.write_back()
    }

    /// Makes the directory durable; reads as of `version` or later see every entry, and a restart
    /// replays the WAL after `version`.
    pub fn finish(self, version: Version) -> Result<(), StorageFault> {
        let store = &self.store;
        let finish = || {
            // The durable-version marker sorts before all other keys, but its value is known only
            // now, so it gets a table of its own.
            let mut marker = TableBuilder::create(store, self.style)?;
            marker.add(&MARKER_KEY, BULK_VERSION, Some(&version.to_be_bytes()))?;
            let run = [vec![marker.finish()?], self.writer.finish()?].concat();
            store.sync_names()?;
            let mut list = TableList::new(self.style.format, vec![(Tier::Last, run)]);
            list.number = 1;
            manifest::prepare(store, &list)?;
            manifest::commit(store)
        };
        finish().map_err(|error| FaultContext::new(&store.dir).io("finish", error))
    }
}

#[cfg(test)]
mod tests;
