//! `find`: parse, choose a plan, and make the cursor that runs it.

mod announcement;
pub(crate) mod by_id;
pub(crate) mod express;

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocumentBuf;
use document::Collation;
use document::path::{Path, split_first};
use query_language::Context;
use query_language::aggregation::{Consumption, GroupEnds, PerDocumentSplit, Program};
use query_language::filter::Filter;
use query_language::projection::{Projection, TopLevelFields};
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use state_machine::catalog::CollectionEntry;
use state_machine::{Namespace, ReadableState};

use crate::cursor::FindRows;
use crate::error::QueryError;
use crate::interrupt::Interrupt;
use crate::plan::conjunction::Conjunction;
use crate::plan::covering::Covering;
use crate::plan::series_scan::SeriesScan;
use crate::plan::{Access, Plan};
use crate::planner;
use crate::planner::index_filters::IndexFilters;
use crate::planner::key_limits::KeyLimits;
use crate::planner::query_shape::QueryShape;
use crate::planner::requirements::Requirements;
use crate::request::{FindRequest, Hint, ScanDirection};
use crate::scan::Scan;
use crate::scan::key_sort::{self, KeySort};
use crate::scan::returned_key::ReturnedKey;
use crate::scan::row_transform::{RowOptions, RowTransform};

/// An index scan with a limit of at most this many rows, and no blocking sort, is not worth running
/// in parallel.
const SERIAL_ROWS_MAX: u64 = 1_000;

/// A parsed find request.
pub(crate) struct ParsedFind {
    pub namespace: Namespace,
    pub filter: Filter,
    /// The filter as requested, for its shape and for `explain`.
    pub filter_document: RawDocumentBuf,
    pub sort: Option<SortSpec>,
    pub skip: u64,
    pub limit: Option<u64>,
    pub projection: Option<Projection>,
    /// The projection as requested; empty if there is none.
    pub projection_document: RawDocumentBuf,
    pub hint: Option<Hint>,
    pub min: Option<RawDocumentBuf>,
    pub max: Option<RawDocumentBuf>,
    pub shape: RowOptions,
    /// See [`FindRequest::is_in_batches`].
    pub is_in_batches: bool,
    pub is_of_write: bool,
    pub collation: Option<Collation>,
    /// The top-level fields that are needed if there is no projection; `None` for all.
    pub needed: Option<BTreeSet<String>>,
    /// Like `needed`, but with dotted paths where only part of a field is needed.
    pub needed_paths: Option<BTreeSet<String>>,
    /// See [`Requirements::ignores_order`].
    pub ignores_order: bool,
    pub consumption: Consumption,
    /// The top-level fields that the filter, the sort and the consumer of the rows need; `None` for
    /// all.
    pub stored_fields: Option<BTreeSet<String>>,
    /// Set if the consumer needs only the first or last row of each group.
    pub group_ends: Option<GroupEnds>,
    /// Whether the consumer groups all rows, and can take them as columns.
    pub takes_columns: bool,
    /// Memory and disk that a sort may use.
    pub resources: QueryResources,
    pub interrupt: Interrupt,
}

/// Whether the planner may read and update the plan cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PlanCacheUse {
    Allowed,
    Bypassed,
}

/// A find with its plan; `collection` is `None` if the collection does not exist.
pub(crate) struct PlannedFind {
    pub collection: Option<Arc<CollectionEntry>>,
    pub plan: Plan,
    pub find: ParsedFind,
}

