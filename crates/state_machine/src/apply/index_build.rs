//! Building an index on a collection that has documents, in bounded commands between which writes
//! go on. Writes maintain the index from its creation, so indexing a document that is indexed
//! already changes nothing.
//!
//! A build that meets a duplicate or a document that cannot be indexed fails: the index is dropped,
//! and the command that met it is answered with the reason.
//!
//! From the third edition on, a step is `sorted_build`'s. The scan in this file, for one index and
//! one document at a time, applies entries of earlier editions and finds the reason for a failure.

use std::ops::Bound;
use std::sync::Arc;

use bson::RawDocument;
use document::{DocumentError, Edition};

use super::budget::Budget;
use super::index_keys::NewKeys;
use super::overlay::Overlay;
use super::{OrFault, Stop, ddl, documents, sorted_build, uniqueness};
use crate::catalog::{CollectionEntry, IndexEntry, IndexState};
use crate::error::CommandError;
use crate::keyspace;
use crate::limits::{INDEX_BUILD_CHUNK_MAX, SORTED_BUILD_CHUNK_MAX};
use crate::reader::EntryScan;
use crate::reply::{CatalogReply, IndexBuildProgress, Reply};

/// A chunk ends early once it has read this much.
pub(super) const CHUNK_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How far a chunk came.
pub(super) struct BuiltChunk {
    pub(super) last: Option<Vec<u8>>,
    pub(super) complete: bool,
}

pub(super) fn chunk(overlay: &mut Overlay<'_>, index_id: u32, limit: u32) -> Result<Reply, Stop> {
    let (collection, index) = find(overlay, index_id)?;
    if index.id != index_id {
        let limit = limit.clamp(1, INDEX_BUILD_CHUNK_MAX);
        return uniqueness::chunk(overlay, &collection, &index, limit).map(progress);
    }
    let IndexState::Building { scanned, complete } = index.state.clone() else {
        return Ok(progress(IndexBuildProgress::Ready));
    };
    if complete {
        return Ok(progress(IndexBuildProgress::Complete));
    }
    match step(overlay, &collection, &index, scanned, limit) {
        Ok((BuiltChunk { last, complete }, advanced)) => {
            advance(overlay, &advanced, last, complete)?;
            Ok(progress(if complete {
                IndexBuildProgress::Complete
            } else {
                IndexBuildProgress::More
            }))
        }
        Err(Stop::Refused(error)) => {
            let (collection, _) = find(overlay, index_id)?;
            ddl::drop_index(overlay, &collection, index_id);
            Ok(Reply::Failed(error))
        }
        Err(fault) => Err(fault),
    }
}

pub(super) fn finish(overlay: &mut Overlay<'_>, index_id: u32) -> Result<CatalogReply, Stop> {
    let (collection, index) = find(overlay, index_id)?;
    match index.state {
        IndexState::Ready => Ok(CatalogReply::IndexBuild(IndexBuildProgress::Ready)),
        IndexState::Building {
            complete: false, ..
        } => Ok(CatalogReply::IndexBuild(IndexBuildProgress::More)),
        IndexState::Building { complete: true, .. } => {
            let ready = IndexEntry {
                state: IndexState::Ready,
                ..IndexEntry::clone(&index)
            };
            overlay.put_collection(collection.with_index(ready));
            let built = std::slice::from_ref(&index.spec);
            overlay.changes.create_indexes(&collection, built);
            Ok(CatalogReply::IndexBuild(IndexBuildProgress::Ready))
        }
    }
}

fn progress(progress: IndexBuildProgress) -> Reply {
    Reply::Catalog(CatalogReply::IndexBuild(progress))
}

/// The index that has this id, or whose shadow has it.
fn find(
    overlay: &Overlay<'_>,
    index_id: u32,
) -> Result<(Arc<CollectionEntry>, Arc<IndexEntry>), CommandError> {
    overlay
        .catalog()
        .collections()
        .find_map(|collection| {
            let mut indexes = collection.indexes.iter().filter(|index| !index.is_id());
            let index = indexes.find(|it| it.id == index_id || it.shadow_id() == Some(index_id))?;
            Some((collection.clone(), index.clone()))
        })
        .ok_or_else(|| CommandError::IndexNotFound {
            message: format!(
                "index {index_id} no longer exists: it was dropped, or its build failed"
            ),
        })
}

/// Indexes the next documents, and returns the ids of the indexes that have them.
fn step(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    scanned: Option<Vec<u8>>,
    limit: u32,
) -> Result<(BuiltChunk, Vec<u32>), Stop> {
    let mut limit = limit.clamp(1, SORTED_BUILD_CHUNK_MAX);
    if overlay.edition < Edition::Third {
        limit = limit.min(INDEX_BUILD_CHUNK_MAX);
    } else if let Some(done) =
        sorted_build::step(overlay, collection, index, scanned.as_deref(), limit)?
    {
        return Ok(done);
    } else {
        // With a spent budget, the scan would never reach the error.
        overlay.budget = Budget::new(overlay.edition);
    }
    let chunk = scan(overlay, collection, index, scanned, limit)?;
    Ok((chunk, vec![index.id]))
}

/// Records the position of some builds of one collection.
fn advance(
    overlay: &mut Overlay<'_>,
    index_ids: &[u32],
    scanned: Option<Vec<u8>>,
    complete: bool,
) -> Result<(), Stop> {
    // Looked up anew: the scan may have set flags.
    let (collection, _) = find(overlay, index_ids[0])?;
    let state = IndexState::Building { scanned, complete };
    let mut advanced = CollectionEntry::clone(&collection);
    for index in &collection.indexes {
        if index_ids.contains(&index.id) {
            advanced = advanced.with_index(IndexEntry {
                state: state.clone(),
                ..IndexEntry::clone(index)
            });
        }
    }
    overlay.put_collection(advanced);
    Ok(())
}

/// The documents that a build has not reached yet.
pub(super) fn documents_after(
    overlay: &Overlay<'_>,
    collection: &CollectionEntry,
    scanned: Option<&[u8]>,
) -> EntryScan {
    let prefix = keyspace::documents_prefix(collection.id);
    let from = scanned.map_or(Bound::Included(&prefix[..]), Bound::Excluded);
    let end = keyspace::prefix_end(&prefix);
    overlay.range_before(from, end.as_ref().map(Vec::as_slice))
}

fn scan(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    scanned: Option<Vec<u8>>,
    limit: u32,
) -> Result<BuiltChunk, Stop> {
    let entries = documents_after(overlay, collection, scanned.as_deref());
    let (mut last, mut count, mut bytes) = (scanned, 0, 0);
    for entry in entries {
        if count == limit || bytes > CHUNK_BYTES_MAX || overlay.budget.stops_documents() {
            return Ok(BuiltChunk {
                last,
                complete: false,
            });
        }
        let (key, stored) = entry.or_fault()?;
        let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
        let (keys, multikey) = NewKeys::of(collection, document, &key).for_build(overlay, index)?;
        for fields in &keys {
            let (entry, value) =
                documents::entry_for(overlay, collection, index, fields, &key, Some(document))?;
            if let Some(value) = value {
                overlay.budget.charge_index_entry(entry.len() + value.len());
                overlay.put(entry, value);
            }
        }
        if keys.iter().any(|key| keyspace::is_long(key)) {
            documents::set_long_keys(overlay, collection.id);
        }
        if multikey {
            documents::set_multikey(overlay, collection.id, index.id);
        }
        last = Some(key.to_vec());
        count += 1;
        bytes += stored.len();
    }
    Ok(BuiltChunk {
        last,
        complete: true,
    })
}
