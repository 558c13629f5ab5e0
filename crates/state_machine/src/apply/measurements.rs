//! Stores the measurements of a time series collection, whose keys are derived from their contents.

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;

use super::overlay::Overlay;
use super::{OrFault, Stop, documents};
use crate::catalog::CollectionEntry;
use crate::catalog::time_series::{MeasurementKey, TimeSeries};
use crate::keyspace;

pub(super) fn insert(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    series: &TimeSeries,
    document: &RawDocument,
) -> Result<(), Stop> {
    let record_id = overlay.next_record_id(collection.id).or_fault()?;
    let measurement = series.normalize(document);
    let id_part = series.id_part(&measurement, record_id)?;
    let key = keyspace::document_key_from_id_part(collection.id, &id_part);
    documents::store(overlay, collection, &key, None, measurement)?;
    overlay.consume_record_id(collection.id, record_id);
    Ok(())
}

/// Replaces the measurement at `key`. A new meta value moves it to another key.
pub(super) fn replace(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    series: &TimeSeries,
    key: &[u8],
    old: &RawDocument,
    new: RawDocumentBuf,
) -> Result<(), Stop> {
    let parts = MeasurementKey::parse(keyspace::id_part(key));
    let parts = parts.ok_or_else(|| DocumentError::bad_value("invalid key of a measurement"))?;
    let id_part = series.id_part(&new, parts.record_id)?;
    // The key stays the same if the meta value has the same encoding, for example after an update
    // from 1 to 1.0.
    if id_part == keyspace::id_part(key) {
        return documents::store(overlay, collection, key, Some(old), new);
    }
    // Store the new version first, because it may be rejected.
    let moved = keyspace::document_key_from_id_part(collection.id, &id_part);
    documents::store(overlay, collection, &moved, None, new)?;
    documents::remove(overlay, collection, key, old)
}
