//! A checkpoint: the SSTables that hold an engine's durable state, as a stream of chunks from which
//! a [`CheckpointReceiver`] builds a copy (`docs/internals/file_format.md`, "Checkpoint chunks").
//!
//! Taking a checkpoint writes nothing; it only prevents the deletion of each file until that file
//! is sent. Both ends verify every file, so a corrupt file is reported by the sender and never
//! copied.
//!
//! Files are identified by their checksums. A receiver therefore keeps what an interrupted stream
//! has delivered, and needs only the files that a later checkpoint adds.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use crate::fault::FaultContext;
use crate::files::{File, corrupt, in_file};
use crate::integrity::verify_table;
use crate::lsm::list::TableList;
use crate::lsm::table::Table;
use crate::lsm::tables::Tables;
use crate::lsm::{Shared, maintenance, manifest};
use crate::{Slice, StorageFault, TableFormat, Version};

mod receiver;

pub use receiver::{CheckpointReceiver, ReceiveError};

/// The chunk types. A chunk's first byte is its type.
const MANIFEST_PART: u8 = 1;
const MANIFEST_END: u8 = 2;
const TABLE_PART: u8 = 3;

/// The maximum payload of a chunk. The receiver writes each chunk to disk at once, which can delay
/// its WAL syncs.
const PART_BYTES_MAX: u64 = 1 << 20;

/// A truncated checksum, by which the receiver reports a file that it already has. If two files
/// collide, one is wrongly left out, and the receiver rejects the stream as incomplete and discards
/// its own file.
fn fingerprint(checksum: u128) -> [u8; 8] {
    (checksum as u64).to_le_bytes()
}

/// The pinned SSTables of an engine's durable state. The engine's directory must outlive the
/// checkpoint.
pub struct Checkpoint {
    shared: Arc<Shared>,
    tables: Tables,
    version: Version,
}

impl Checkpoint {
    pub(crate) fn take(shared: &Arc<Shared>) -> Option<Self> {
        let view = shared.views.current();
        Some(Self {
            version: view.durable?,
            tables: view.tables.clone(),
            shared: Arc::clone(shared),
        })
    }

    /// The durable version of the checkpoint, and thus of an engine built from it.
    pub fn version(&self) -> Version {
        self.version
    }

    /// The size of all files.
    pub fn bytes(&self) -> u64 {
        self.tables.disk_bytes
    }

    /// Whether the engine cannot flush, and so cannot produce a newer checkpoint, because
    /// `Engine::hold_files` is in effect or the disk is full.
    pub fn is_flush_blocked(&self) -> bool {
        self.shared.maintenance.is_flush_blocked()
    }

    /// The value of a key in the checkpoint.
    pub fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        if self.tables.deleted.covering(key, self.version).is_some() {
            return Ok(None);
        }
        match self.tables.get(key, self.version) {
            Ok(found) => Ok(found.and_then(|entry| entry.value)),
            Err(error) => Err(maintenance::report(&self.shared, "get", error)),
        }
    }

    /// Returns the chunk stream, without the tables that the receiver has reported in its
    /// [`CheckpointReceiver::progress`].
    pub fn into_chunks(self, progress: &[u8]) -> CheckpointChunks {
        let runs = self.tables.runs.iter();
        let runs = runs.map(|run| (run.tier, run.tables.to_vec())).collect();
        let mut list = TableList::new(TableFormat::Current, runs);
        list.deleted = Arc::clone(&self.tables.deleted);
        let held: BTreeSet<&[u8]> = progress.chunks(8).collect();
        let is_missing = |table: &&Table| !held.contains(&fingerprint(table.checksum)[..]);
        let unsent: Vec<Table> = list.tables().filter(is_missing).cloned().collect();
        let unsent_bytes: u64 = unsent.iter().map(|table| table.summary.file_bytes).sum();

        let part_bytes = self.shared.options.table_bytes.clamp(1, PART_BYTES_MAX);
        let manifest = manifest::encode(&list, self.shared.store.next_id());
        let parts = manifest.chunks(part_bytes as usize);
        let mut head: Vec<_> = parts.map(|it| [&[MANIFEST_PART], it].concat()).collect();
        head.push([&[MANIFEST_END][..], &xxh3_128(&manifest).to_le_bytes()].concat());
        CheckpointChunks {
            done_bytes: self.bytes() - unsent_bytes,
            shared: self.shared,
            part_bytes,
            head: head.into_iter(),
            unsent,
            sending: None,
        }
    }

    /// Splits the chunk stream into sections, for a receiver that stores each table's chunks
    /// separately: first the manifest, then one section per table. Only table sections have a name.
    /// Two sections from the same engine with the same name have the same contents.
    pub fn into_sections(self) -> Vec<(Option<String>, CheckpointChunks)> {
        let mut manifest = self.into_chunks(&[]);
        let tables = std::mem::take(&mut manifest.unsent).into_iter().rev();
        let (shared, part_bytes) = (Arc::clone(&manifest.shared), manifest.part_bytes);
        let tables = tables.map(|table| {
            let name = format!("{}-{:032x}", table.id(), table.checksum);
            let chunks = CheckpointChunks {
                shared: Arc::clone(&shared),
                part_bytes,
                head: Vec::new().into_iter(),
                unsent: vec![table],
                sending: None,
                done_bytes: 0,
            };
            (Some(name), chunks)
        });
        std::iter::once((None, manifest)).chain(tables).collect()
    }
}

