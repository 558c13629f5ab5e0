//! Hints that change what a write matches. As in MongoDB, a statement that hints a sparse or
//! partial index does not match the documents that the index omits. The search alone cannot ensure
//! that: evaluation looks up the `_id`s that a filter lists, and sees newer versions of candidates.

use bson::raw::cstr;
use document::Edition;
use query_language::resources::outside_operation;
use state_machine::{IndexKind, Operation, ReadableState, Statement};

use super::WritePlanner;
use crate::find::parse_find;
use crate::plan::conjunction::Conjunction;
use crate::planner::candidate::is_sound;
use crate::planner::hinted_index;
use crate::planner::index_filters::IndexFilters;
use crate::write::request::WriteOptions;
use crate::write::statement::{Change, Work};

/// The id of the hinted index, if it may omit documents that the filter matches. An invalid hint or
/// filter is left for the search to report.
pub(super) fn restricting_index(
    change: &Change,
    state: &dyn ReadableState,
    options: &WriteOptions,
    now_ms: i64,
) -> Option<u32> {
    let hint = change.hint.as_ref()?;
    let collection = state.catalog().collection(&options.namespace)?;
    let index = hinted_index(collection, hint).ok()?;
    let is_geospatial = matches!(index.kind, IndexKind::Geo(_));
    if !(index.sparse || index.partial.is_some() || is_geospatial) {
        return None;
    }
    let search = change.search(None, options, now_ms);
    let find = outside_operation(|| parse_find(state, search)).ok()?;
    // These searches may use another access path, and so would keep finding a document that
    // evaluation rejects.
    if collection.time_series().is_some()
        || find.filter.near().is_some()
        || find.filter.text().is_some()
        || IndexFilters::allowed(collection, find.shape()).is_some()
    {
        return None;
    }
    let conjunction = Conjunction::of_filter(&find.filter, find.collation.as_ref());
    let may_lack_geometry = is_geospatial && conjunction.geo_conditions().is_empty();
    (may_lack_geometry || !is_sound(index, &conjunction)).then_some(index.id)
}

impl WritePlanner {
    /// Returns `WriteTerms::restricting_indexes` for the statements at `places`. Only the first
    /// statement of a command can have such an index.
    pub(super) fn restrict_to_hints(
        &self,
        places: &[usize],
        statements: &mut [Statement],
    ) -> Vec<Option<u32>> {
        let index = match &self.work[places[0]] {
            Work::Change(change) if change.restricting_index.is_some() => change.restricting_index,
            _ => return Vec::new(),
        };
        // Below feature level 9 the log carries the statement without its hint, so an empty search
        // result has to be expressed in the filter. An upsert still finds its equalities there.
        if self.options.edition < Edition::Fourth
            && let Operation::Update {
                filter, candidates, ..
            }
            | Operation::Delete {
                filter, candidates, ..
            } = &mut statements[0].operation
            && candidates.is_empty()
        {
            filter.append(cstr!("$alwaysFalse"), 1);
        }
        vec![index]
    }
}
