//! The receiving side of a snapshot transfer.

use std::collections::BTreeMap;

use storage_engine::BulkLoad;

use super::chunk::{self, Content, each_entry};
use super::error::ImportError;
use super::progress::Progress;
use crate::applied_position::{AppliedPosition, decode_applied};
use crate::catalog::{CollectionCounts, encode_counts};
use crate::keyspace;

/// Takes the chunks of an [`super::Export`] in order and builds an engine from them.
pub struct SnapshotImport {
    loader: Box<dyn BulkLoad>,
    progress: Progress,
    counts: BTreeMap<u32, CollectionCounts>,
    applied: Option<AppliedPosition>,
    ended: bool,
}

impl SnapshotImport {
    /// Starts an import of the snapshot at `index` into an engine that is empty so far.
    pub fn new(loader: Box<dyn BulkLoad>, index: u64) -> SnapshotImport {
        SnapshotImport {
            loader,
            progress: Progress::new(index),
            counts: BTreeMap::new(),
            applied: None,
            ended: false,
        }
    }

    /// The position after which the next chunk must begin.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Whether the end marker was received; nothing may follow it.
    pub fn is_whole(&self) -> bool {
        self.ended
    }

    /// Imports the next chunk. After an error other than [`ImportError::Chunk`], the import must be
    /// discarded.
    pub fn chunk(&mut self, chunk: &[u8]) -> Result<(), ImportError> {
        let content = chunk::open(self.progress.index, chunk)?;
        if self.ended {
            return Err(ImportError::Incomplete("data follows the end marker"));
        }
        match content {
            Content::Entries { count, plain } => {
                self.progress.add_body(&plain);
                each_entry(count, &plain, |key, value| self.take(key, value))
            }
            Content::Last { entries, digest } => {
                self.progress.check_totals(entries, digest)?;
                self.ended = true;
                Ok(())
            }
        }
    }

    /// Makes the engine durable, and returns the applied position of the imported state.
    pub fn finish(self) -> Result<AppliedPosition, ImportError> {
        if !self.ended {
            return Err(ImportError::Incomplete("the end marker is missing"));
        }
        let applied = self.applied.ok_or(ImportError::Position)?;
        if applied.index != self.progress.index {
            return Err(ImportError::Position);
        }
        self.loader.finish(applied.index)?;
        Ok(applied)
    }

    fn take(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImportError> {
        self.progress.add(key);
        let counters = match (key.first(), keyspace::catalog_id(key)) {
            (Some(&keyspace::DOCUMENTS), Some(id)) => {
                let counts = self.counts.entry(id).or_default();
                counts.documents += 1;
                counts.bytes += value.len() as u64;
                None
            }
            (Some(&keyspace::COUNTERS), Some(id)) => Some(encode_counts(
                self.counts.get(&id).copied().unwrap_or_default(),
            )),
            _ => None,
        };
        if key.first() == Some(&(keyspace::KeySpace::Meta as u8)) && key == keyspace::applied_key()
        {
            self.applied = Some(decode_applied(value)?);
        }
        self.loader.add(key, counters.as_deref().unwrap_or(value))?;
        Ok(())
    }
}
