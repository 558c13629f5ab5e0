//! Generates the keys for a step of an index build ahead of the step, on any number of threads.
//!
//! Only *ordinary* documents are prepared: those whose keys and cost depend on nothing but the
//! document and the index. Preparation ends at the first other document or storage fault. The step
//! alone decides how many of the prepared documents it takes, and reads on after them, so its
//! result does not depend on how many were prepared, or by which thread.

use std::iter::Fuse;
use std::slice;

use bson::RawDocument;
use document::Edition;
use parking_lot::Mutex;
use storage_engine::Slice;

use super::Workers;
use super::budget::Budget;
use super::entry_run::EntryRun;
use super::index_keys;
use super::single_key::SingleKey;
use crate::catalog::{CollectionEntry, IndexEntry, NewArrays};
use crate::keyspace;
use crate::limits::ENTRY_BYTES_MAX;
use crate::reader::EntryScan;

/// The documents that a thread takes at a time: a few hundred microseconds of work.
const PART_DOCUMENTS_MAX: usize = 256;
const PART_BYTES_MAX: usize = 96 << 10;
/// Preparation ends once the entries of one part reach this size, which bounds a thread's memory.
const PART_INDEX_BYTES_MAX: usize = 1 << 20;
/// The limit on each kind of cost of an ordinary document. A step that may start such a document
/// cannot overdraw its budget with it, so it gives the document to all of its indexes.
const DOCUMENT_COST_MAX: usize = ENTRY_BYTES_MAX / 16;

/// The amounts by which the length of a step is limited.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    pub(super) documents: usize,
    pub(super) document_bytes: usize,
    /// A document counts as at least one entry of each index.
    pub(super) entries: usize,
    pub(super) index_bytes: usize,
    pub(super) input_bytes: usize,
}

impl Cost {
    pub(super) fn add(&mut self, other: Cost) {
        self.documents += other.documents;
        self.document_bytes += other.document_bytes;
        self.entries += other.entries;
        self.index_bytes += other.index_bytes;
        self.input_bytes += other.input_bytes;
    }

    /// Whether any amount has reached its limit.
    pub(super) fn reaches(&self, limits: &Cost) -> bool {
        self.documents >= limits.documents
            || self.document_bytes >= limits.document_bytes
            || self.entries >= limits.entries
            || self.index_bytes >= limits.index_bytes
            || self.input_bytes >= limits.input_bytes
    }
}

/// The keys of consecutive documents.
pub(super) struct Part {
    /// The storage key and the cost of each document.
    pub(super) documents: Vec<(Slice, Cost)>,
    /// The entries of each index.
    runs: Vec<EntryRun>,
    /// For each document and index, the length of the index's run after that document.
    lengths: Vec<usize>,
    /// Whether the next part starts at the next document.
    is_whole: bool,
}

impl Part {
    /// Adds the entries that the first `documents` have in the index at `place` to `run`.
    pub(super) fn add_to(&self, run: &mut EntryRun, place: usize, documents: usize) {
        if let Some(last) = documents.checked_sub(1) {
            let length = self.lengths[last * self.runs.len() + place];
            run.add_first(&self.runs[place], length);
        }
    }
}

/// The indexes that one step builds, and its limits.
pub(super) struct Preparation<'a> {
    pub(super) collection: &'a CollectionEntry,
    pub(super) indexes: Vec<&'a IndexEntry>,
    pub(super) edition: Edition,
    pub(super) limits: Cost,
}

/// The state that the threads share.
struct Queue {
    scan: Fuse<EntryScan>,
    /// The documents that were read, and the other costs of the finished parts.
    cost: Cost,
    /// `None` while a thread works on the part.
    parts: Vec<Option<Part>>,
    has_ended: bool,
}