impl ParsedFind {
    pub fn parse(request: FindRequest) -> Result<ParsedFind, QueryError> {
        let filter = match request.parsed_filter {
            Some(filter) => filter,
            None => Filter::parse_in(&request.filter, &request.context)?,
        };
        let collation = request.context.collation().cloned();
        let context = request.context.scored_by(&filter);
        let sort = request.sort.as_deref();
        let sort = sort
            .map(|sort| SortSpec::parse_in(sort, &context))
            .transpose()?;
        let sort = sort.map(|sort| sort.with_collation(collation.as_ref()).with_whole_id());
        let projection = request
            .projection
            .as_deref()
            .map(|projection| Projection::parse_in(projection, &context))
            .transpose()?;
        Ok(ParsedFind {
            namespace: request.namespace,
            filter,
            filter_document: request.filter,
            sort,
            skip: request.skip,
            limit: request.limit,
            projection: projection
                .filter(|it| !it.is_identity())
                .map(Projection::ending_early),
            projection_document: request.projection.unwrap_or_default(),
            hint: request.hint,
            min: request.min.filter(|limit| !limit.is_empty()),
            max: request.max.filter(|limit| !limit.is_empty()),
            shape: RowOptions {
                return_key: request.return_key,
                show_record_id: request.show_record_id,
            },
            is_in_batches: request.is_in_batches,
            is_of_write: request.is_of_write,
            collation,
            needed: None,
            needed_paths: None,
            ignores_order: false,
            consumption: Consumption::Streamed,
            stored_fields: None,
            group_ends: None,
            takes_columns: false,
            resources: context.resources().clone(),
            interrupt: request.interrupt,
        })
    }

    /// The paths needed to build rows; `None` for all.
    fn paths_of_rows(&self) -> Option<BTreeSet<String>> {
        if self.shape.return_key || self.shape.show_record_id {
            return None;
        }
        match &self.projection {
            Some(projection) => projection.included_paths(),
            None => self.needed_paths.clone(),
        }
    }

    /// Declares that only the values at these paths are read, in any order.
    pub fn needing<const N: usize>(mut self, paths: [&str; N]) -> ParsedFind {
        self.needed = Some(paths.map(|it| split_first(it).0.to_owned()).into());
        self.needed_paths = Some(paths.map(str::to_owned).into());
        self.ignores_order = self.limit.is_none();
        self
    }

    /// Declares that only the distinct values at `path` are needed.
    pub fn for_distinct(self, path: &Path) -> ParsedFind {
        let group_ends = Some(GroupEnds {
            keys: vec![path.as_str().to_owned()],
            separates_missing: true,
            ends: Vec::new(),
        });
        ParsedFind { group_ends, ..self }.needing([path.as_str()])
    }

    pub fn shape(&self) -> QueryShape<'_> {
        QueryShape {
            filter: &self.filter_document,
            sort: self.sort.as_ref(),
            projection: &self.projection_document,
            collation: self.collation.as_ref(),
        }
    }

    pub fn plan(self, state: &dyn ReadableState) -> Result<PlannedFind, QueryError> {
        self.plan_with(state, PlanCacheUse::Allowed, None)
    }

    /// Plans without using the plan cache.
    pub fn plan_afresh(self, state: &dyn ReadableState) -> Result<PlannedFind, QueryError> {
        self.plan_with(state, PlanCacheUse::Bypassed, None)
    }

    /// `consumer` has the stages that read the rows.
    pub fn plan_with(
        mut self,
        state: &dyn ReadableState,
        cache: PlanCacheUse,
        consumer: Option<&PerDocumentSplit>,
    ) -> Result<PlannedFind, QueryError> {
        let Some(collection) = state.catalog().collection(&self.namespace) else {
            planner::time_series::reject_buckets(state, &self.namespace)?;
            return Ok(PlannedFind {
                collection: None,
                plan: Plan::nothing(),
                find: self,
            });
        };
        let compile =
            |filter: &Filter| Program::feeding(Some(filter), &consumer?.leading, &consumer?.rest);
        let wanted = Requirements {
            filter: &self.filter,
            sort: self.sort.as_ref(),
            needed: self.paths_of_rows(),
            ignores_order: self.ignores_order,
            consumption: self.consumption,
            collation: self.collation.as_ref(),
            rows_max: self.limit.map(|limit| limit.saturating_add(self.skip)),
            skip: self.skip,
            group_ends: self
                .group_ends
                .as_ref()
                .filter(|_| (self.skip, self.limit) == (0, None)),
            takes_columns: self.takes_columns,
            batch_program: consumer.is_some().then_some(&compile),
            resources: &self.resources,
            interrupt: &self.interrupt,
            hint: self.hint.as_ref(),
            allowed_indexes: IndexFilters::allowed(collection, self.shape()),
            limits: (self.min.is_some() || self.max.is_some()).then_some(KeyLimits {
                collation: self.collation.as_ref(),
                min: self.min.as_deref(),
                max: self.max.as_deref(),
            }),
            cached_by: (cache == PlanCacheUse::Allowed).then(|| self.shape()),
        };
        let plan = match collection.time_series() {
            Some(series) => {
                planner::time_series::choose(state, collection, series, &wanted, self.is_of_write)?
            }
            None => planner::choose(state, collection, &wanted)?,
        };
        let is_by_id = match &plan.access {
            Access::Id(_) => true,
            Access::Index(scan) => scan.index.is_primary_key(),
            _ => false,
        };
        if !is_by_id {
            state.note_multikey_flags_read(collection.id);
        }
        if let Some(near) = self.filter.near().filter(|_| plan.must_sort) {
            self.sort.take_if(|sort| sort.is_empty());
            self.sort
                .get_or_insert_with(|| SortSpec::nearest_first(near));
        }
        Ok(PlannedFind {
            collection: Some(Arc::clone(collection)),
            plan,
            find: self,
        })
    }
}

