//! `explain` of updates and deletes: the find that selects the documents, and the effect that the
//! write would have. Nothing is written. As in MongoDB, every match counts as modified.

use bson::{Document, doc};
use state_machine::ReadableState;

use super::stages::{ParentStage, count, root, to_document, winning_plan};
use super::{ExecutionStats, execute_find, query_planner};
use crate::error::QueryError;
use crate::find::parse_find;
use crate::request::{ExplainedWrite, Verbosity, WriteEffect};

impl ExplainedWrite {
    /// The write stage, with the find as its input.
    fn stage(&self, found: Document, matched: Option<u64>) -> Document {
        let upsert = self.effect == (WriteEffect::Update { upsert: true });
        let mut stage = match self.effect {
            WriteEffect::Update { .. } => doc! { "stage": "UPDATE" },
            WriteEffect::Delete => doc! { "stage": "DELETE" },
        };
        if let Some(matched) = matched {
            stage.insert("nReturned", count(self.returned(matched)));
            match self.effect {
                WriteEffect::Update { .. } => {
                    stage.insert("nMatched", count(matched));
                    stage.insert("nWouldModify", count(matched));
                    stage.insert("nWouldUpsert", i32::from(upsert && matched == 0));
                }
                WriteEffect::Delete => {
                    stage.insert("nWouldDelete", count(matched));
                }
            }
        }
        stage.insert("inputStage", found);
        stage
    }

    /// The number of documents that the command returns.
    fn returned(&self, matched: u64) -> u64 {
        match (&self.returned_document, self.effect) {
            (None, _) => 0,
            (Some(given), WriteEffect::Update { upsert: true }) if matched == 0 => {
                u64::from(given.is_new)
            }
            (Some(_), _) => matched,
        }
    }

    /// Wraps the write stage in the projection of the returned document.
    fn projected(&self, stage: Document, matched: Option<u64>) -> Result<Document, QueryError> {
        let projection = self
            .returned_document
            .as_ref()
            .map(|given| &given.projection);
        let Some(projection) = projection.filter(|projection| !projection.is_empty()) else {
            return Ok(stage);
        };
        let mut projected = doc! {
            "stage": "PROJECTION_DEFAULT",
            "transformBy": to_document(projection)?,
        };
        if let Some(matched) = matched {
            projected.insert("nReturned", count(self.returned(matched)));
        }
        projected.insert("inputStage", stage);
        Ok(projected)
    }
}

pub(crate) fn explain_write(
    state: &dyn ReadableState,
    write: &ExplainedWrite,
    verbosity: Verbosity,
) -> Result<Document, QueryError> {
    let planned = parse_find(state, write.find.clone())?.plan_afresh(state)?;
    let found = without_limit(winning_plan(&planned, false)?);
    let plan = write.projected(write.stage(found.clone(), None), None)?;
    let mut explained = query_planner(&planned, &plan, ParentStage::Nothing)?;
    if verbosity >= Verbosity::ExecutionStats {
        let executed: ExecutionStats = execute_find(state, planned, None)?;
        let matched = executed.returned;
        let mut found = found;
        executed.fill(&mut found);
        let stages = write.projected(write.stage(found, Some(matched)), Some(matched))?;
        let mut statistics = executed.totals(write.returned(matched));
        statistics.insert("executionStages", root(stages));
        if verbosity == Verbosity::AllPlansExecution {
            statistics.insert("allPlansExecution", bson::Array::new());
        }
        explained.insert("executionStats", statistics);
    }
    Ok(explained)
}

/// Removes a top-level `LIMIT` stage, which a single-document write does not need.
fn without_limit(mut stage: Document) -> Document {
    let is_limit = matches!(stage.get_str("stage"), Ok("LIMIT"));
    match stage.get_document_mut("inputStage") {
        Ok(input) if is_limit => std::mem::take(input),
        _ => stage,
    }
}
