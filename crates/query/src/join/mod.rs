//! The indexes by which `$lookup` and `$graphLookup` find their matches without planning a query
//! for each input document.
//!
//! The plan of one sample query selects the join method: a collection scan is replaced by a hash
//! table, and a scan of an index on the join field by direct probes of that index. Both methods
//! return the documents in the same order as the sample's plan. Other values can have another plan:
//! null rules out a sparse index, for example. The order of unsorted matches then depends on the
//! sample. MongoDB's order also depends on the join method.

mod hash_table;
mod index_probe;

use std::sync::Arc;

use bson::{RawBsonRef, RawDocumentBuf};
use document::DocumentError;
use query_language::aggregation::{DocumentStream, EqualityIndex, JoinQuery};
use state_machine::catalog::IndexEntry;
use state_machine::{Namespace, ReadableState, keyspace};

use crate::error::QueryError;
use crate::find::PlannedFind;
use crate::interrupt::Interrupt;
use crate::pipeline_rows::{InputFailure, to_stage_error};
use crate::plan::Access;
use crate::request::ScanDirection;
use crate::row::Row;
use hash_table::HashTable;
use index_probe::{IndexProbe, MATCHES_MAX};

/// The number of matches that are fetched faster than a query is planned that would skip them.
const FEW_MATCHES_MAX: usize = 8;

/// The hash table or index probe for join queries like `query`, whose plan is `planned`; `None` if
/// each query has to be planned separately.
pub(crate) fn equality_index(
    state: &dyn ReadableState,
    planned: &PlannedFind,
    query: &JoinQuery<'_>,
    input_failure: &InputFailure,
) -> Result<Option<Arc<dyn EqualityIndex>>, QueryError> {
    let collection = planned.collection.as_ref();
    let Some(collection) = collection.filter(|it| it.time_series().is_none()) else {
        return Ok(None);
    };
    let foreign = Foreign {
        state: state.pin(),
        collection_id: collection.id,
        interrupt: planned.find.interrupt.clone(),
        input_failure: Arc::clone(input_failure),
    };
    let index = match &planned.plan.access {
        Access::Collection(ScanDirection::Forward) => {
            let table = HashTable::build(foreign, collection, &planned.find, query.field)?;
            return Ok(table.map(|table| Arc::new(table) as _));
        }
        Access::Id(_) => collection.indexes.iter().find(|it| it.is_primary_key()),
        Access::Index(scan) if query.is_plain || scan.direction == ScanDirection::Forward => {
            Some(&scan.index)
        }
        _ => None,
    };
    let collation = planned.find.collation.as_ref();
    let probe = index.and_then(|index| {
        let matches_max = probed_matches_max(planned, index, query)?;
        IndexProbe::new(foreign, index, query.field, collation, matches_max)
    });
    Ok(probe.map(|probe| Arc::new(probe) as _))
}

/// The number of matches up to which a probe of `index` replaces the plan; `None` if the rows of the
/// plan could differ in their order, or in that of their fields.
fn probed_matches_max(
    planned: &PlannedFind,
    index: &IndexEntry,
    query: &JoinQuery<'_>,
) -> Option<usize> {
    let PlannedFind { plan, find, .. } = planned;
    if query.is_plain {
        return Some(MATCHES_MAX);
    }
    let is_count = find.needed.as_ref().is_some_and(|it| it.is_empty());
    if find.sort.is_some() && !plan.must_sort
        || plan.covering.is_some() && !is_count
        || find.group_ends.is_some()
    {
        return None;
    }
    let bounds = find.filter.bounds(find.collation.as_ref());
    let is_bounded = |field: &str| bounds.paths.iter().any(|it| it.path == field);
    let reads_less = find.limit.is_some()
        || is_count && plan.covers_filter
        || index
            .fields
            .iter()
            .skip(1)
            .any(|it| is_bounded(it.0.as_str()));
    Some(if reads_less {
        FEW_MATCHES_MAX
    } else {
        MATCHES_MAX
    })
}

/// See [`query_language::aggregation::Collections::narrows_join`].
pub(crate) fn is_narrowed_by(
    state: &dyn ReadableState,
    namespace: &Namespace,
    field: &str,
    other: &str,
) -> bool {
    let catalog = state.catalog();
    // Each query of these is planned in any case.
    if catalog.is_view(namespace) || catalog.time_series(namespace).is_some() {
        return true;
    }
    let has_both = |index: &Arc<IndexEntry>| {
        let position = |path| index.fields.iter().position(|it| it.0.as_str() == path);
        matches!(
            (position(field), position(other)),
            (Some(0), Some(1..)) | (Some(1), Some(0))
        )
    };
    catalog
        .collection(namespace)
        .is_some_and(|it| it.indexes.iter().any(has_both))
}

/// The collection that a join reads.
struct Foreign {
    state: Arc<dyn ReadableState>,
    collection_id: u32,
    interrupt: Interrupt,
    input_failure: InputFailure,
}

impl Foreign {
    fn check(&self) -> Result<(), QueryError> {
        let reason = self.interrupt.reason();
        reason.map_or(Ok(()), |reason| Err(QueryError::Interrupted(reason)))
    }

    /// Fetches the document whose storage key has the id part `id`.
    fn fetch(&self, id: &[u8]) -> Result<Option<RawDocumentBuf>, QueryError> {
        let key = keyspace::document_key_from_id_part(self.collection_id, id);
        let Some(document) = self.state.get_key(&key)? else {
            return Ok(None);
        };
        self.interrupt.examined(0, 1);
        Ok(Some(Row::stored(document)?.into_document()))
    }

    /// Streams the documents for `matches`, calling `read` lazily.
    fn stream<T: Send + 'static>(
        &self,
        matches: Vec<T>,
        read: impl Fn(T) -> Result<Option<RawDocumentBuf>, QueryError> + Send + 'static,
    ) -> DocumentStream {
        let (interrupt, input_failure) = (self.interrupt.clone(), Arc::clone(&self.input_failure));
        Box::new(
            matches
                .into_iter()
                .zip(1u32..)
                .filter_map(move |(found, count)| {
                    let reason = count
                        .is_multiple_of(64)
                        .then(|| interrupt.reason())
                        .flatten();
                    let document =
                        reason.map_or_else(|| read(found), |it| Err(QueryError::Interrupted(it)));
                    document
                        .map_err(|error| to_stage_error(&input_failure, error))
                        .transpose()
                }),
        )
    }

    fn failed(&self, error: QueryError) -> DocumentError {
        to_stage_error(&self.input_failure, error)
    }
}

impl std::fmt::Debug for Foreign {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Foreign")
            .field("collection_id", &self.collection_id)
            .finish_non_exhaustive()
    }
}

/// Maps undefined and a missing field to null, because an equality filter does not distinguish
/// them.
fn or_null(value: Option<RawBsonRef<'_>>) -> RawBsonRef<'_> {
    match value {
        None | Some(RawBsonRef::Undefined) => RawBsonRef::Null,
        Some(value) => value,
    }
}
