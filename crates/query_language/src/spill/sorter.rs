//! A stable external merge sort of documents by encoded keys. It sorts in memory while they fit,
//! and otherwise spills sorted runs.
//!
//! While runs are written, memory use is bounded by what the pool has granted. While they are
//! merged, it is bounded by the sorter's memory limit: each run needs one document and one buffer,
//! and runs are merged early if they would exceed the limit. If the pool is short of memory when
//! the input ends, the result is merged into a single run on disk, because a cursor may hold it for
//! a long time.

use bson::RawDocumentBuf;
use document::DocumentError;

use super::merge::{KeyedDocument, KeyedStream, merged, stored};
use crate::interruption;
use crate::resources::{MemoryShare, Need, QueryResources, SpillRun, holding};
use crate::sort::Sorter;

/// The maximum merge fan-in; each run has a file and a buffer.
const RUNS_MAX: usize = 64;
/// The bytes written that count as one [`interruption`] step.
const BYTES_PER_STEP: usize = 64;
/// The memory needed to read a run, excluding its next document.
const RUN_BUFFER_BYTES: usize = 16 << 10;
/// The minimum memory use at which a finished result is worth merging into a single run on disk.
const CONSOLIDATED_BYTES_MIN: usize = 64 << 10;

/// Documents in the order of their keys.
pub type SortedDocuments = Box<dyn Iterator<Item = Result<RawDocumentBuf, DocumentError>> + Send>;

/// Sorts documents, spilling to disk if spill space is available.
pub struct DocumentSorter {
    resources: QueryResources,
    keep: Option<usize>,
    bytes_max: usize,
    /// Accounts for `memory` if there is spill space; otherwise `memory` uses its own share.
    share: MemoryShare,
    memory: Sorter<RawDocumentBuf>,
    /// The spilled runs, oldest first.
    runs: Vec<KeyedStream>,
    /// The size of the largest spilled document.
    record_bytes_max: usize,
    /// The cutoff for a top-k sort. Documents with this key or a greater one are discarded, because
    /// a spilled run already has `keep` documents that precede them.
    end: Option<Vec<u8>>,
}

impl DocumentSorter {
    /// Keeps the first `keep` documents, or all. Without spill space, they must fit in memory.
    pub fn new(keep: Option<usize>, resources: &QueryResources) -> Self {
        DocumentSorter::with_memory(keep, resources, resources.bytes_max())
    }

    /// Like `new`, with an explicit memory limit.
    pub(crate) fn with_memory(
        keep: Option<usize>,
        resources: &QueryResources,
        bytes_max: usize,
    ) -> Self {
        let share = resources.share_of(bytes_max);
        let (share, counted) = match resources.disk() {
            // Exceeding the limit causes a spill instead of an error.
            Some(_) => (share.with_need(Need::MaySpill), MemoryShare::unlimited()),
            None => (MemoryShare::unlimited(), share),
        };
        DocumentSorter {
            resources: resources.clone(),
            keep,
            bytes_max,
            share,
            memory: Sorter::within(keep, counted),
            runs: Vec::new(),
            record_bytes_max: 0,
            end: None,
        }
    }

    /// A key from which documents are discarded, if a limit has been reached.
    pub fn cutoff(&self) -> Option<&[u8]> {
        self.memory.cutoff()
    }

    /// Like [`DocumentSorter::push`], but builds the document only if it may be in the result.
    pub fn push_with(
        &mut self,
        key: &[u8],
        document: impl FnOnce() -> RawDocumentBuf,
    ) -> Result<(), DocumentError> {
        if !self.memory.admits(key) {
            return Ok(());
        }
        self.push(key.to_vec(), document())
    }

    /// Adds a document.
    pub fn push(&mut self, key: Vec<u8>, document: RawDocumentBuf) -> Result<(), DocumentError> {
        if self.end.as_ref().is_some_and(|end| key >= *end) {
            return Ok(());
        }
        let bytes = document.as_bytes().len();
        self.memory.push(key, document, bytes)?;
        match self.resources.disk() {
            Some(_) if !self.share.hold(self.memory.bytes()) => self.spill(),
            _ => self.share.cover(),
        }
    }

