//! Restrictions on stage positions. Some stages are run by the server, not by a [`Pipeline`], and
//! only at the start or end of a command's own pipeline; anywhere else they get MongoDB's error.
//!
//! [`Pipeline`]: crate::aggregation::Pipeline

use std::sync::Arc;

use bson::raw::{RawArray, RawBsonRef};
use document::{DocumentError, ErrorKind, raw};

use crate::aggregation::stage::name_of;
use crate::context::{Collections, Context};
use crate::search::SearchKind;

/// Stages that report on a collection, and must come first.
const ABOUT_COLLECTION: &[&str] = &[
    "$collStats",
    "$indexStats",
    "$listSearchIndexes",
    "$planCacheStats",
];

/// Stages that need `{aggregate: 1}` instead of a collection, and must come first.
const ABOUT_SERVER: &[&str] = &[
    "$currentOp",
    "$listClusterCatalog",
    "$listLocalSessions",
    "$querySettings",
    "$queryStats",
];

/// Other stages that `$facet` rejects at any depth.
const NOT_IN_FACET: &[&str] = &["$changeStream", "$changeStreamSplitLargeEvent", "$geoNear"];

/// Whether `name` is a search stage or a fusion: a source stage that returns ranked documents
/// of the pipeline's own collection.
pub(crate) fn is_ranked_source(name: &str) -> bool {
    is_fusion(name) || SearchKind::of_stage(name).is_some()
}

/// The name of the first stage, if that is a search stage or a fusion.
pub fn ranked_source(stages: &RawArray) -> Option<&str> {
    let first = raw::members(stages).next()?.as_document()?;
    Some(name_of(first)).filter(|name| is_ranked_source(name))
}

/// Whether a stage is called `name`.
pub fn has_stage(stages: &RawArray, name: &str) -> bool {
    let mut stages = raw::members(stages).filter_map(RawBsonRef::as_document);
    stages.any(|stage| raw::field(stage, name).is_some())
}

/// Fails if `name` is a search stage, a fusion or `$score`, and not allowed here.
pub(super) fn check_scoring(
    name: &str,
    is_first: bool,
    context: &Context,
) -> Result<(), DocumentError> {
    let is_source = is_ranked_source(name);
    if !is_source && name != "$score" {
        return Ok(());
    }
    if !context.supports_search() {
        return Err(unknown(name, is_first));
    }
    if context.is_api_strict() {
        let message = format!("{name} is not allowed with 'apiStrict: true' in API Version 1");
        return Err(DocumentError::location(323, message));
    }
    if is_source && !is_first {
        return Err(not_first_on_collection(name));
    }
    Ok(())
}

/// Gives the stage `name` access to the pipeline's own collection. Fails in an update pipeline, or
/// after a stage that the server runs, because there is no such collection.
pub(super) fn own_collection(
    name: &str,
    context: &Context,
) -> Result<Arc<dyn Collections>, DocumentError> {
    let collections = context.collections().cloned();
    collections.ok_or_else(|| not_first_on_collection(name))
}

fn is_fusion(name: &str) -> bool {
    matches!(name, "$rankFusion" | "$scoreFusion")
}

fn not_first_on_collection(name: &str) -> DocumentError {
    DocumentError::location(
        if is_fusion(name) { 10_170_100 } else { 40602 },
        format!("{name} is only valid as the first stage in a pipeline on a collection"),
    )
}

/// The error for a stage name that is not in the registry. `is_first` is whether the stage comes
/// first in its own pipeline.
pub(super) fn unknown(name: &str, is_first: bool) -> DocumentError {
    if !is_first && (ABOUT_COLLECTION.contains(&name) || ABOUT_SERVER.contains(&name)) {
        let message = format!("{name} is only valid as the first stage in a pipeline");
        return DocumentError::location(40602, message);
    }
    if ABOUT_SERVER.contains(&name) {
        return needs_database(name);
    }
    if ABOUT_COLLECTION.contains(&name) {
        let message = format!("{name} is supported only at the start of an aggregate command");
        return DocumentError::new(ErrorKind::CommandNotSupported, message);
    }
    DocumentError::location(40324, format!("Unrecognized pipeline stage name: '{name}'"))
}

/// The error for a stage that needs `{aggregate: 1}` and was given a collection.
pub fn needs_database(name: &str) -> DocumentError {
    DocumentError::location(
        if name == "$listClusterCatalog" {
            9_621_301
        } else {
            73
        },
        format!("{name} must be run against the database with {{aggregate: 1}}, not a collection"),
    )
}

/// Rejects `$out` and `$merge` in the sub-pipeline of `stage`.
pub(super) fn check_no_write_stages(
    stages: &RawArray,
    stage: &str,
    code: i32,
) -> Result<(), DocumentError> {
    let mut names = raw::members(stages)
        .filter_map(|it| it.as_document())
        .map(name_of);
    match names.find(|name| matches!(*name, "$out" | "$merge")) {
        Some(name) => Err(DocumentError::location(
            code,
            format!("{name} is not allowed within a {stage}'s sub-pipeline"),
        )),
        None => Ok(()),
    }
}

/// Checks a top-level stage of a `$facet` pipeline.
pub(super) fn check_in_facet(stage: RawBsonRef<'_>) -> Result<(), DocumentError> {
    let Some(stage) = stage.as_document() else {
        let message = "elements of arrays in $facet spec must be non-empty objects";
        return Err(DocumentError::location(40171, message));
    };
    match raw::elements(stage).next() {
        // Only checked at the top level: `$lookup` and `$unionWith` reject `$merge` and `$out`
        // themselves, and their sub-pipelines may contain `$facet`.
        Some(stage) if matches!(stage.name, "$facet" | "$merge" | "$out") => {
            Err(not_in_facet(stage.name))
        }
        Some(stage) if SearchKind::of_stage(stage.name).is_some() => Err(not_in_facet(stage.name)),
        Some(stage) => check_below_facet(stage.name, stage.value()),
        None => Ok(()),
    }
}

/// Checks a stage inside `$facet` and, recursively, its sub-pipelines. The nesting limit for
/// requests bounds the recursion.
fn check_below_facet(name: &str, argument: RawBsonRef<'_>) -> Result<(), DocumentError> {
    if name == "$listClusterCatalog" {
        return Err(needs_database(name));
    }
    if [ABOUT_COLLECTION, ABOUT_SERVER, NOT_IN_FACET]
        .iter()
        .any(|names| names.contains(&name))
    {
        return Err(not_in_facet(name));
    }
    if !matches!(name, "$lookup" | "$unionWith") {
        return Ok(());
    }
    let pipeline = argument
        .as_document()
        .and_then(|it| it.get_array("pipeline").ok());
    let stages = pipeline.into_iter().flat_map(raw::members);
    stages
        .filter_map(|stage| raw::elements(stage.as_document()?).next())
        .try_for_each(|stage| check_below_facet(stage.name, stage.value()))
}

pub(super) fn not_in_facet(name: &str) -> DocumentError {
    let message = format!("{name} is not allowed to be used within a $facet stage");
    DocumentError::location(40600, message)
}
