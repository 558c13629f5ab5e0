//! Pipeline updates: only stages that map one document to one document, with `_id` preserved.

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter, elements};
use document::{DocumentError, Edition, ErrorKind, validate};

use super::next_id;
use crate::aggregation::{Pipeline, fills_with_values};
use crate::context::Context;

/// The stages allowed in an update.
const STAGES: &[&str] = &[
    "$addFields",
    "$project",
    "$replaceRoot",
    "$replaceWith",
    "$set",
    "$unset",
];

/// Request-level stages, which are rejected before parsing because the parser does not handle them.
const REQUEST_LEVEL_STAGES: &[&str] = &[
    "$changeStream",
    "$collStats",
    "$currentOp",
    "$geoNear",
    "$indexStats",
    "$listLocalSessions",
    "$listSessions",
    "$merge",
    "$out",
    "$planCacheStats",
];

pub(super) fn parse(stages: &RawArray, context: &Context) -> Result<Pipeline, DocumentError> {
    check(stages, |name, _| !REQUEST_LEVEL_STAGES.contains(&name))?;
    let pipeline = Pipeline::parse(stages, context)?;
    check(stages, |name, stage| {
        STAGES.contains(&name) || context.edition() >= Edition::Fourth && fills_with_values(stage)
    })?;
    Ok(pipeline)
}

fn check(
    stages: &RawArray,
    is_allowed: impl Fn(&str, &RawDocument) -> bool,
) -> Result<(), DocumentError> {
    for stage in raw::members(stages).filter_map(RawBsonRef::as_document) {
        if let Some(name) = elements(stage).next().map(|field| field.name)
            && !is_allowed(name, stage)
        {
            return Err(DocumentError::new(
                ErrorKind::InvalidOptions,
                format!("{name} is not allowed to be used within an update"),
            ));
        }
    }
    Ok(())
}

/// The updated document, or `None` for a no-op. From the third edition on, stages that only drop or
/// move `_id` count as a modification, as in MongoDB.
pub(super) fn apply(
    stages: &Pipeline,
    document: &RawDocument,
    edition: Edition,
    keeps_id_type: bool,
) -> Result<Option<RawDocumentBuf>, DocumentError> {
    let input = Box::new(std::iter::once(Ok(document.to_owned())));
    let updated = stages
        .run(input)
        .next()
        .expect("every stage of an update gives one document for one")?;
    let differs = |updated: &RawDocument| updated.as_bytes() != document.as_bytes();
    let is_already_empty = updated.is_empty() && elements(document).all(|it| it.name == "_id");
    let is_rewritten = edition >= Edition::Third && differs(&updated) && !is_already_empty;
    let updated = keep_id(document, updated, keeps_id_type)?;
    validate::well_formed(&updated, validate::nesting_max(edition))?;
    Ok((is_rewritten || differs(&updated)).then_some(updated))
}

/// Restores `_id` if a stage removed it, and fails if it changed.
fn keep_id(
    before: &RawDocument,
    after: RawDocumentBuf,
    keeps_type: bool,
) -> Result<RawDocumentBuf, DocumentError> {
    let Some(old) = elements(before).find(|element| element.name == "_id") else {
        return Ok(after);
    };
    let mut writer = DocumentWriter::with_capacity(after.as_bytes().len() + 32);
    writer.value("_id", next_id(old.value(), &after, keeps_type)?);
    for element in elements(&after).filter(|element| element.name != "_id") {
        writer.copy(&element);
    }
    Ok(writer.finish())
}