impl PlannedFind {
    /// Whether rows are sorted and skipped as index entries, before their documents are read.
    pub fn selects_entries(&self) -> bool {
        if self.plan.must_sort {
            return self.keyed_branches().is_some();
        }
        self.plan.covers_filter && matches!(self.plan.access, Access::Index(_) | Access::Union(_))
    }

    /// See [`key_sort::keyed_branches`].
    fn keyed_branches(&self) -> Option<Vec<bool>> {
        let find = &self.find;
        self.collection
            .as_ref()
            .filter(|it| it.time_series().is_none())?;
        let keep = find.limit?.saturating_add(find.skip);
        key_sort::keyed_branches(
            &self.plan,
            find.sort.as_ref()?,
            keep,
            find.collation.as_ref(),
        )
    }

    /// Starts only the scan, which returns the matches in access path order, without sort, skip,
    /// limit or projection.
    pub fn scan(self, state: &dyn ReadableState) -> Scan {
        let series = self.collection.as_ref().and_then(|it| it.time_series());
        let names_measurements = self.find.is_of_write && series.is_some();
        let indexed = self.plan.on_indexes();
        let is_exact = indexed.covers_filter && !indexed.access.index_scans().is_empty();
        let (mut access, collection_id) = match self.collection {
            Some(collection) => (self.plan.access, collection.id),
            None => (Access::Nothing, 0),
        };
        let find = self.find;
        if let (Access::Series(scan), Some(fields)) = (&mut access, find.stored_fields) {
            scan.read_only(fields);
        }
        Scan::new(
            state,
            collection_id,
            access,
            find.sort.as_ref(),
            &find.resources,
            find.filter,
            find.interrupt,
        )
        .without_filter(is_exact)
        .covered_by(self.plan.covering)
        .returning_measurement_keys(names_measurements)
    }

    /// Replaces a collection scan of a time series with a scan that decodes column blocks, if the
    /// collection has such blocks.
    fn prefer_columns(&mut self, state: &dyn ReadableState) {
        if let Access::Collection(ScanDirection::Forward) = self.plan.access
            && let Some(collection) = &self.collection
            && let Some(series) = collection.time_series()
        {
            let conjunction =
                Conjunction::of_filter(&self.find.filter, self.find.collation.as_ref());
            let scan = SeriesScan::new(collection.id, series, &conjunction);
            // A read error can be ignored here: the scan reports it on reaching the block.
            if scan.first_block(state).is_ok_and(|block| block.is_some()) {
                self.plan.access = Access::Series(scan);
            }
        }
    }

