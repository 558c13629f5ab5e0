//! `aggregate`: the leading stages become a find, so that they can use indexes. The remaining
//! stages run on the rows of that find.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{Bson, RawArray, RawBson, RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::Context;
use query_language::aggregation::{
    BorrowedDocuments, Collections, CountShape, DocumentStream, EqualityIndex, Followers,
    JoinQuery, LendDocuments, Pipeline, has_stage, ranked_source,
};
use query_language::projection::TopLevelFields;
use query_language::search::{SearchRequest, SearchResults};
use state_machine::{Namespace, ReadableState};

use crate::count::count_matches;
use crate::cursor::{FindCursor, SharedRows};
use crate::error::QueryError;
use crate::find::{PlanCacheUse, with_default_collation, with_text_index_rules};
use crate::interrupt::Interrupt;
use crate::pipeline_input::PipelineInput;
use crate::pipeline_plan::{Input, ParsedPipeline, PipelinePlan};
use crate::pipeline_rows::{InputFailure, PipelineRows, to_stage_error};
use crate::plan::Access;
use crate::planner::{near_search, probe};
use crate::read_source::ReadSource;
use crate::request::AggregateRequest;
use crate::row::Row;
use crate::scan::parallel::Preparation;
use crate::{blocking_input, join, search};

/// The cost of fetching a document through an index, relative to that of scanning it.
const FETCH_COST: u64 = 8;

/// Starts an aggregation. A missing collection is treated as empty.
pub fn aggregate(
    state: &dyn ReadableState,
    request: AggregateRequest,
) -> Result<FindCursor, QueryError> {
    let input_failure = InputFailure::default();
    let request = with_collections(state, expand_view(state, request)?, &input_failure);
    let interrupt = request.interrupt.clone();
    let own = state.catalog().collection(&request.namespace);
    let PipelinePlan {
        input,
        rest,
        needed,
    } = ParsedPipeline::parse(request)?.plan(state, PlanCacheUse::Allowed)?;
    let cursor = |stream| {
        let rows = PipelineRows::new(stream, interrupt.clone(), Arc::clone(&input_failure));
        Ok(FindCursor::of_pipeline(rows))
    };
    let input = match input {
        Input::None => {
            if let Some(collection) = own {
                interrupt.reads_from(Some(ReadSource::new(collection, std::iter::empty())));
            }
            return cursor(rest.run(Box::new(std::iter::empty())));
        }
        Input::Count(planned, shape) => {
            let (count, _) = count_matches(planned.announced_for_count(), state)?;
            let counted = (count > 0).then(|| counted(&shape, count));
            return cursor(rest.run(Box::new(counted.into_iter().map(Ok))));
        }
        Input::Shortcut(planned, shortcut) => PipelineInput::of_shortcut(planned, shortcut, state),
        Input::Blocking(planned, split) => {
            let rows = SharedRows::new(planned.announced().rows(state));
            let operation = (interrupt.clone(), Arc::clone(&input_failure));
            return cursor(blocking_input::run(rows, *split, needed, operation));
        }
        Input::Rows(planned) => {
            if rest.has_limit() {
                planned.note_filtered_limit();
            }
            let mut rows = planned.announced().rows(state);
            if rest.is_empty() {
                return Ok(FindCursor::of_find(rows));
            }
            rows.prepare_with(|| {
                needed
                    .clone()
                    .map_or(Preparation::Whole, Preparation::Fields)
            });
            if rest.has_limit() {
                rows.expect_early_end();
            }
            PipelineInput::Find(SharedRows::new(rows))
        }
    };
    let lending = RowLender {
        rows: input,
        interrupt: interrupt.clone(),
        lent: None,
        input_failure: Arc::clone(&input_failure),
    };
    cursor(rest.run_borrowed(BorrowedDocuments::new(Box::new(lending), needed)))
}

/// Runs a pipeline over rows that are not stored in a collection. The pipeline's stages cannot read
/// collections.
pub fn aggregate_of(
    input: impl Iterator<Item = Result<Row, QueryError>> + Send + 'static,
    pipeline: &RawArray,
    context: Context,
    interrupt: Interrupt,
) -> Result<FindCursor, QueryError> {
    let (stop, input_failure) = (interrupt.clone(), InputFailure::default());
    let pipeline = Pipeline::parse(
        pipeline,
        &context.with_stop(move || stop.reason().is_some()),
    )?;
    let failure = Arc::clone(&input_failure);
    let stream = pipeline.run(Box::new(input.map(move |row| match row {
        Ok(row) => Ok(row.into_document()),
        Err(error) => Err(to_stage_error(&failure, error)),
    })));
    let rows = PipelineRows::new(stream, interrupt, input_failure);
    Ok(FindCursor::of_pipeline(rows))
}

