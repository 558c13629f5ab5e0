//! Indexes documents as new segments, on idle cores too. Searches see all of a step's changes at once.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use query::QueryError;
use search_segments::{Builder, Document};
use state_machine::Slice;

use super::{Driver, Outcome, Step, Versions};
use crate::batch_sizes::LARGE_DOCUMENT_BYTES;
use crate::documents::{Key, parsed};
use crate::index::{Contents, Failure};
use crate::memory::Analysis;
use crate::segments::Segments;
use crate::store::Stored;

/// A thread takes documents of this size at once, each counted as at least the second figure.
const CHUNK_BYTES: usize = 16 << 10;
const DOCUMENT_BYTES_MIN: usize = 256;
/// A step ends after reading this much, even if little of it is indexed.
const STEP_BYTES: usize = 64 << 20;
/// The builders share the memory for analysis, so more would only write smaller segments.
const BUILDERS_MAX: usize = 8;

/// What the threads of a step share.
struct Batch<'a> {
    /// `None` once the step takes no more.
    versions: Option<Versions<'a>>,
    bytes: usize,
    memory: Analysis<'a>,
    /// The builders that no thread is using. The last is used first.
    builders: Vec<Builder>,
    built: Vec<Stored>,
    replaced: Vec<(usize, Document)>,
    problem: Option<Problem>,
}

enum Problem {
    Read(QueryError),
    Index(Failure),
}

impl Step<'_> {
    /// See [`Step::put`].
    pub(super) fn put_into_segments(
        &self,
        segments: &Segments,
        versions: Versions<'_>,
        are_new: bool,
    ) -> Result<Outcome, QueryError> {
        let batch = Mutex::new(Batch {
            versions: Some(versions),
            bytes: 0,
            memory: self.indexes.analysis(),
            builders: (0..BUILDERS_MAX).map(|_| Builder::default()).collect(),
            built: Vec::new(),
            replaced: Vec::new(),
            problem: None,
        });
        let work = || {
            self.work_on(&batch, segments, are_new)
                .unwrap_or_else(|problem| {
                    batch.lock().problem.get_or_insert(problem);
                    false
                })
        };
        // A short step is not worth a thread.
        if (0..16).all(|_| work()) {
            self.indexes.host.repeat_on_idle_cores(&work);
        }
        // A thread that found no free builder has quit early.
        while work() {}
        let Batch {
            built,
            replaced,
            problem,
            ..
        } = batch.into_inner();
        match problem {
            Some(Problem::Read(error)) => return Err(error),
            Some(Problem::Index(failure)) => return Ok(Outcome::Failed(failure)),
            None => {}
        }
        let added: u32 = built.iter().map(|it| it.0.documents()).sum();
        let changed = replaced.len().max(added as usize);
        if changed > 0 {
            let mut after = segments.clone();
            replaced.iter().for_each(|it| after.remove(it));
            built.into_iter().for_each(|it| after.add(it));
            self.index
                .replace_contents(Contents::Segments(Arc::new(after)));
            self.index.merges.lock().has_changed = true;
            (self.index.gauges.documents_indexed).fetch_add(added.into(), Relaxed);
        }
        Ok(Outcome::Indexed(changed))
    }

    /// Analyzes a chunk, or after the last one finishes a builder. Returns false if there is neither.
    fn work_on(
        &self,
        batch: &Mutex<Batch<'_>>,
        segments: &Segments,
        are_new: bool,
    ) -> Result<bool, Problem> {
        let (indexes, definition) = (self.indexes, &self.index.definition);
        let mut shared = batch.lock();
        let Some(mut builder) = shared.builders.pop().filter(|_| shared.problem.is_none()) else {
            return Ok(false);
        };
        let chunk = shared.next_chunk().map_err(Problem::Read)?;
        drop(shared);
        if chunk.is_empty() {
            if !builder.is_empty() {
                let stored = (indexes.store).finish(&self.index.file_name(), builder, || {
                    indexes.spare_memory_bytes()
                });
                let stored = stored.map_err(|error| Problem::Index(Failure::disk(&error)))?;
                batch.lock().built.push(stored);
            }
            return Ok(true);
        }
        let (before, mut replaced) = (builder.memory_bytes(), Vec::new());
        for (key, document) in &chunk {
            let document = document
                .as_ref()
                .map(parsed)
                .transpose()
                .map_err(Problem::Read)?;
            // A scan can meet a document twice if it was deleted and inserted again.
            if (!are_new || self.index.backlog.lock().may_be_pending(key))
                && let Some(found) = segments.find(key)
            {
                if document.is_some_and(|it| definition.fingerprint(it) == found.1.fingerprint) {
                    continue;
                }
                replaced.push(found);
            }
            if let Some(document) = document
                && !definition.add(&mut builder, key, document, indexes.document_bytes_max)
            {
                return Err(Problem::Index(Failure::document(key, document)));
            }
        }
        let mut ends = (self.stop)();
        if self.driver == Driver::Background {
            indexes.yield_to_writes(self.documents.state.as_of());
            // This thread has a low priority, so a waiting search had better do the work itself.
            ends |= self.index.waiting_searches.load(Relaxed) > 0;
        }
        let mut shared = batch.lock();
        if !shared.memory.grow(builder.memory_bytes() - before) || ends {
            shared.versions = None;
        }
        shared.replaced.append(&mut replaced);
        shared.builders.push(builder);
        Ok(true)
    }
}

impl Batch<'_> {
    fn next_chunk(&mut self) -> Result<Vec<(Key, Option<Slice>)>, QueryError> {
        let (mut chunk, end) = (Vec::new(), self.bytes + CHUNK_BYTES);
        while self.bytes < end
            && let Some(versions) = &mut self.versions
        {
            let next = versions.next().transpose()?;
            let bytes = next.iter().flat_map(|it| &it.1).map(|it| it.len()).sum();
            self.bytes += DOCUMENT_BYTES_MIN.max(bytes);
            if next.is_none() || bytes >= LARGE_DOCUMENT_BYTES || self.bytes >= STEP_BYTES {
                self.versions = None;
            }
            chunk.extend(next);
        }
        Ok(chunk)
    }
}
