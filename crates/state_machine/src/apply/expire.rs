//! Deletes expired documents. Each index entry that the leader listed is checked again: since then
//! the index may have been dropped or its TTL raised, and the document changed or deleted.

use bson::RawDocument;
use document::DocumentError;

use super::overlay::Overlay;
use super::{OrFault, Stop, documents};
use crate::catalog::damaged;
use crate::expiry::ExpiredKeys;
use crate::keyspace;
use crate::reply::Reply;
use crate::series_expiry::{ENTRY_STEPS, ExpiredMeasurements};

pub(super) fn run(
    overlay: &mut Overlay<'_>,
    index_id: u32,
    now_ms: i64,
    entries: &[Vec<u8>],
) -> Result<Reply, Stop> {
    let mut deleted = 0;
    let owner = overlay.catalog().collection_of_index(index_id);
    let found = owner.and_then(|collection| {
        let index = collection.index_by_id(index_id)?;
        Some((collection.clone(), index.clone()))
    });
    let Some((collection, index)) = found.filter(|(_, index)| index.is_ready() && !index.is_id())
    else {
        return Ok(Reply::DocumentsExpired { deleted });
    };
    let Some(expired) = ExpiredKeys::of(&index, now_ms) else {
        return Ok(Reply::DocumentsExpired { deleted });
    };
    for entry in entries {
        // The leader's next TTL scan will find the remaining entries again.
        if overlay.budget.stops_documents() {
            break;
        }
        let mut key = keyspace::index_prefix(index_id).to_vec();
        key.extend_from_slice(entry);
        if !expired.contain(&key) {
            continue;
        }
        // A missing index entry means that the document has since been changed or deleted, possibly
        // earlier in this loop.
        let Some(value) = overlay.get(&key).or_fault()? else {
            continue;
        };
        let parts = keyspace::index_entry_parts(index.unique, &key, &value)
            .ok_or_else(|| Stop::Fault(damaged("expiring documents", "an invalid index entry")))?;
        let document_key = keyspace::document_key_from_id_part(collection.id, parts.id);
        let Some(stored) = overlay.get(&document_key).or_fault()? else {
            continue;
        };
        let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
        documents::remove(overlay, &collection, &document_key, document)?;
        deleted += 1;
    }
    Ok(Reply::DocumentsExpired { deleted })
}

/// Deletes the expired documents of a time series or a clustered collection, starting at the key
/// `from`, until the log entry's work budget is spent.
pub(super) fn measurements(
    overlay: &mut Overlay<'_>,
    collection_id: u32,
    now_ms: i64,
    from: &[u8],
) -> Result<Reply, Stop> {
    let (mut deleted, mut next) = (0, None);
    if let Some(collection) = overlay.catalog().collection_by_id(collection_id).cloned()
        && let Some(mut walk) = ExpiredMeasurements::new(&collection, from, now_ms, ENTRY_STEPS)
    {
        while !overlay.budget.stops_documents()
            && let Some((key, stored)) = walk
                .next(|from, to| overlay.range_before(from, to))
                .or_fault()?
        {
            let measurement = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
            documents::remove(overlay, &collection, &key, measurement)?;
            deleted += 1;
        }
        next = walk.rest();
    }
    Ok(Reply::MeasurementsExpired { deleted, next })
}
