//! Builds an index on a non-empty collection, in bounded commands that interleave with writes.
//! Writes maintain the index from its creation, so indexing a document is idempotent.
//!
//! A build fails on a duplicate key or a document that cannot be indexed: all of its indexes are
//! dropped, and that command's reply carries the error.
//!
//! From the third edition (command format 6) on, `sorted_build` indexes the chunks. The scan in
//! this file handles one index and one document at a time. It is used for log entries of earlier
//! editions, for entries per series, and to find the exact error after `sorted_build` has failed.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::{DocumentError, Edition};

use super::budget::Budget;
use super::index_keys::{self, NewKeys};
use super::overlay::Overlay;
use super::sorted_build::BuiltChunk;
use super::{OrFault, Stop, array_paths, ddl, documents, series_entries, sorted_build, uniqueness};
use crate::catalog::time_series::MeasurementKey;
use crate::catalog::{CollectionEntry, IndexEntry, IndexState, Namespace, NewArrays};
use crate::error::CommandError;
use crate::keyspace;
use crate::limits::{BUILD_CHUNK_BYTES_MAX, INDEX_BUILD_CHUNK_MAX, SORTED_BUILD_CHUNK_MAX};
use crate::reply::{CatalogReply, IndexBuildProgress, Reply};

pub(super) fn start(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    specs: &[RawDocumentBuf],
) -> Result<CatalogReply, Stop> {
    if let Some(collection) = overlay.collection(namespace) {
        // Start nothing if another build is already building one of these indexes: two builds that
        // shared an index could not each fail as a whole.
        let existing = specs
            .iter()
            .filter_map(|it| collection.existing_index_id(it));
        let is_building = |id: &u32| collection.index_by_id(*id).is_some_and(|it| !it.is_ready());
        let building: Vec<u32> = existing.filter(is_building).collect();
        if !building.is_empty() {
            let indexes = collection.reported_index_count();
            return Ok(CatalogReply::IndexesCreated {
                created_collection: false,
                indexes_before: indexes,
                indexes_after: indexes,
                building,
                started: Vec::new(),
            });
        }
    }
    let reply = ddl::create_indexes(overlay, namespace, specs)?;
    if let CatalogReply::IndexesCreated { started, .. } = &reply
        && let Some(first) = started.first()
    {
        change_indexes(overlay, started, |index| index.build = Some(*first))?;
    }
    Ok(reply)
}

pub(super) fn abort(overlay: &mut Overlay<'_>, index_id: u32) -> Result<CatalogReply, Stop> {
    let (collection, index) = find(overlay, index_id)?;
    if index.is_ready() {
        return Ok(CatalogReply::IndexBuild(IndexBuildProgress::Ready));
    }
    ddl::drop_index(overlay, &collection, index.id);
    Ok(CatalogReply::IndexBuildAborted)
}