/// Validates `pipeline` as the definition of a view on `namespace`, without running it.
pub fn check_pipeline(
    state: &dyn ReadableState,
    namespace: &Namespace,
    pipeline: &RawArray,
) -> Result<(), QueryError> {
    let score = has_stage(pipeline, "$score").then_some("$score");
    if let Some(stage) = ranked_source(pipeline).or(score) {
        let message = format!("{stage} is not supported in a view definition");
        return Err(DocumentError::location(167, message).into());
    }
    let request = AggregateRequest {
        namespace: namespace.clone(),
        pipeline: pipeline.to_owned(),
        hint: None,
        context: Context::checking().with_user_roles(Arc::default()),
        interrupt: Interrupt::never(),
    };
    let request = with_collections(state, request, &InputFailure::default());
    Pipeline::parse(&request.pipeline, &request.context)?;
    Ok(())
}

/// Rewrites a request on a view to read the underlying collection, with the view's stages
/// prepended. A fusion is not rewritten, because each of its input pipelines reads
/// the view itself.
pub(crate) fn expand_view(
    state: &dyn ReadableState,
    mut request: AggregateRequest,
) -> Result<AggregateRequest, QueryError> {
    search::check_namespace(state, &request.namespace, &request.pipeline)?;
    if let Some((namespace, mut pipeline)) = state.catalog().resolve_view(&request.namespace)? {
        for stage in &request.pipeline {
            pipeline.push(stage.map_err(DocumentError::from)?);
        }
        // A view uses its own collation, not that of the underlying collection.
        request.context = with_default_collation(state, &request.namespace, request.context);
        let view = state.catalog().collection(&request.namespace);
        // Another collation would change which documents the view's own stages select.
        if request.context.collation() != view.and_then(|view| view.collation.as_ref()) {
            let message = "Cannot override a view's default collation";
            return Err(DocumentError::location(167, message).into());
        }
        // So would this variable, and it could reveal the documents that the view hides.
        request.context = request.context.without_bound_current();
        // Parse leniently: an earlier release may have accepted syntax in the view's definition
        // that is rejected now.
        request.context = request.context.with_strict_syntax(false);
        if ranked_source(&request.pipeline).is_none() {
            request.namespace = namespace;
            request.pipeline = pipeline;
        }
    }
    Ok(request)
}

/// Gives the request's stages access to other collections.
pub(crate) fn with_collections(
    state: &dyn ReadableState,
    mut request: AggregateRequest,
    input_failure: &InputFailure,
) -> AggregateRequest {
    let collections = OtherCollections {
        state: state.pin(),
        own: request.namespace.clone(),
        interrupt: request.interrupt.for_stage(),
        input_failure: Arc::clone(input_failure),
    };
    let interrupt = request.interrupt.clone();
    let context = with_default_collation(state, &request.namespace, request.context);
    let mut context = with_text_index_rules(state, &request.namespace, context);
    if has_stage(&request.pipeline, "$geoNear") {
        let key = near_search::default_key(state, &request.namespace);
        context = context.with_default_near_key(key);
    }
    request.context = context
        .with_collections(Arc::new(collections))
        .with_stop(move || interrupt.reason().is_some());
    request
}

/// The result document of a count.
pub(crate) fn counted(shape: &CountShape, count: u64) -> RawDocumentBuf {
    let mut document = RawDocumentBuf::new();
    if let Some(id) = &shape.id {
        append(&mut document, "_id", id);
    }
    let count = match i32::try_from(count) {
        Ok(count) => Bson::Int32(count),
        Err(_) => Bson::Int64(i64::try_from(count).unwrap_or(i64::MAX)),
    };
    append(&mut document, &shape.field, &count);
    document
}

fn append(document: &mut RawDocumentBuf, name: &str, value: &Bson) {
    let name = bson::raw::CString::try_from(name)
        .expect("parsed from BSON, where names have no zero byte");
    let value = RawBson::try_from(value.clone()).expect("a BSON value has a raw form");
    document.append(name, value);
}

/// The collections of the database, as of the state that the pipeline reads.
struct OtherCollections {
    state: Arc<dyn ReadableState>,
    /// The pipeline's own collection.
    own: Namespace,
    interrupt: Interrupt,
    input_failure: InputFailure,
}

impl std::fmt::Debug for OtherCollections {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("OtherCollections")
            .field("own", &self.own)
            .finish_non_exhaustive()
    }
}

impl OtherCollections {
    fn request(
        &self,
        collection: &str,
        pipeline: &RawArray,
        context: &Context,
    ) -> AggregateRequest {
        AggregateRequest {
            namespace: Namespace::new(&self.own.database, collection),
            pipeline: pipeline.to_owned(),
            hint: None,
            context: context.clone(),
            interrupt: self.interrupt.clone(),
        }
    }