/// The stream of a [`Checkpoint`]. A storage fault ends it and is reported like a failed read.
pub struct CheckpointChunks {
    shared: Arc<Shared>,
    part_bytes: u64,
    head: std::vec::IntoIter<Vec<u8>>,
    /// The tables left to send. They are popped from the end, so the oldest is sent first: if the
    /// stream is interrupted, old tables are the most likely to be in the next checkpoint too.
    unsent: Vec<Table>,
    sending: Option<OutgoingTable>,
    done_bytes: u64,
}

struct OutgoingTable {
    table: Table,
    file: File,
    offset: u64,
    hasher: Xxh3Default,
}

impl CheckpointChunks {
    /// How much of [`Checkpoint::bytes`] has been sent, or was skipped because the receiver has it.
    pub fn done_bytes(&self) -> u64 {
        self.done_bytes
    }

    fn next_table_part(&mut self) -> io::Result<Option<Vec<u8>>> {
        let store = &self.shared.store;
        let mut outgoing = match self.sending.take() {
            Some(outgoing) => outgoing,
            None => {
                let Some(table) = self.unsent.pop() else {
                    return Ok(None);
                };
                let file = store.open(table.id());
                OutgoingTable {
                    file: file.map_err(|error| in_file(&table.path(), error))?,
                    table,
                    offset: 0,
                    hasher: Xxh3Default::new(),
                }
            }
        };
        let (table, offset) = (&outgoing.table, outgoing.offset);
        let bytes = self.part_bytes.min(table.summary.file_bytes - offset);
        let mut chunk = vec![TABLE_PART];
        chunk.extend(table.id().to_le_bytes());
        chunk.extend(offset.to_le_bytes());
        let header_bytes = chunk.len();
        chunk.resize(header_bytes + bytes as usize, 0);
        let part = &mut chunk[header_bytes..];
        if outgoing.file.read_at(part, offset)? < part.len() {
            return Err(in_file(&table.path(), corrupt("the file is truncated")));
        }
        outgoing.hasher.update(part);
        outgoing.offset += bytes;
        self.done_bytes += bytes;
        if outgoing.offset < table.summary.file_bytes {
            self.sending = Some(outgoing);
        } else if outgoing.hasher.digest128() != table.checksum {
            // Some earlier releases recorded wrong checksums for intact tables. Only a full
            // verification can distinguish that from corruption.
            verify_table(store, table.id(), table.checksum, || true)?;
        }
        Ok(Some(chunk))
    }
}

impl Iterator for CheckpointChunks {
    type Item = Result<Vec<u8>, StorageFault>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(chunk) = self.head.next() {
            return Some(Ok(chunk));
        }
        let part = self.next_table_part().map_err(|error| {
            self.unsent.clear();
            if platform::is_descriptor_shortage(&error) {
                return FaultContext::new(&self.shared.store.dir).io("copy", error);
            }
            maintenance::report(&self.shared, "copy", error)
        });
        part.transpose()
    }
}

#[cfg(test)]
mod tests;
