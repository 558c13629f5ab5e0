//! The physical plan of a pipeline: how its input is read, and the stages that run on it.
//! `aggregate` executes this plan, and `explain` describes it.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use query_language::aggregation::{CountShape, LeadingFind, PerDocumentSplit, Pipeline};
use query_language::projection::TopLevelFields;
use state_machine::ReadableState;

use crate::error::QueryError;
use crate::find::{ParsedFind, PlanCacheUse, PlannedFind};
use crate::pipeline_input::{Demand, Shortcut};
use crate::request::AggregateRequest;
use crate::scan::row_transform::RowOptions;

/// A pipeline split into its leading find and the remaining stages.
pub(crate) struct ParsedPipeline {
    pub find: ParsedFind,
    count: Option<CountShape>,
    demand: Demand,
    pub rest: Pipeline,
}

pub(crate) struct PipelinePlan {
    pub input: Input,
    /// The stages that read the input.
    pub rest: Pipeline,
    /// The fields that they read; `None` for all.
    pub needed: Option<TopLevelFields>,
}

/// Where the first of the remaining stages gets its rows.
pub(crate) enum Input {
    /// It generates them, or searches for them.
    None,
    /// One row with the number of the find's matches, unless there are none.
    Count(PlannedFind, CountShape),
    /// An access path that replaces the find.
    Shortcut(PlannedFind, Shortcut),
    /// The rows of the find, all of which a blocking stage reads. See `blocking_input`.
    Blocking(PlannedFind, Box<PerDocumentSplit>),
    /// The rows of the find, as they are pulled.
    Rows(PlannedFind),
}

impl ParsedPipeline {
    pub fn parse(request: AggregateRequest) -> Result<ParsedPipeline, QueryError> {
        let (leading, rest) =
            Pipeline::parse(&request.pipeline, &request.context)?.split_leading()?;
        let LeadingFind {
            filter,
            sort,
            skip,
            limit,
            count,
            needed,
            needed_paths,
            ignores_order,
            consumption,
            stored_fields,
            group_ends,
            column_demand,
            sample,
        } = leading;
        let (filter, filter_document) = filter.into_parts();
        // A count needs no fields. Declaring that lets the planner cost an index scan without
        // document fetches.
        let needed = count.as_ref().map_or(needed, |_| Some(BTreeSet::new()));
        let find = ParsedFind {
            namespace: request.namespace,
            filter,
            filter_document,
            sort,
            skip,
            limit,
            projection: None,
            projection_document: RawDocumentBuf::new(),
            hint: request.hint,
            min: None,
            max: None,
            shape: RowOptions::default(),
            is_in_batches: false,
            is_of_write: false,
            collation: request.context.collation().cloned(),
            needed,
            needed_paths,
            ignores_order,
            consumption,
            stored_fields,
            takes_columns: column_demand.is_some(),
            group_ends,
            resources: request.context.resources().clone(),
            interrupt: request.interrupt,
        };
        let demand = Demand {
            column_demand,
            sample,
        };
        Ok(ParsedPipeline {
            find,
            count,
            demand,
            rest,
        })
    }

    pub fn plan(
        self,
        state: &dyn ReadableState,
        cache: PlanCacheUse,
    ) -> Result<PipelinePlan, QueryError> {
        let (mut find, rest) = (self.find, self.rest);
        let needed = find.needed.as_ref().and_then(TopLevelFields::new);
        let input = if rest.makes_documents() {
            Input::None
        } else if let Some(shape) = self.count {
            find.sort = None;
            Input::Count(find.plan_with(state, cache, None)?, shape)
        } else {
            let is_point_read = find.hint.is_none() && find.filter.exact_id().is_some();
            let split = (!is_point_read).then(|| rest.split_per_document());
            let split = split.flatten();
            let planned = find.plan_with(state, cache, split.as_ref())?;
            match (self.demand.shortcut(&planned, state)?, split) {
                (Some(shortcut), _) => Input::Shortcut(planned, shortcut),
                (None, Some(split)) => Input::Blocking(planned, Box::new(split)),
                (None, None) => Input::Rows(planned),
            }
        };
        Ok(PipelinePlan {
            input,
            rest,
            needed,
        })
    }
}