    /// The complete find: matches sorted, skipped, limited and projected.
    pub fn rows(mut self, state: &dyn ReadableState) -> FindRows {
        self.prefer_columns(state);
        let sort = self.find.sort.clone().filter(|_| self.plan.must_sort);
        let (skip, limit) = (self.find.skip, self.find.limit);
        let selects_entries = self.selects_entries();
        // Covered rows with only the requested fields need no projection.
        let is_all = |covering: &Covering| covering.is_all();
        let projected = self.plan.covering.as_ref().is_some_and(is_all);
        let projection = self.find.projection.take().filter(|_| !projected);
        let filter = self.find.filter.clone();
        let sort = sort.map(|sort| (sort, self.find.resources.clone()));
        let shaping = RowTransform {
            projection: projection.map(|projection| (projection, filter)),
            key: self
                .find
                .shape
                .return_key
                .then(|| ReturnedKey::access(&self.plan.access)),
            record_id: self
                .collection
                .as_ref()
                .filter(|_| self.find.shape.show_record_id)
                .map(|collection| (state.pin(), Arc::clone(collection))),
        };
        // A write's search gets no workers. It stays open, without being suspended, while the
        // write's log entries commit, so its workers would be held for that long.
        let is_for_workers = !self.find.is_of_write
            && match self.plan.access {
                Access::Collection(_) | Access::Series(_) => true,
                Access::Index(_) => limit.is_none_or(|it| it > SERIAL_ROWS_MAX) || sort.is_some(),
                _ => false,
            };
        let resources = is_for_workers.then(|| self.find.resources.clone());
        if selects_entries {
            let sorted = sort.zip(limit).map(|((sort, resources), limit)| {
                let keep = limit.saturating_add(skip);
                let are_keyed = self.keyed_branches().expect("the entries are sorted");
                KeySort::new(self.plan.access.clone(), are_keyed, sort, keep, &resources)
            });
            let scan = self.scan(state).sorted_by(sorted).skipping(skip);
            return FindRows::new(scan, None, 0, limit, shaping).with_workers(resources);
        }
        let needed = self.find.needed.as_ref().filter(|_| sort.is_some());
        let needed = needed.and_then(TopLevelFields::new);
        FindRows::new(self.scan(state), sort, skip, limit, shaping)
            .needing(needed)
            .with_workers(resources)
    }
}

/// Applies the collection's default collation unless the request specifies one.
pub(crate) fn with_default_collation(
    state: &dyn ReadableState,
    namespace: &Namespace,
    context: Context,
) -> Context {
    if context.is_collation_given() {
        return context;
    }
    let collection = state.catalog().collection(namespace);
    context.with_collation(collection.and_then(|found| found.collation.clone()))
}

/// Adds the rules of the collection's text index to the context.
pub(crate) fn with_text_index_rules(
    state: &dyn ReadableState,
    namespace: &Namespace,
    context: Context,
) -> Context {
    let collection = state.catalog().collection(namespace);
    context.with_text(collection.and_then(|found| found.text_rules()))
}

/// Parses a find on a collection.
pub(crate) fn parse_find(
    state: &dyn ReadableState,
    mut request: FindRequest,
) -> Result<ParsedFind, QueryError> {
    let collection = state.catalog().collection(&request.namespace);
    if collection.is_some_and(|it| it.time_series().is_some()) {
        request.check_on_view()?;
    }
    let mut context = request.context;
    if !context.is_collation_given() {
        context = context.with_collation(collection.and_then(|it| it.collation.clone()));
    }
    request.context = context.with_text(collection.and_then(|it| it.text_rules()));
    ParsedFind::parse(request)
}
