//! Shows the final `$project` or `$unset` of a pipeline as a stage of its query, as MongoDB does.
//! Tools that look for the plan of such a pipeline expect it at the top of the reply.

use bson::{Bson, Document, RawBsonRef, RawDocument, doc};
use document::raw;
use query_language::aggregation::syntax::Stage;

use super::stages::to_document;
use crate::error::QueryError;

/// The projection that a pipeline stage applies; `None` for other stages.
pub(super) fn of_stage(stage: &RawDocument) -> Result<Option<Document>, QueryError> {
    let excluded = |path: RawBsonRef<'_>| Some((path.as_str()?.to_owned(), Bson::Boolean(false)));
    Ok(match Stage::of(stage) {
        Some(Stage::Project(fields)) => Some(normalized(to_document(fields)?)),
        Some(Stage::Unset(RawBsonRef::Array(paths))) => {
            Some(raw::members(paths).filter_map(excluded).collect())
        }
        Some(Stage::Unset(path)) => Some(excluded(path).into_iter().collect()),
        _ => None,
    })
}

/// Adds the projection to every stage tree in the explanation of a find.
pub(super) fn add(explained: &mut Document, projection: &Document) {
    for (name, value) in explained.iter_mut() {
        let parts = match value {
            Bson::Array(parts) => &mut parts[..],
            part => std::slice::from_mut(part),
        };
        for part in parts.iter_mut().filter_map(Bson::as_document_mut) {
            match name.as_str() {
                "winningPlan" | "rejectedPlans" | "executionStages" => add_stage(part, projection),
                "queryPlanner" | "executionStats" | "allPlansExecution" => add(part, projection),
                _ => {}
            }
        }
    }
}

fn add_stage(stage: &mut Document, projection: &Document) {
    match stage.get_str("stage").unwrap_or_default() {
        "EOF" => {}
        "LIMIT" => {
            if let Ok(input) = stage.get_document_mut("inputStage") {
                add_stage(input, projection);
            }
        }
        "PROJECTION_COVERED" => {
            stage.insert("transformBy", projection.clone());
        }
        _ => {
            let is_flag = |(path, value): (&String, &Bson)| {
                !path.contains('.') && matches!(value, Bson::Boolean(_))
            };
            let name = if projection.iter().all(is_flag) {
                "PROJECTION_SIMPLE"
            } else {
                "PROJECTION_DEFAULT"
            };
            let mut input = std::mem::take(stage);
            *stage = doc! { "stage": name, "transformBy": projection.clone() };
            if let Some(returned) = input.get("nReturned") {
                stage.insert("nReturned", returned.clone());
            }
            // Only the root stage has `isCached`, so move it to the new stage.
            if let Some(is_cached) = input.remove("isCached") {
                stage.insert("isCached", is_cached);
            }
            stage.insert("inputStage", input);
        }
    }
}

/// Replaces the numbers that include or exclude fields with booleans.
fn normalized(mut fields: Document) -> Document {
    for (_, value) in fields.iter_mut() {
        match *value {
            Bson::Int32(number) => *value = (number != 0).into(),
            Bson::Int64(number) => *value = (number != 0).into(),
            Bson::Double(number) => *value = (number != 0.0).into(),
            _ => {}
        }
    }
    fields
}