impl Preparation<'_> {
    /// Prepares the first documents of `scan`, without a gap.
    pub(super) fn run(&self, scan: EntryScan, workers: Workers) -> Vec<Part> {
        let queue = Mutex::new(Queue {
            scan: scan.fuse(),
            cost: Cost::default(),
            parts: Vec::new(),
            has_ended: false,
        });
        workers(&|| self.prepare_next(&queue));
        let finished = queue.into_inner().parts.into_iter();
        let mut parts = Vec::from_iter(finished.map(|it| it.expect("all threads have finished")));
        let cut = parts.iter().position(|it| !it.is_whole);
        parts.truncate(cut.map_or(usize::MAX, |it| it + 1));
        parts
    }

    /// Reads and prepares one part; false if none is left.
    fn prepare_next(&self, queue: &Mutex<Queue>) -> bool {
        let mut shared = queue.lock();
        let (before, number) = (shared.cost, shared.parts.len());
        let documents = shared.read(&self.limits);
        if documents.is_empty() {
            return false;
        }
        shared.parts.push(None);
        drop(shared);

        let (part, cost) = self.prepare(documents, before);
        let mut shared = queue.lock();
        shared.cost.add(Cost {
            documents: 0,
            document_bytes: 0,
            ..cost
        });
        shared.has_ended |= !part.is_whole;
        shared.parts[number] = Some(part);
        !shared.has_ended
    }

    /// `before` is a lower bound on the cost of all earlier documents.
    fn prepare(&self, documents: Vec<(Slice, Slice)>, before: Cost) -> (Part, Cost) {
        let mut part = Part {
            documents: Vec::with_capacity(documents.len()),
            runs: self.indexes.iter().map(|_| EntryRun::default()).collect(),
            lengths: Vec::with_capacity(documents.len() * self.indexes.len()),
            is_whole: false,
        };
        let (mut own, mut total) = (Cost::default(), before);
        let mut single = SingleKey::default();
        for (key, stored) in documents {
            if total.reaches(&self.limits) || own.index_bytes >= PART_INDEX_BYTES_MAX {
                return (part, own);
            }
            let Some(cost) =
                self.add_document(&mut part, &mut single, keyspace::id_part(&key), &stored)
            else {
                return (part, own);
            };
            own.add(cost);
            total.add(cost);
            part.documents.push((key, cost));
        }
        part.is_whole = true;
        (part, own)
    }

    /// `None` unless the document is ordinary. Entries that were added until then are never taken.
    fn add_document(
        &self,
        part: &mut Part,
        single: &mut SingleKey,
        id: &[u8],
        stored: &[u8],
    ) -> Option<Cost> {
        let document = RawDocument::from_bytes(stored).ok()?;
        let budget = Budget::new(self.edition);
        let mut cost = Cost {
            documents: 1,
            document_bytes: stored.len(),
            ..Cost::default()
        };
        for (index, run) in self.indexes.iter().zip(&mut part.runs) {
            if single.generate(index, document).is_some() {
                cost.entries += 1;
                cost.index_bytes +=
                    run.add_typed(index, slice::from_ref(&single.key), &single.types, id);
            } else {
                let (keys, multikey) =
                    index_keys::of_ordinary(&budget, self.collection, index, document, id)?;
                if multikey {
                    let mut arrays = NewArrays::default();
                    arrays.add(index, document);
                    if !arrays.is_empty() {
                        return None;
                    }
                }
                cost.entries += keys.len().max(1);
                cost.index_bytes += run.add(index, &keys, document, id);
                cost.input_bytes = budget.input_bytes();
            }
            if cost.index_bytes.max(cost.input_bytes) > DOCUMENT_COST_MAX {
                return None;
            }
            part.lengths.push(run.len());
        }
        Some(cost)
    }
}

impl Queue {
    /// Reads the documents of the next part.
    fn read(&mut self, limits: &Cost) -> Vec<(Slice, Slice)> {
        let (mut documents, mut bytes) = (Vec::new(), 0);
        while documents.len() < PART_DOCUMENTS_MAX
            && bytes < PART_BYTES_MAX
            && !self.has_ended
            && !self.cost.reaches(limits)
        {
            let Some(Ok((key, stored))) = self.scan.next() else {
                self.has_ended = true;
                break;
            };
            bytes += stored.len();
            self.cost.documents += 1;
            self.cost.document_bytes += stored.len();
            documents.push((key, stored));
        }
        documents
    }
}
