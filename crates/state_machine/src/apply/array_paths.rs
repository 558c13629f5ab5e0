//! Records the paths at which written documents have arrays. For indexes that became multikey below
//! feature level 9, a collection scan finds those paths (see `catalog/array_paths.rs`).

use bson::RawDocument;

use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::{IndexEntry, NewArrays};
use crate::limits::{ARRAY_SCAN_BYTES_MAX, ARRAY_SCAN_DOCUMENTS_MAX};

pub(super) fn record(overlay: &mut Overlay<'_>, collection_id: u32, index_id: u32, new: NewArrays) {
    if new.is_empty() {
        return;
    }
    // Look the collection up again: the caller's copy may predate an earlier change by this
    // command.
    let Some(collection) = overlay.catalog().collection_by_id(collection_id).cloned() else {
        return;
    };
    if let Some(index) = collection.index_by_id(index_id) {
        let changed = index.with_arrays(new, overlay.edition);
        if (changed.multikey, &changed.array_paths) != (index.multikey, &index.array_paths) {
            overlay.put_collection(collection.with_index(changed));
        }
    }
}

/// Scans the next chunk of documents for arrays, on behalf of the indexes whose scan is furthest
/// behind.
pub(super) fn scan(overlay: &mut Overlay<'_>, collection_id: u32) -> Result<(), Stop> {
    let Some(collection) = overlay.catalog().collection_by_id(collection_id).cloned() else {
        return Ok(());
    };
    let Some(position) = collection.array_scan_position() else {
        return Ok(());
    };
    let indexes = collection.indexes.iter();
    let indexes = indexes.filter(|index| index.array_scan_position() == Some(position));
    let mut found: Vec<(IndexEntry, NewArrays)> = indexes
        .map(|it| {
            (
                it.scanned_for_arrays(Some(Vec::new())),
                NewArrays::default(),
            )
        })
        .collect();

    let after = Some(position).filter(|key| !key.is_empty());
    let (mut last, mut documents, mut bytes) = (None, 0, 0);
    for entry in overlay.documents_after(&collection, after) {
        let (key, stored) = entry.or_fault()?;
        if let Ok(document) = RawDocument::from_bytes(&stored) {
            // Partial filters are not evaluated: an extra path only loosens index bounds.
            for (index, new) in &mut found {
                new.add(index, document);
            }
        }
        documents += 1;
        bytes += stored.len() * found.len();
        if documents == ARRAY_SCAN_DOCUMENTS_MAX || bytes >= ARRAY_SCAN_BYTES_MAX {
            last = Some(key.to_vec());
            break;
        }
    }

    let changed = found
        .into_iter()
        .fold((*collection).clone(), |all, (index, new)| {
            let index = index.with_arrays(new, overlay.edition);
            all.with_index(index.scanned_for_arrays(last.clone()))
        });
    overlay.put_collection(changed);
    Ok(())
}
