//! What a write must know about its search, besides the matches.

use std::sync::Arc;

use document::Collation;
use query_language::filter::Filter;
use query_language::projection::Projection;
use query_language::resources::outside_operation;
use query_language::sort::SortSpec;
use state_machine::{IndexEntry, IndexKind, ReadableState};

use crate::error::QueryError;
use crate::find::parse_find;
use crate::plan::conjunction::Conjunction;
use crate::plan::index_kind::is_cells;
use crate::planner::candidate::is_sound;
use crate::planner::hinted_index;
use crate::planner::index_filters::IndexFilters;
use crate::request::FindRequest;

/// The parts of a find, parsed with its collection's collation and text index.
pub struct ParsedSearch {
    /// The filter.
    pub filter: Filter,
    /// The sort order.
    pub sort: Option<SortSpec>,
    /// The projection.
    pub projection: Option<Projection>,
}

/// Parses a find without planning it.
pub fn parse_search(
    state: &dyn ReadableState,
    search: FindRequest,
) -> Result<ParsedSearch, QueryError> {
    let find = parse_find(state, search)?;
    Ok(ParsedSearch {
        filter: find.filter,
        sort: find.sort,
        projection: find.projection,
    })
}

/// The hinted index, if it may omit documents that the filter matches, and the search's collation.
/// An invalid hint or filter is left for the search to report.
///
/// As in MongoDB, a statement that hints a sparse, partial or geospatial index does not match the
/// documents that the index omits. The search alone cannot ensure that: evaluation looks up the
/// `_id`s that a filter lists, and sees newer versions of candidates.
pub fn restricting_index(
    state: &dyn ReadableState,
    search: &FindRequest,
) -> Option<(Arc<IndexEntry>, Option<Collation>)> {
    let hint = search.hint.as_ref()?;
    let collection = state.catalog().collection(&search.namespace)?;
    let index = hinted_index(collection, hint).ok()?;
    let is_geospatial = matches!(index.kind, IndexKind::Geo(_));
    if !(index.sparse || index.partial.is_some() || is_geospatial) {
        return None;
    }
    // An update moves a measurement to another key, where only a new search finds it.
    if collection.time_series().is_some() && index.is_series_order() {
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
    Some((Arc::clone(index), find.collation.clone()))
}

/// The paths of which a document needs one to be in a sparse or geospatial index.
pub fn deciding_paths(index: &IndexEntry) -> impl Iterator<Item = &str> {
    let is_sparse = index.sparse && !matches!(index.kind, IndexKind::Geo(_));
    let fields = index.fields.iter().enumerate();
    fields
        .filter(move |(position, _)| is_sparse || is_cells(index, *position))
        .map(|(_, (path, _))| path.as_str())
}
