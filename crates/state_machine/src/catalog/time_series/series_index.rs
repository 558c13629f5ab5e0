//! Indexes with one entry per series and key, instead of one per measurement. They are opt-in
//! (`perSeries`), because some queries on short series are slower with them.
//!
//! All measurements of a series have the same keys in the meta fields, and are stored in time
//! order. So an entry needs neither the time nor the measurement:
//!
//! ```text
//! key     prefix of `SeriesIndex::id` · meta fields · series
//! value   length of the series, u16 BE · one type per index field · [time · record id]
//! ```
//!
//! To provide the order of an index that ends with the time field, a reader merges the series of
//! each key. That is cheap only for a few. Once a key has more, the index is *converted*: entries
//! per measurement are built under the index's own id, while readers still use those per series.

use bson::RawDocument;
use document::key_encoding::ValueType;

use super::{MeasurementKey, TimeSeries};
use crate::catalog::IndexEntry;
use crate::keyspace;

/// The number of series with one key beyond which an index that ends with the time field is
/// converted. It is part of the log format.
pub const MERGED_SERIES_MAX: usize = 32;

/// The length of a date in an index key.
const DATE_KEY_BYTES: usize = 9;

/// The state of an index that has entries per series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeriesIndex {
    /// The index id under which those entries are stored.
    pub id: u32,
    /// Whether the last field of the index is the time field.
    pub has_time: bool,
    /// Set during a conversion: the key of the last measurement that it has indexed, or the
    /// collection's prefix. Writes then maintain both kinds of entries.
    pub(crate) converted: Option<Vec<u8>>,
}

/// A decoded entry of a [`SeriesIndex`].
#[derive(Debug, Clone, Copy)]
pub struct SeriesEntry<'a> {
    /// The encoded meta fields, [`keyspace::shortened`].
    pub fields: &'a [u8],
    /// See [`MeasurementKey::series`].
    pub series: &'a [u8],
    /// The type of each index field; opaque once the measurements have differed in it.
    pub types: &'a [u8],
    /// Set if the series has never had another measurement, which saves readers and deletes a seek.
    pub only: Option<MeasurementKey<'a>>,
}

impl SeriesIndex {
    /// The state of the new `index`, if entries per series can serve it. A sparse or partial index
    /// can tell apart values of one series, such as null and a missing field.
    pub(crate) fn of(
        series: &TimeSeries,
        index: &IndexEntry,
        take_id: impl FnOnce() -> u32,
    ) -> Option<SeriesIndex> {
        let has_time = index.fields.last()?.0.as_str() == series.time_field;
        let meta = &index.fields[..index.fields.len() - usize::from(has_time)];
        let fits = index.has_types()
            && !(index.sparse || index.partial.is_some() || meta.is_empty())
            && meta.iter().all(|it| series.is_meta_path(it.0.as_str()));
        fits.then(|| SeriesIndex {
            id: take_id(),
            has_time,
            converted: None,
        })
    }

    /// One of a measurement's [`IndexEntry::keys`] without its time.
    pub fn meta_fields<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        let time_bytes = if self.has_time { DATE_KEY_BYTES } else { 0 };
        &key[..key.len().saturating_sub(time_bytes)]
    }

    /// The storage key of the entry for one of a measurement's [`IndexEntry::keys`].
    pub(crate) fn entry_key(&self, key: &[u8], series: &[u8]) -> Vec<u8> {
        keyspace::index_entry_key(self.id, false, self.meta_fields(key), series)
    }
}

impl<'a> SeriesEntry<'a> {
    /// Splits an entry of `index` into its parts; `None` if it is malformed.
    pub fn parse(index: &IndexEntry, key: &'a [u8], value: &'a [u8]) -> Option<Self> {
        let parts = keyspace::index_entry_parts(false, key, value)?;
        let (types, rest) = parts.types.split_at_checked(index.fields.len())?;
        let series = parts.id;
        Some(SeriesEntry {
            fields: parts.fields,
            series,
            types,
            only: MeasurementKey::parse(rest).map(|it| MeasurementKey { series, ..it }),
        })
    }

    /// Whether the entry accounts for this measurement of its series, which has these
    /// [`IndexEntry::all_entry_types`].
    pub(crate) fn includes(&self, measurement: MeasurementKey<'_>, types: &[u8]) -> bool {
        self.only.is_none_or(|only| only == measurement)
            && self.common_types(types).eq(self.types.iter().copied())
    }

    /// The value of the entry `old` once it includes a new or changed measurement.
    pub(crate) fn value_with(
        old: Option<SeriesEntry<'_>>,
        measurement: MeasurementKey<'_>,
        types: &[u8],
    ) -> Vec<u8> {
        let series = measurement.series;
        let rest = match old.filter(|it| it.only != Some(measurement)) {
            Some(old) => old.common_types(types).collect(),
            None => [types, &measurement.encode()[series.len()..]].concat(),
        };
        keyspace::index_entry_value(false, series, &rest)
    }

    fn common_types(&self, others: &[u8]) -> impl Iterator<Item = u8> {
        let opaque = ValueType::Opaque.to_byte();
        let pairs = self.types.iter().zip(others);
        pairs.map(move |(own, other)| if own == other { *own } else { opaque })
    }
}

impl IndexEntry {
    /// The index id of the entries that readers use.
    pub fn entries_id(&self) -> u32 {
        self.series_id().unwrap_or(self.id)
    }

    /// See [`SeriesIndex::id`].
    pub(crate) fn series_id(&self) -> Option<u32> {
        self.per_series.as_ref().map(|it| it.id)
    }

    /// See [`SeriesIndex::converted`].
    pub(crate) fn converted(&self) -> Option<&[u8]> {
        self.per_series.as_ref()?.converted.as_deref()
    }

    /// [`IndexEntry::entry_types`] with a byte for every field.
    pub(crate) fn all_entry_types(&self, measurement: &RawDocument) -> Vec<u8> {
        let mut types = self.entry_types(measurement);
        types.resize(self.fields.len(), ValueType::Usual.to_byte());
        types
    }
}
