//! Reads an exported state without storing it: validates each chunk as an import does, counts the
//! documents, and computes the same collection hashes as [`crate::Snapshot::collection_hash`].
//!
//! Works in one pass because the catalog comes before the documents, and documents come in the
//! order of their collections.

use std::collections::BTreeMap;

use md5::{Digest, Md5};

use super::chunk::{self, Content, each_entry};
use super::error::ImportError;
use super::progress::Progress;
use crate::applied_position::decode_applied;
use crate::catalog::{CollectionCounts, Namespace, decode_collection};
use crate::keyspace;
use crate::reader::begin_digest;

/// A collection in a surveyed state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CollectionSummary {
    /// Its name.
    pub namespace: Namespace,
    /// Its document count and size.
    pub counts: CollectionCounts,
    /// The same hash as [`crate::Snapshot::collection_hash`] returns.
    pub hash: [u8; 16],
}

/// A pass over the chunks of an [`super::Export`], in order.
pub struct Survey {
    progress: Progress,
    collections: BTreeMap<u32, Tally>,
    /// The totals of all documents so far, excluding those of dropped collections.
    total: CollectionCounts,
    positioned: bool,
    ended: bool,
}

struct Tally {
    namespace: Namespace,
    counts: CollectionCounts,
    digest: Md5,
}

impl Survey {
    /// Starts a survey of the state at `index`.
    pub fn new(index: u64) -> Survey {
        Survey {
            progress: Progress::new(index),
            collections: BTreeMap::new(),
            total: CollectionCounts::default(),
            positioned: false,
            ended: false,
        }
    }

    /// Reads the next chunk. After an error, the survey must be discarded.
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
                if !self.positioned {
                    return Err(ImportError::Position);
                }
                self.ended = true;
                Ok(())
            }
        }
    }

    /// Whether the end marker was received; nothing may follow it.
    pub fn is_whole(&self) -> bool {
        self.ended
    }

    /// The number and total size of the documents read so far.
    pub fn total(&self) -> CollectionCounts {
        self.total
    }

    /// The collections, in order of name.
    pub fn finish(self) -> Result<Vec<CollectionSummary>, ImportError> {
        if !self.ended {
            return Err(ImportError::Incomplete("the end marker is missing"));
        }
        let summaries = self
            .collections
            .into_values()
            .map(|tally| CollectionSummary {
                namespace: tally.namespace,
                counts: tally.counts,
                hash: tally.digest.finalize().into(),
            });
        let mut summaries: Vec<_> = summaries.collect();
        summaries.sort_by(|left, right| left.namespace.cmp(&right.namespace));
        Ok(summaries)
    }

    fn take(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImportError> {
        if key <= self.progress.after.as_slice() {
            return Err(ImportError::Order);
        }
        self.progress.add(key);
        match (key.first(), keyspace::catalog_id(key)) {
            (Some(&keyspace::CATALOG), Some(id)) => {
                let collection = decode_collection(id, value, CollectionCounts::default())?;
                let tally = Tally {
                    digest: begin_digest(&collection),
                    namespace: collection.namespace,
                    counts: CollectionCounts::default(),
                };
                self.collections.insert(id, tally);
            }
            (Some(&keyspace::DOCUMENTS), Some(id)) => {
                // A document without a tally belongs to a dropped collection that awaits
                // reclamation.
                if let Some(tally) = self.collections.get_mut(&id) {
                    tally.digest.update(value);
                    for counts in [&mut tally.counts, &mut self.total] {
                        counts.documents += 1;
                        counts.bytes += value.len() as u64;
                    }
                }
            }
            _ => {}
        }
        if key.first() == Some(&(keyspace::KeySpace::Meta as u8)) && key == keyspace::applied_key()
        {
            if decode_applied(value)?.index != self.progress.index {
                return Err(ImportError::Position);
            }
            self.positioned = true;
        }
        Ok(())
    }
}