pub(super) fn chunk(overlay: &mut Overlay<'_>, index_id: u32, limit: u32) -> Result<Reply, Stop> {
    let (collection, index) = find(overlay, index_id)?;
    if index.id != index_id {
        let limit = limit.clamp(1, INDEX_BUILD_CHUNK_MAX);
        if index.converted().is_some() {
            return convert(overlay, &collection, &index, limit).map(progress);
        }
        return uniqueness::chunk(overlay, &collection, &index, limit).map(progress);
    }
    if index.is_ready() {
        return Ok(progress(IndexBuildProgress::Ready));
    }
    // Advance the index that is furthest behind. An index that hit an error in a pass shared with
    // other indexes did not advance, so this step finds and reports its error.
    let Some((slowest, scanned)) = collection.slowest_build_member(&index) else {
        return Ok(progress(IndexBuildProgress::Complete));
    };
    let scanned = scanned.map(<[u8]>::to_vec);
    match step(overlay, &collection, slowest, scanned, limit) {
        Ok((chunk, advanced)) => {
            let state = IndexState::Building {
                scanned: chunk.last,
                complete: chunk.complete,
            };
            change_indexes(overlay, &advanced, |index| {
                index.state = state.clone();
                index.documents_indexed += u64::from(chunk.documents);
            })?;
            // This may restart the build, which the reply must show.
            series_entries::finish(overlay).or_fault()?;
            let (collection, _) = find(overlay, index_id)?;
            Ok(progress(match collection.slowest_build_member(&index) {
                Some(_) => IndexBuildProgress::More,
                None => IndexBuildProgress::Complete,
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
    if collection.slowest_build_member(&index).is_some() {
        return Ok(CatalogReply::IndexBuild(IndexBuildProgress::More));
    }
    if !index.is_ready() {
        let members = collection.build_members(&index);
        let (ids, specs): (Vec<_>, Vec<_>) = members.map(|it| (it.id, it.spec.clone())).unzip();
        change_indexes(overlay, &ids, |index| {
            (index.state, index.build) = (IndexState::Ready, None);
        })?;
        overlay.changes.create_indexes(&collection, &specs);
    }
    Ok(CatalogReply::IndexBuild(IndexBuildProgress::Ready))
}

fn progress(progress: IndexBuildProgress) -> Reply {
    Reply::Catalog(CatalogReply::IndexBuild(progress))
}

/// The index with this id, or whose shadow (`catalog/shadow.rs`) or entries per series have it.
fn find(
    overlay: &Overlay<'_>,
    index_id: u32,
) -> Result<(Arc<CollectionEntry>, Arc<IndexEntry>), CommandError> {
    overlay
        .catalog()
        .collection_of_index(index_id)
        .and_then(|collection| {
            let mut indexes = collection.indexes.iter().filter(|index| !index.is_id());
            let ids = |it: &IndexEntry| [Some(it.id), it.shadow_id(), it.series_id()];
            let index = indexes.find(|it| ids(it).contains(&Some(index_id)))?;
            Some((collection.clone(), index.clone()))
        })
        .ok_or_else(|| CommandError::IndexNotFound {
            message: format!(
                "index {index_id} no longer exists: it was dropped, or its build failed"
            ),
        })
}

/// Indexes the next documents, and returns the ids of the indexes that advanced.
fn step(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    scanned: Option<Vec<u8>>,
    limit: u32,
) -> Result<(BuiltChunk, Vec<u32>), Stop> {
    let mut limit = limit.clamp(1, SORTED_BUILD_CHUNK_MAX);
    if index.per_series.is_some() {
        let limit = limit.min(INDEX_BUILD_CHUNK_MAX);
        let chunk = add_series(overlay, collection, index, scanned, limit)?;
        return Ok((chunk, vec![index.id]));
    }
    if overlay.edition < Edition::Third {
        limit = limit.min(INDEX_BUILD_CHUNK_MAX);
    } else if let Some(done) =
        sorted_build::step(overlay, collection, index, scanned.as_deref(), limit)?
    {
        return Ok(done);
    } else {
        // The sorted pass failed, so `scan` repeats the chunk to find the error. Reset the work
        // budget, or the scan would stop before it reaches the error.
        overlay.budget = Budget::new(overlay.edition);
    }
    let chunk = scan(
        overlay,
        collection,
        scanned,
        limit,
        |overlay, key, document| add_document(overlay, collection, index, key, document),
    )?;
    Ok((chunk, vec![index.id]))
}

/// Changes some indexes of one collection.
fn change_indexes(
    overlay: &mut Overlay<'_>,
    index_ids: &[u32],
    change: impl Fn(&mut IndexEntry),
) -> Result<(), Stop> {
    // Look the collection up again: the scan may have set flags such as `multikey`.
    let (collection, _) = find(overlay, index_ids[0])?;
    let mut changed = CollectionEntry::clone(&collection);
    for index in &collection.indexes {
        if index_ids.contains(&index.id) {
            let mut index = IndexEntry::clone(index);
            change(&mut index);
            changed = changed.with_index(index);
        }
    }
    overlay.put_collection(changed);
    Ok(())
}

/// Adds the series of the next measurements to an index that has entries per series.
fn add_series(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    scanned: Option<Vec<u8>>,
    limit: u32,
) -> Result<BuiltChunk, Stop> {
    let (mut last_series, mut last_types, mut alike) = (Vec::new(), Vec::new(), 0);
    scan(
        overlay,
        collection,
        scanned,
        limit,
        |overlay, key, document| {
            let series = MeasurementKey::parse(keyspace::id_part(key)).map_or(key, |it| it.series);
            let types = index.entry_types(document);
            if series != last_series || types != last_types {
                (last_series, last_types, alike) = (series.to_vec(), types, 0);
            }
            alike += 1;
            // An entry records only whether there is a second measurement.
            if alike <= 2 {
                add_document(overlay, collection, index, key, document)?;
            }
            Ok(())
        },
    )
}

/// Gives the next measurements their own entries in an index that is being converted. The index
/// has accepted them before, so none is rejected.
fn convert(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    limit: u32,
) -> Result<IndexBuildProgress, Stop> {
    let scanned = index.converted().map(<[u8]>::to_vec);
    let chunk = scan(
        overlay,
        collection,
        scanned,
        limit,
        |overlay, key, document| {
            let id = keyspace::id_part(key);
            let keys = index_keys::stored(overlay, collection, index, document, id)?;
            let edits = documents::converted_edits(index, (&[], &keys), id, Some(document));
            documents::write_edits(overlay, edits);
            Ok(())
        },
    )?;
    change_indexes(overlay, &[index.id], |index| match &mut index.per_series {
        Some(layout) if !chunk.complete => layout.converted.clone_from(&chunk.last),
        layout => *layout = None,
    })?;
    if !chunk.complete {
        return Ok(IndexBuildProgress::More);
    }
    series_entries::drop_all(overlay, index);
    Ok(IndexBuildProgress::Ready)
}

fn add_document(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    key: &[u8],
    document: &RawDocument,
) -> Result<(), Stop> {
    let (keys, multikey) = NewKeys::of(collection, document, key).for_build(overlay, index)?;
    if index.per_series.is_some() {
        series_entries::add(overlay, (collection.id, index), &keys, (key, document)).or_fault()?;
    } else {
        let (id, types) = (keyspace::id_part(key), index.entry_types(document));
        for fields in &keys {
            let entry = documents::entry_for(overlay, collection, index, fields, key, document)?;
            let value = keyspace::index_entry_value(index.unique, id, &types);
            overlay.budget.charge_index_entry(entry.len() + value.len());
            overlay.put(entry, value);
        }
    }
    if keys.iter().any(|key| keyspace::is_long(key)) {
        documents::set_long_keys(overlay, collection.id);
    }
    if multikey {
        let mut arrays = NewArrays::default();
        arrays.add(index, document);
        array_paths::record(overlay, collection.id, index.id, arrays);
    }
    Ok(())
}

/// Visits the documents of one chunk, with their keys.
fn scan(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    scanned: Option<Vec<u8>>,
    limit: u32,
    mut visit: impl FnMut(&mut Overlay<'_>, &[u8], &RawDocument) -> Result<(), Stop>,
) -> Result<BuiltChunk, Stop> {
    let entries = overlay.documents_after(collection, scanned.as_deref());
    let (mut last, mut count, mut bytes) = (scanned, 0, 0);
    for entry in entries {
        if count == limit || bytes > BUILD_CHUNK_BYTES_MAX || overlay.budget.stops_documents() {
            return Ok(BuiltChunk {
                last,
                complete: false,
                documents: count,
            });
        }
        let (key, stored) = entry.or_fault()?;
        let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
        visit(overlay, &key, document)?;
        last = Some(key.to_vec());
        count += 1;
        bytes += stored.len();
    }
    Ok(BuiltChunk {
        last,
        complete: true,
        documents: count,
    })
}
