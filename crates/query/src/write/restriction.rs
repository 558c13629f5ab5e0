//! Hints that change what a write matches. As in MongoDB, a statement that hints a sparse, partial
//! or geospatial index does not match the documents that the index omits. The search alone cannot
//! ensure that: evaluation looks up the `_id`s that a filter lists, and sees newer versions of
//! candidates.
//!
//! From feature level 9, evaluation asks the index. Below it the log carries the statement without
//! its hint, so the index's conditions are added to the filter. Where that is not exact, the
//! proposer also tests the candidates.

use std::sync::Arc;

use bson::raw::cstr;
use bson::{RawArrayBuf, RawBsonRef, RawDocumentBuf, rawbson, rawdoc};
use document::collation::holds_strings;
use document::raw::DocumentWriter;
use document::{Collation, Edition};
use query_language::resources::outside_operation;
use state_machine::{IndexEntry, IndexKind, ReadableState};

use crate::FindRequest;
use crate::find::parse_find;
use crate::plan::conjunction::Conjunction;
use crate::plan::index_kind::is_cells;
use crate::planner::candidate::is_sound;
use crate::planner::hinted_index;
use crate::planner::index_filters::IndexFilters;

/// A hinted index that may omit documents that the filter matches.
#[derive(Debug)]
pub(super) struct Restriction {
    pub index: Arc<IndexEntry>,
    /// Below feature level 9, filters that match only omitted documents.
    omitted: RawArrayBuf,
    /// Whether evaluation recognizes every omitted document.
    pub is_exact: bool,
}

impl Restriction {
    /// An invalid hint or filter is left for the search to report.
    pub fn of(state: &dyn ReadableState, search: &FindRequest) -> Option<Restriction> {
        let hint = search.hint.as_ref()?;
        let collection = state.catalog().collection(&search.namespace)?;
        let index = hinted_index(collection, hint).ok()?;
        let is_geospatial = matches!(index.kind, IndexKind::Geo(_));
        if !(index.sparse || index.partial.is_some() || is_geospatial) {
            return None;
        }
        // An update moves a measurement to another key, where only a new search finds it.
        let is_frozen = search.context.edition() < Edition::Fourth;
        if collection.time_series().is_some() && (is_frozen || index.is_series_order()) {
            return None;
        }
        let find = outside_operation(|| parse_find(state, search.clone())).ok()?;
        // These searches may use another access path, and so would keep finding a document that
        // evaluation rejects.
        if find.filter.near().is_some()
            || find.filter.text().is_some()
            || IndexFilters::allowed(collection, find.shape()).is_some()
        {
            return None;
        }
        let conjunction = Conjunction::of_filter(&find.filter, find.collation.as_ref());
        let needs_geometry = || {
            let mut conditions = conjunction.geo_conditions().into_iter();
            conditions.any(|it| deciding_paths(index).any(|path| path == it.path))
        };
        if is_sound(index, &conjunction) && (!is_geospatial || needs_geometry()) {
            return None;
        }
        let mut restriction = Restriction {
            index: Arc::clone(index),
            omitted: RawArrayBuf::new(),
            is_exact: true,
        };
        if is_frozen {
            restriction.add_partial_filter(find.collation.as_ref());
            restriction.add_required_fields();
        }
        Some(restriction)
    }

    /// The id of the index, unless the narrowed filter is equivalent to it.
    pub fn index_to_test(&self) -> Option<u32> {
        (self.omitted.is_empty() || !self.is_exact).then_some(self.index.id)
    }

    /// Adds to a statement's filter what apply cannot know otherwise. A negation gives an upsert no
    /// fields, and the operator `$` no position.
    pub fn narrow(&self, filter: &mut RawDocumentBuf, has_candidates: bool) {
        if !self.is_exact && !has_candidates {
            filter.append(cstr!("$alwaysFalse"), 1);
        } else if !self.omitted.is_empty() {
            filter.append(cstr!("$nor"), RawBsonRef::Array(&self.omitted));
        }
    }

    fn add_partial_filter(&mut self, collation: Option<&Collation>) {
        let Some(filter) = self.index.partial.as_ref().map(|it| it.document()) else {
            return;
        };
        if self.index.collation.as_ref() != collation && holds_strings(filter.into()) {
            self.is_exact = false;
        } else {
            self.omitted.push(rawdoc! { "$nor": [filter.to_owned()] });
        }
    }

    fn add_required_fields(&mut self) {
        let mut unfiltered = IndexEntry::clone(&self.index);
        unfiltered.partial = None;
        if !unfiltered.omits(&RawDocumentBuf::new()) {
            return;
        }
        let is_geospatial = matches!(self.index.kind, IndexKind::Geo(_));
        let absent = if is_geospatial {
            rawbson!({ "$not": { "$type": ["object", "array"] } })
        } else {
            rawbson!({ "$exists": false })
        };
        let mut lacks_all = DocumentWriter::new();
        for path in deciding_paths(&self.index) {
            // Filters and index keys treat array positions differently, so stop before one.
            let is_position = |at: &usize| path[at + 1..].starts_with(|c: char| c.is_ascii_digit());
            let end = path.match_indices('.').map(|it| it.0).find(is_position);
            self.is_exact &= end.is_none() && !is_geospatial;
            lacks_all.append(&path[..end.unwrap_or(path.len())], absent.as_raw_bson_ref());
        }
        self.omitted.push(lacks_all.finish());
    }
}

/// The paths of which a document needs one to be in a sparse or geospatial index.
pub(super) fn deciding_paths(index: &IndexEntry) -> impl Iterator<Item = &str> {
    let is_sparse = index.sparse && !matches!(index.kind, IndexKind::Geo(_));
    let fields = index.fields.iter().enumerate();
    fields
        .filter(move |(position, _)| is_sparse || is_cells(index, *position))
        .map(|(_, (path, _))| path.as_str())
}
