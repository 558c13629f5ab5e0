//! Pipelines whose first stage makes its own documents: about the server, or about a collection as
//! a whole.

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use database::cursors::Rows;
use database::{values, wall_ms};
use document::raw::DocumentWriter;
use query::{QueryError, Row};
use query_language::aggregation::Pipeline;

use super::{index_stats, plan_cache_stats};
use crate::failure::{Code, Failure};
use crate::mongo_wire::commands::{collection_stats, current_op, unsupported};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::context;
use crate::request::unknown_field;
use crate::security::{Need, actions, needs};

/// A parsed pipeline that begins with such a stage.
pub(super) struct SourcePipeline<'a> {
    source: Source,
    options: RawBsonRef<'a>,
    rest: RawArrayBuf,
}

#[derive(Clone, Copy)]
enum Source {
    CollStats,
    IndexStats,
    PlanCacheStats,
    CurrentOp,
    LocalSessions,
    SearchIndexes,
}

impl<'a> SourcePipeline<'a> {
    /// `None` if the pipeline begins with another stage.
    pub(super) fn parse(
        invocation: &Invocation<'_>,
        pipeline: &[&'a RawDocument],
    ) -> Result<Option<Self>, Failure> {
        check_places(pipeline)?;
        let Some(first) = pipeline.first().and_then(|stage| stage.iter().next()) else {
            return Ok(None);
        };
        let (stage, options) = first?;
        check_api(invocation, stage.as_str(), options)?;
        let source = match stage.as_str() {
            "$collStats" => Source::CollStats,
            "$indexStats" => Source::IndexStats,
            "$planCacheStats" => Source::PlanCacheStats,
            "$currentOp" => Source::CurrentOp,
            "$listLocalSessions" => Source::LocalSessions,
            "$listSearchIndexes" => Source::SearchIndexes,
            _ => return Ok(None),
        };
        if invocation.request.options.is_in_transaction() {
            return Err(Failure::new(
                Code::OperationNotSupportedInTransaction,
                format!("{stage} cannot run in a multi-document transaction"),
            ));
        }
        if let Source::PlanCacheStats | Source::CurrentOp | Source::LocalSessions = source {
            invocation.request.check_local_read(stage.as_str())?;
        }
        let rest = pipeline[1..].iter().copied().collect();
        Ok(Some(SourcePipeline {
            source,
            options,
            rest,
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
            // These stages restrict their rows to what the user may see.
            Source::CurrentOp | Source::LocalSessions => Need::LOGIN,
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
            Source::CollStats => {
                let options = values::document("$collStats", options)?;
                vec![collection_stats::row(invocation, options).await?]
            }
            Source::IndexStats => index_stats::rows(invocation, options).await?,
            Source::PlanCacheStats => plan_cache_stats::rows(invocation, options).await?,
            Source::CurrentOp => current_op::rows(invocation, options)?,
            Source::LocalSessions => local_sessions(invocation, options)?,
            Source::SearchIndexes => return Err(unsupported::search_not_enabled()),
        };
        let rest = Pipeline::parse(&self.rest, &context(&invocation.request)?)?;
        let rows = rest.run(Box::new(documents.into_iter().map(Ok)));
        Ok(Box::new(
            rows.map(|row| row.map(Row::from).map_err(QueryError::from)),
        ))
    }
}

/// What can only come first.
const FIRST_ONLY: [&str; 5] = [
    "$collStats",
    "$currentOp",
    "$indexStats",
    "$listLocalSessions",
    "$planCacheStats",
];

/// Stages about the server are no part of the stable API, for clients that want nothing else.
fn check_api(
    invocation: &Invocation<'_>,
    stage: &str,
    options: RawBsonRef<'_>,
) -> Result<(), Failure> {
    let about_server = match stage {
        // Only `count` is stable.
        "$collStats" => {
            let mut options = options.as_document().into_iter().flatten().flatten();
            options.any(|(name, _)| name != "count")
        }
        _ => FIRST_ONLY.contains(&stage),
    };
    if about_server && invocation.request.options.api_strict {
        return Err(Failure::new(
            Code::APIStrictError,
            format!("stage {stage} is not allowed with 'apiStrict: true' in API Version 1"),
        ));
    }
    Ok(())
}

fn check_places(pipeline: &[&RawDocument]) -> Result<(), Failure> {
    for stage in pipeline.iter().skip(1) {
        if let Some(Ok((name, _))) = stage.iter().next()
            && FIRST_ONLY.contains(&name.as_str())
        {
            return Err(super::not_first(name.as_str()));
        }
    }
    Ok(())
}

/// A stage about the server itself is asked of the database, not of a collection.
fn require_database(invocation: &Invocation<'_>, stage: &str) -> Result<(), Failure> {
    match invocation.request.target {
        RawBsonRef::String(_) => Err(Failure::new(
            Code::InvalidNamespace,
            format!(
                "{stage} must be run against the database with {{aggregate: 1}}, not a collection"
            ),
        )),
        _ => Ok(()),
    }
}

/// The session that asks, if it has one. Sessions are replicated state; none is local to a member.
fn local_sessions(
    invocation: &Invocation<'_>,
    options: RawBsonRef<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    require_database(invocation, "$listLocalSessions")?;
    for element in values::document("$listLocalSessions", options)? {
        match element?.0.as_str() {
            "allUsers" => {}
            other => return Err(unknown_field("$listLocalSessions", other)),
        }
    }
    // By the name that the client gave it.
    let given = invocation.request.document("lsid")?;
    let Some(RawBsonRef::Binary(id)) = given.and_then(|lsid| lsid.get("id").ok().flatten()) else {
        return Ok(Vec::new());
    };
    let Ok(id) = <[u8; 16]>::try_from(id.bytes) else {
        return Ok(Vec::new());
    };
    let mut row = DocumentWriter::new();
    row.open_document("_id");
    row.uuid("id", &id);
    row.close();
    row.date("lastUse", wall_ms());
    Ok(vec![row.finish()])
}
