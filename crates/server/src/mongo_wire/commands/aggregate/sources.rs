//! Pipelines whose first stage generates documents about the server or a collection.

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use database::cursors::Rows;
use database::values;
use document::raw::{self, Element};
use query::{QueryError, Row};
use query_language::aggregation::{Pipeline, needs_database};

use super::{cluster_catalog, index_stats, local_sessions, plan_cache_stats, query_stats};
use crate::failure::{Code, Failure};
use crate::mongo_wire::commands::{collection_stats, current_op, search_indexes};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::context;
use crate::request::unknown_field;
use crate::security::{Need, actions, needs};

/// A parsed pipeline whose first stage is one of the `Source` stages.
pub(super) struct SourcePipeline<'a> {
    source: Source,
    options: RawBsonRef<'a>,
    rest: RawArrayBuf,
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    CollStats,
    IndexStats,
    PlanCacheStats,
    SearchIndexes,
    ClusterCatalog,
    CurrentOp,
    LocalSessions,
    QuerySettings,
    QueryStats,
}

impl Source {
    fn named(stage: &str) -> Option<Source> {
        Some(match stage {
            "$collStats" => Source::CollStats,
            "$indexStats" => Source::IndexStats,
            "$planCacheStats" => Source::PlanCacheStats,
            "$listSearchIndexes" => Source::SearchIndexes,
            "$listClusterCatalog" => Source::ClusterCatalog,
            "$currentOp" => Source::CurrentOp,
            "$listLocalSessions" => Source::LocalSessions,
            "$querySettings" => Source::QuerySettings,
            "$queryStats" => Source::QueryStats,
            _ => return None,
        })
    }

    /// Checks the command's target, API version, transaction and read concern.
    fn check_request(
        self,
        stage: &Element<'_>,
        invocation: &Invocation<'_>,
    ) -> Result<(), Failure> {
        use Source::{ClusterCatalog, CurrentOp, LocalSessions, PlanCacheStats, QuerySettings};
        let request = &invocation.request;
        let mut options = stage
            .value()
            .as_document()
            .into_iter()
            .flat_map(raw::elements);
        let is_stable = self == Source::CollStats && options.all(|option| option.name == "count");
        let stage = stage.name;
        if !is_stable && request.options.api_strict {
            return Err(Failure::new(
                Code::APIStrictError,
                format!("stage {stage} is not allowed with 'apiStrict: true' in API Version 1"),
            ));
        }
        // `$currentOp` has a stricter check of its own.
        let is_about_server = matches!(self, ClusterCatalog | LocalSessions | QuerySettings);
        if is_about_server && request.target.as_str().is_some() {
            return Err(needs_database(stage).into());
        }
        if invocation.context.transaction.is_some() {
            return Err(Failure::new(
                Code::OperationNotSupportedInTransaction,
                format!("Stage not supported inside of a multi-document transaction: {stage}"),
            ));
        }
        if matches!(
            self,
            ClusterCatalog | CurrentOp | LocalSessions | PlanCacheStats
        ) {
            request.check_local_read(stage)?;
        }
        Ok(())
    }
}

impl<'a> SourcePipeline<'a> {
    /// Parses the pipeline; `None` if its first stage is not a `Source` stage.
    pub(super) fn parse(
        invocation: &Invocation<'_>,
        pipeline: &[&'a RawDocument],
    ) -> Result<Option<Self>, Failure> {
        let Some((first, rest)) = pipeline.split_first() else {
            return Ok(None);
        };
        let mut fields = raw::elements(first);
        // Leave a stage with several fields to the ordinary stage parser, which rejects it.
        let (Some(stage), None) = (fields.next(), fields.next()) else {
            return Ok(None);
        };
        let Some(source) = Source::named(stage.name) else {
            return Ok(None);
        };
        source.check_request(&stage, invocation)?;
        let mut names = rest.iter().filter_map(|stage| raw::elements(stage).next());
        if let Some(second) = names.find(|stage| Source::named(stage.name).is_some()) {
            return Err(super::not_first(second.name));
        }
        Ok(Some(SourcePipeline {
            source,
            options: stage.value(),
            rest: rest.iter().copied().collect(),
        }))
    }

    pub(super) fn need(&self, invocation: &Invocation<'_>) -> Result<Need, Failure> {
        let request = &invocation.request;
        let on_collection = |actions| needs::on_collection(request, actions);
        let source = match self.source {
            Source::CollStats => on_collection(actions!("collStats")),
            Source::IndexStats => on_collection(actions!("indexStats")),
            Source::PlanCacheStats => on_collection(actions!("planCacheRead")),
            Source::SearchIndexes => on_collection(actions!("listSearchIndexes")),
            Source::ClusterCatalog => cluster_catalog::need(request.database),
            Source::LocalSessions => local_sessions::need(invocation, self.options),
            Source::QuerySettings => Need::cluster(actions!("querySettings")),
            Source::QueryStats => Need::cluster(actions!("queryStatsRead")),
            // The stage restricts its rows to what the user may see.
            Source::CurrentOp => Need::LOGIN,
        };
        let rest = super::foreign_need(
            invocation.server,
            request.database,
            &self.rest,
            &context(request)?,
        )?;
        Ok(source.and(rest))
    }

    pub(super) async fn open(self, invocation: &Invocation<'_>) -> Result<Rows, Failure> {
        let options = self.options;
        let documents = match self.source {
            Source::CollStats => vec![collection_stats::row(invocation, options).await?],
            Source::IndexStats => index_stats::rows(invocation, options).await?,
            Source::PlanCacheStats => plan_cache_stats::rows(invocation, options).await?,
            Source::CurrentOp => current_op::rows(invocation, options)?,
            Source::LocalSessions => local_sessions::rows(invocation, options)?,
            Source::ClusterCatalog => cluster_catalog::rows(invocation, options).await?,
            Source::QueryStats => query_stats::rows(invocation, options)?,
            Source::QuerySettings => query_settings(options)?,
            Source::SearchIndexes => search_indexes::rows(invocation, options).await?,
        };
        let rest = Pipeline::parse(&self.rest, &context(&invocation.request)?)?;
        let rows = rest.run(Box::new(documents.into_iter().map(Ok)));
        Ok(Box::new(
            rows.map(|row| row.map(Row::from).map_err(QueryError::from)),
        ))
    }
}

/// The rows of `$querySettings`: always none, because `setQuerySettings` is not supported.
fn query_settings(options: RawBsonRef<'_>) -> Result<Vec<RawDocumentBuf>, Failure> {
    let options = values::document("$querySettings", options)
        .map_err(|error| Failure::new(Code::Location(7_746_800), error.message))?;
    for option in raw::elements(options) {
        if option.name != "showDebugQueryShape" {
            return Err(unknown_field("$querySettings", option.name));
        }
        values::strict_boolean(option.name, option.value())?;
    }
    Ok(Vec::new())
}