    fn join_index(
        &self,
        collection: &str,
        query: &JoinQuery<'_>,
    ) -> Result<Option<Arc<dyn EqualityIndex>>, QueryError> {
        let state = &*self.state;
        let request = self.request(collection, query.pipeline, query.context);
        if state.catalog().is_view(&request.namespace) {
            return Ok(None);
        }
        let request = with_collections(state, request, &self.input_failure);
        let parsed = ParsedPipeline::parse(request)?;
        if parsed.rest.makes_documents() {
            return Ok(None);
        }
        join::equality_index(state, &parsed.find.plan(state)?, query, &self.input_failure)
    }
}

impl Collections for OtherCollections {
    fn aggregate(
        &self,
        collection: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        // `collection` is `None` for a pipeline that generates its own documents, so the
        // placeholder namespace is never read.
        let request = self.request(collection.unwrap_or("$cmd.aggregate"), pipeline, context);
        let input_failure = Arc::clone(&self.input_failure);
        let rows = aggregate(&*self.state, request);
        let rows = rows.map_err(|error| to_stage_error(&input_failure, error))?;
        Ok(Box::new(rows.map(move |row| match row {
            Ok(row) => Ok(row.into_document()),
            Err(error) => Err(to_stage_error(&input_failure, error)),
        })))
    }

    fn equality_index(
        &self,
        collection: &str,
        query: &JoinQuery<'_>,
    ) -> Result<Option<Arc<dyn EqualityIndex>>, DocumentError> {
        let index = self.join_index(collection, query);
        index.map_err(|error| to_stage_error(&self.input_failure, error))
    }

    fn narrows_join(&self, collection: &str, field: &str, other: &str) -> bool {
        let namespace = Namespace::new(&self.own.database, collection);
        join::is_narrowed_by(&*self.state, &namespace, field, other)
    }

    fn fetches_too_much(
        &self,
        filter: &RawDocument,
        needed: Option<BTreeSet<String>>,
        context: &Context,
    ) -> bool {
        let state = &*self.state;
        let stages = bson::RawArrayBuf::from_iter([bson::rawdoc! { "$match": filter.to_owned() }]);
        let probe = || {
            let mut parsed =
                ParsedPipeline::parse(self.request(&self.own.collection, &stages, context))?;
            parsed.find.needed_paths = needed;
            let plan = parsed.find.plan(state)?.plan;
            let Access::Index(scan) = &plan.access else {
                return Ok(false);
            };
            if let Some(covering) = &plan.covering
                && probe::is_first_entry_covered(state, scan, covering)?
            {
                return Ok(false);
            }
            let keys_max = state.counts(&self.own).map_or(0, |it| it.documents) / FETCH_COST;
            Ok::<_, QueryError>(probe::count_entries(state, scan, keys_max + 1)? > keys_max)
        };
        // Fetching one measurement can decode a whole block.
        let is_series = state.catalog().time_series(&self.own).is_some();
        // Without the filter, the query reports any error that concerns it.
        is_series || probe().unwrap_or(true)
    }

    fn aggregate_own(
        &self,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        self.aggregate(Some(&self.own.collection), pipeline, context)
    }

    fn search(&self, request: &SearchRequest) -> Result<SearchResults, DocumentError> {
        let failure = &self.input_failure;
        search::run(&self.state, &self.own, request, &self.interrupt, failure)
    }
}

/// Passes the input rows to the pipeline's first stage by reference, to avoid copying them.
struct RowLender {
    rows: PipelineInput,
    interrupt: Interrupt,
    lent: Option<Row>,
    input_failure: InputFailure,
}

impl RowLender {
    /// Stores the input error and returns a placeholder to pass through the stages.
    fn failed(&self, error: QueryError) -> DocumentError {
        *self.input_failure.lock() = Some(error);
        DocumentError::bad_value("the input of the pipeline failed")
    }
}

impl LendDocuments for RowLender {
    fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>> {
        self.lent = None;
        match self.rows.next_input() {
            Ok(Some(row)) => Some(Ok(self.lent.insert(row))),
            Ok(None) => {
                self.interrupt.reads_from(None);
                None
            }
            Err(error) => Some(Err(self.failed(error))),
        }
    }

    fn followers(&mut self) -> Option<Followers<'_>> {
        match &mut self.rows {
            PipelineInput::Columns(rows) => rows.followers(),
            _ => None,
        }
    }

    fn give(
        &mut self,
        needed: Option<&TopLevelFields>,
    ) -> Option<Result<RawDocumentBuf, DocumentError>> {
        let Some(next) = self.rows.next_input().transpose() else {
            self.interrupt.reads_from(None);
            return None;
        };
        Some(match (next, needed) {
            (Ok(row), Some(needed)) => Ok(row.into_narrow_document(needed)),
            (Ok(row), None) => Ok(row.into_document()),
            (Err(error), _) => Err(self.failed(error)),
        })
    }
}