    /// Whether the sorter has spilled.
    pub fn has_used_disk(&self) -> bool {
        !self.runs.is_empty()
    }

    fn spill(&mut self) -> Result<(), DocumentError> {
        let resources = self.resources.clone();
        let space = resources
            .disk()
            .expect("asked for where there is space on disk");
        let empty = Sorter::within(self.keep, MemoryShare::unlimited());
        let documents = std::mem::replace(&mut self.memory, empty).finish_keyed();
        let is_full = self.keep == Some(documents.len());
        let mut last = None;
        let documents = documents.map(|(key, document)| {
            self.record_bytes_max = self.record_bytes_max.max(document.as_bytes().len());
            if is_full {
                last = Some(key.clone());
            }
            Ok(KeyedDocument { key, document })
        });
        let run = write(space.begin()?, documents)?;
        self.runs.push(run);
        self.share.hold(0);
        self.end = last.or(self.end.take());
        if self.runs.len() > 1 && self.are_runs_too_many() {
            let keep = self.keep.unwrap_or(usize::MAX);
            let together = merged(std::mem::take(&mut self.runs))?;
            self.runs.push(write(space.begin()?, together.take(keep))?);
        }
        Ok(())
    }

    fn are_runs_too_many(&self) -> bool {
        let heads = self.runs.len().saturating_mul(self.record_bytes_max);
        self.runs.len() >= RUNS_MAX || heads > self.bytes_max
    }

    /// The documents in order.
    pub fn finish(self) -> Result<SortedDocuments, DocumentError> {
        let sorted = self.finish_keyed()?;
        Ok(Box::new(sorted.map(|keyed| Ok(keyed?.document))))
    }

    /// The documents in order, with their keys.
    pub(crate) fn finish_keyed(self) -> Result<KeyedStream, DocumentError> {
        let heads_bytes = self.runs.len() * (self.record_bytes_max + RUN_BUFFER_BYTES);
        let should_consolidate = self.memory.bytes() + heads_bytes > CONSOLIDATED_BYTES_MIN
            && self.share.is_pool_short_of(heads_bytes);
        let space = self.resources.disk().filter(|_| should_consolidate);
        // If the disk is full, skip consolidation.
        let Some(run) = space.and_then(|space| space.begin().ok()) else {
            return self.merge(heads_bytes);
        };
        let mut buffer = self.resources.share();
        let sorted = write(run, self.merge(heads_bytes)?)?;
        buffer.count(RUN_BUFFER_BYTES);
        Ok(Box::new(holding(buffer, sorted)))
    }

    fn merge(self, heads_bytes: usize) -> Result<KeyedStream, DocumentError> {
        let counted = self.resources.disk().map(|_| self.share);
        let memory = self.memory.finish_releasing(counted);
        let memory = memory.map(|(key, document)| Ok(KeyedDocument { key, document }));
        let mut sources = self.runs;
        if sources.is_empty() {
            return Ok(Box::new(memory));
        }
        let mut heads = self.resources.share();
        heads.count(heads_bytes);
        sources.push(Box::new(memory));
        let keep = self.keep.unwrap_or(usize::MAX);
        Ok(Box::new(holding(heads, merged(sources)?.take(keep))))
    }
}

/// Writes sorted documents as a run, and returns its reader.
fn write(
    mut run: Box<dyn SpillRun>,
    documents: impl Iterator<Item = Result<KeyedDocument, DocumentError>>,
) -> Result<KeyedStream, DocumentError> {
    let mut record = Vec::new();
    for keyed in documents {
        keyed?.write(&mut record);
        interruption::count(1 + record.len() / BYTES_PER_STEP)?;
        run.append(&record)?;
    }
    Ok(stored(run.read()?))
}
