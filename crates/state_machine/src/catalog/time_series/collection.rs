//! Catalog support for time series collections.

use std::sync::Arc;

use bson::{RawDocumentBuf, rawdoc};
use document::Edition;
use document::raw::DocumentWriter;

use super::TimeSeries;
use crate::catalog::{
    Cap, Catalog, CollectionEntry, IndexEntry, IndexState, Layout, Namespace, Rules,
    parse_index_spec,
};
use crate::error::CommandError;

impl CollectionEntry {
    /// The time series options, if this is a time series collection.
    #[inline]
    pub fn time_series(&self) -> Option<&TimeSeries> {
        self.rules.time_series.as_ref()
    }

    /// Converts this new collection to the time series layout, which has no `_id_` index. Adds
    /// MongoDB's automatic index on the meta and time fields, if there is a meta field and both
    /// names are valid in a key pattern.
    pub(crate) fn into_time_series(mut self) -> CollectionEntry {
        let index = self.time_series().and_then(|series| {
            let (meta, time) = (series.meta_field.as_ref()?, &series.time_field);
            let mut key = DocumentWriter::new();
            key.i32(meta, 1);
            key.i32(time, 1);
            let spec = rawdoc! { "key": key.finish(), "name": format!("{meta}_1_{time}_1") };
            // Omit an index that does not parse: loading the catalog parses the key pattern again,
            // and would fail.
            let request = parse_index_spec(&spec, Edition::Third).ok();
            let mut request = request.filter(|request| request.kind.is_ordered())?;
            request.collation = self.collation.clone();
            Some(Arc::new(request.into_entry(0, IndexState::Ready)))
        });
        self.indexes = index.into_iter().collect();
        self.layout = Layout::TimeSeries;
        self
    }

    /// Fails if `options` would change the time or meta field, or enable a feature that time series
    /// writes do not support, such as a validator.
    pub(crate) fn check_time_series(&self, options: &RawDocumentBuf) -> Result<(), CommandError> {
        let fields = |series: &TimeSeries| (series.time_field.clone(), series.meta_field.clone());
        let rules = Rules::of(options);
        let has_others = rules.touch_documents() || rules.keeps_images || rules.view.is_some();
        let message = match (self.time_series().map(fields), rules.time_series) {
            (old, new) if old != new.as_ref().map(fields) => {
                "the time and meta fields of a collection cannot change"
            }
            (Some(_), _) if has_others || Cap::of_options(options).is_some() => {
                "a time series collection cannot have a cap, validator, generated fields or images"
            }
            _ => return Ok(()),
        };
        let message = message.to_owned();
        Err(CommandError::InvalidOptions { message })
    }
}

impl IndexEntry {
    /// Whether this is the automatic index of a time series collection. It has no entries, because
    /// the measurements are already stored in that index's order.
    pub fn is_series_order(&self) -> bool {
        self.is_id() && !self.is_primary_key()
    }
}

impl Catalog {
    /// The options of the time series collection of this name, if it is one.
    #[inline]
    pub fn time_series(&self, namespace: &Namespace) -> Option<&TimeSeries> {
        self.collection(namespace)?.time_series()
    }

    /// Whether `namespace` is a view or a time series. MongoDB implements a time series collection
    /// as a view, so it rejects some operations on both.
    pub fn is_view_or_time_series(&self, namespace: &Namespace) -> bool {
        self.is_view(namespace) || self.time_series(namespace).is_some()
    }
}
