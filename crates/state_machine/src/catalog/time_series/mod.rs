//! Time series collections: their options, and the stored form of a measurement.
//!
//! There are no buckets. Each measurement is one document, stored in the order of its meta value
//! and its time (see `key`), so the bucketing options are listed but have no effect. `_id` is an
//! ordinary field: optional, not unique and not indexed. As in MongoDB, change streams do not
//! report writes to measurements.

mod collection;
mod key;
mod restrictions;
mod series_index;

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::DocumentError;
use document::raw::{self, DocumentWriter};

use crate::keyspace;

pub use key::{Candidate, MeasurementKey, SERIES_BYTES_MAX};
pub use series_index::{MERGED_SERIES_MAX, SeriesEntry, SeriesIndex};

/// The prefix that MongoDB adds to a time series' name to form the name of its buckets collection.
pub const BUCKETS_PREFIX: &str = "system.buckets.";

/// The options of a time series collection that affect its contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeSeries {
    /// The top-level field that holds the date of every measurement.
    pub time_field: String,
    /// The top-level field that identifies a measurement's series.
    pub meta_field: Option<String>,
    /// The TTL of a measurement, counted from its time field.
    pub expire_after_seconds: Option<i64>,
}

impl TimeSeries {
    /// Parses a collection's options; `None` if it is not a time series.
    pub(super) fn of(options: &RawDocument) -> Option<TimeSeries> {
        let given = options.get_document("timeseries").ok()?;
        Some(TimeSeries {
            time_field: given.get_str("timeField").ok()?.to_owned(),
            meta_field: given.get_str("metaField").ok().map(str::to_owned),
            expire_after_seconds: options.get_i64("expireAfterSeconds").ok(),
        })
    }

    /// Whether a dotted path is the meta field or lies inside it.
    pub fn is_meta_path(&self, path: &str) -> bool {
        self.meta_field.as_deref() == path.split('.').next()
    }

    /// The key of `measurement`, without the collection's prefix.
    pub fn id_part(
        &self,
        measurement: &RawDocument,
        record_id: u64,
    ) -> Result<Vec<u8>, DocumentError> {
        let Some(RawBsonRef::DateTime(time)) = raw::field(measurement, &self.time_field) else {
            return Err(DocumentError::bad_value(format!(
                "'{}' must be present and contain a valid BSON UTC datetime value",
                self.time_field
            )));
        };
        let series = self.meta_field.as_ref().map_or_else(Vec::new, |name| {
            key::series(raw::field(measurement, name).unwrap_or(RawBsonRef::Null))
        });
        let key = MeasurementKey {
            series: &series,
            time_ms: time.timestamp_millis(),
            record_id,
        };
        Ok(key.encode())
    }

    /// Whether `key` is a valid key for `measurement`, with a record id below `next`, the next id
    /// to be assigned.
    pub(crate) fn is_stored_at(&self, measurement: &RawDocument, key: &[u8], next: u64) -> bool {
        let stored = keyspace::id_part(key);
        MeasurementKey::parse(stored).is_some_and(|MeasurementKey { record_id, .. }| {
            record_id < next
                && self
                    .id_part(measurement, record_id)
                    .is_ok_and(|it| it == stored)
        })
    }

    /// Reorders the fields of an inserted document as MongoDB returns them: the time first, then
    /// the meta value. The meta value's fields are sorted by name, so that a different field order
    /// does not create a separate series.
    pub(crate) fn normalize(&self, document: &RawDocument) -> RawDocumentBuf {
        let mut stored = DocumentWriter::with_capacity(document.as_bytes().len());
        if let Some(time) = raw::field(document, &self.time_field) {
            stored.append(&self.time_field, time);
        }
        let meta_field = self.meta_field.as_deref();
        if let Some(meta) = raw::elements(document).find(|it| Some(it.name) == meta_field) {
            copy_sorted(&meta, &mut stored);
        }
        for element in raw::elements(document) {
            if element.name != self.time_field && Some(element.name) != meta_field {
                stored.copy(&element);
            }
        }
        stored.finish()
    }
}

/// Copies `element`, sorting the fields of its embedded documents by name. The recursion is bounded
/// by the nesting limit of stored documents.
fn copy_sorted(element: &raw::Element<'_>, output: &mut DocumentWriter) {
    let Some(container) = raw::as_container(element.value()) else {
        return output.copy(element);
    };
    let mut members: Vec<_> = raw::elements(container).collect();
    if let RawBsonRef::Document(_) = element.value() {
        members.sort_by_key(|member| member.name);
    }
    let start = output.begin(element.kind(), element.name);
    for member in &members {
        copy_sorted(member, output);
    }
    output.end(start);
}
