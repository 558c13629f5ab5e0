//! The segments that hold exactly the documents of a search's snapshot: those of the index without
//! the documents that differ, and temporary ones with the snapshot's versions of these.

use std::sync::Arc;

use bson::RawDocument;
use document::DocumentError;
use query::QueryError;
use search_segments::Builder;

use super::{Pinned, Search};
use crate::batch_sizes::LARGE_DOCUMENT_BYTES;
use crate::definition::Definition;
use crate::documents::{Key, key_of, parsed};
use crate::files::TEMPORARY_NAME;
use crate::index::{Failure, Index};
use crate::memory::Analysis;
use crate::segments::{Activity, Segments};

/// A search that would analyze more than this indexes the backlog instead.
const ANALYZED_BYTES_MAX: usize = 32 << 10;
/// Searches take turns to analyze a larger collection.
const UNQUEUED_SCAN_BYTES_MAX: u64 = 1 << 20;
/// The memory that temporary segments may take beyond the limit, while the disk is full.
const OVERDRAFT_BYTES: u64 = 64 << 20;

pub(super) struct SnapshotSegments {
    pub segments: Arc<Segments>,
    /// The number of documents in temporary segments.
    pub analyzed: u32,
}

struct Temporary<'a> {
    search: &'a Search,
    definition: &'a Definition,
    builder: Builder,
    memory: Analysis<'a>,
    segments: Segments,
}

impl Search {
    /// Without a usable index, analyzes the whole collection.
    pub(super) fn snapshot_segments(
        &self,
        index: Option<&Index>,
    ) -> Result<SnapshotSegments, QueryError> {
        if let Some(index) = index
            && let Some(found) = self.indexed_segments(index)?
        {
            return Ok(found);
        }
        let is_large = self.documents.bytes() > UNQUEUED_SCAN_BYTES_MAX;
        let _turn = is_large
            .then(|| self.lock(&self.indexes.collection_analysis))
            .transpose()?;
        let is_dropped = index.is_none_or(|it| !self.indexes.registry.lock().contains(it));
        let mut temporary = Temporary::new(self, &self.definition);
        self.scan(|document| {
            temporary.add(&key_of(document)?, parsed(document)?)?;
            let bytes = temporary
                .segments
                .parts()
                .iter()
                .map(|it| it.segment().bytes());
            // Dropping an index must end its build, even if a search was waiting for it.
            if is_dropped && bytes.sum::<u64>() > self.indexes.memory_bytes_max.max(OVERDRAFT_BYTES)
            {
                let message = format!(
                    "search index '{}' was dropped or updated after this read began",
                    self.name
                );
                return Err(DocumentError::location(175, message).into());
            }
            Ok(())
        })?;
        temporary.finish(Arc::default())
    }

    /// `None` if the differences between the index and the snapshot are unknown.
    pub(super) fn indexed_segments(
        &self,
        index: &Index,
    ) -> Result<Option<SnapshotSegments>, QueryError> {
        let short = (self.indexes.sizes.pending_documents(), ANALYZED_BYTES_MAX);
        // The third attempt is for a backlog that was lost just after the second had caught up.
        for (pending_max, bytes_max) in [short, (0, usize::MAX), (0, usize::MAX)] {
            self.catch_up(index, pending_max)?;
            let found = self.with_index(index, |pinned, changed| match pinned {
                Pinned::Segments(segments) => self.corrected(index, segments, &changed, bytes_max),
                Pinned::Graph(_) => unreachable!("a text index has no graph"),
            })?;
            if let Some(Some(found)) = found {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// `None` if the documents to analyze exceed `bytes_max`.
    fn corrected(
        &self,
        index: &Index,
        mut segments: Arc<Segments>,
        changed: &[Key],
        bytes_max: usize,
    ) -> Result<Option<SnapshotSegments>, QueryError> {
        let (mut temporary, mut bytes) = (Temporary::new(self, &index.definition), 0);
        for key in changed {
            let (document, indexed) = (self.fetch(key)?, segments.find(key));
            let document = document.as_ref().map(parsed).transpose()?;
            if indexed.as_ref().map(|it| it.1.fingerprint)
                == document.map(|it| index.definition.fingerprint(it))
            {
                continue;
            }
            bytes += document.map_or(0, |it| index.definition.read_bytes(it));
            if bytes > bytes_max {
                return Ok(None);
            }
            indexed.inspect(|it| Arc::make_mut(&mut segments).remove(it));
            document.map_or(Ok(()), |it| temporary.add(key, it))?;
        }
        temporary.finish(segments).map(Some)
    }
}

impl<'a> Temporary<'a> {
    fn new(search: &'a Search, definition: &'a Definition) -> Self {
        Temporary {
            search,
            definition,
            builder: Builder::default(),
            memory: search.indexes.analysis(),
            segments: Segments::default(),
        }
    }

    fn add(&mut self, key: &Key, document: &RawDocument) -> Result<(), QueryError> {
        let (search, before) = (self.search, self.builder.memory_bytes());
        let is_large = self.definition.read_bytes(document) >= LARGE_DOCUMENT_BYTES;
        let _turn = is_large
            .then(|| search.lock(&search.indexes.large_analysis))
            .transpose()?;
        if !(self.definition).add(
            &mut self.builder,
            key,
            document,
            search.indexes.document_bytes_max,
        ) {
            return Err(Failure::document(key, document).error(&search.name).into());
        }
        if !self.memory.grow(self.builder.memory_bytes() - before) {
            self.flush()?;
            self.merge();
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), QueryError> {
        let (indexes, builder) = (&self.search.indexes, std::mem::take(&mut self.builder));
        let spare_bytes = || {
            (indexes.memory_bytes_max + OVERDRAFT_BYTES)
                .saturating_sub(indexes.store.resident_bytes())
        };
        let stored = indexes.store.finish(TEMPORARY_NAME, builder, spare_bytes);
        self.segments
            .add(stored.map_err(|error| Failure::disk(&error).error(&self.search.name))?);
        self.memory = indexes.analysis();
        Ok(())
    }

    /// Bounds the number of files. After a failure, the inputs are searched instead.
    fn merge(&mut self) {
        let (store, stop) = (&self.search.indexes.store, &mut || self.search.is_stopped());
        if let Some(claim) = self.segments.claim(Activity::Building, u64::MAX, u64::MAX)
            && let Ok(merged) = store.merge(TEMPORARY_NAME, claim.0.parts(), 0, stop)
            && let Some(after) = self.segments.after_merge(&claim, merged)
        {
            self.segments = after;
        }
    }

    fn finish(mut self, mut segments: Arc<Segments>) -> Result<SnapshotSegments, QueryError> {
        if !self.builder.is_empty() {
            self.flush()?;
        }
        let mut analyzed = 0;
        for (part, home) in self.segments.iter() {
            analyzed += part.documents();
            Arc::make_mut(&mut segments).add((part.clone(), home.clone()));
        }
        Ok(SnapshotSegments { segments, analyzed })
    }
}
