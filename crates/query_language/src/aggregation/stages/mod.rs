//! The registry of pipeline stages. Each stage has an entry here and is implemented in a submodule.

mod add_fields;
mod bucket;
mod bucket_auto;
mod count;
mod densify;
mod documents;
mod facet;
pub(super) mod fill;
mod foreign;
mod fusion;
mod geo_near;
mod granularity;
mod graph_lookup;
mod group;
mod join;
mod join_arguments;
mod join_cache;
mod join_index;
mod matching;
mod mentions;
pub(super) mod nesting;
mod options;
mod other_collections;
pub(super) mod placement;
mod prepared_pipeline;
mod project;
mod redact;
mod replace_root;
mod sample;
mod score;
mod scoring;
mod search;
mod skip_limit;
mod sort_by_count;
pub(super) mod sorting;
mod uncorrelated_start;
mod unset;
mod unwind;
mod window;

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::validate::DOCUMENT_BYTES_MAX;
use document::{DocumentError, Edition, ErrorKind, raw, work};

use super::borrowed::BorrowedDocuments;
use super::pipeline::Pipeline;
use super::stage::Stage;
use crate::context::{Context, DocumentStream};

type ParseStage = fn(RawBsonRef<'_>, &Context) -> Result<Stage, DocumentError>;

/// All stages.
const REGISTRY: &[(&str, ParseStage)] = &[
    ("$addFields", add_fields::parse),
    ("$bucket", bucket::parse),
    ("$bucketAuto", bucket_auto::parse),
    ("$count", count::parse),
    ("$densify", densify::parse),
    ("$documents", documents::parse),
    ("$facet", facet::parse),
    ("$fill", fill::parse),
    ("$geoNear", geo_near::parse),
    ("$graphLookup", graph_lookup::parse),
    ("$group", group::parse),
    ("$limit", skip_limit::parse_limit),
    ("$lookup", foreign::parse_lookup),
    ("$match", matching::parse),
    ("$project", project::parse),
    ("$rankFusion", parse_rank_fusion),
    ("$redact", redact::parse),
    ("$replaceRoot", replace_root::parse),
    ("$replaceWith", replace_root::parse_with),
    ("$sample", sample::parse),
    ("$score", score::parse),
    ("$scoreFusion", parse_score_fusion),
    ("$search", search::parse_text),
    ("$searchMeta", search::parse_text_meta),
    ("$set", add_fields::parse_set),
    ("$setWindowFields", window::parse),
    ("$skip", skip_limit::parse_skip),
    ("$sort", sorting::parse),
    ("$sortByCount", sort_by_count::parse),
    ("$unionWith", foreign::parse_union_with),
    ("$unset", unset::parse),
    ("$unwind", unwind::parse),
    ("$vectorSearch", search::parse_vector),
];

/// The names of all stages.
pub(crate) fn stage_names() -> Vec<&'static str> {
    REGISTRY.iter().map(|(name, _)| *name).collect()
}

fn parse_rank_fusion(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    fusion::parse_rank(argument, context, input_parser())
}

fn parse_score_fusion(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    fusion::parse_score(argument, context, input_parser())
}

fn input_parser() -> fusion::InputParser {
    fusion::InputParser {
        is_stage: |name| REGISTRY.iter().any(|(known, _)| *known == name),
        parse: |stages, context| Ok(Pipeline::parse(stages, context)?.provided),
    }
}

/// Parses `{$stage: argument}`.
pub(super) fn parse(
    stage: &RawDocument,
    is_first: bool,
    context: &Context,
) -> Result<Stage, DocumentError> {
    let mut fields = raw::elements(stage);
    let (Some(field), None) = (fields.next(), fields.next()) else {
        return Err(DocumentError::location(
            40323,
            "A pipeline stage specification object must contain exactly one field.",
        ));
    };
    let (_, parse) = REGISTRY
        .iter()
        .find(|(name, _)| *name == field.name)
        .ok_or_else(|| placement::unknown(field.name, is_first))?;
    placement::check_scoring(field.name, is_first, context)?;
    parse(field.value(), context)
}

/// The size limit of an intermediate document, which a later stage may shrink again.
const INTERMEDIATE_BYTES_MAX: usize = crate::assignments::OUTPUT_BYTES_MAX;

/// Runs one stage; the stages after it pull at most `rows_wanted` rows.
pub(super) fn run(
    stage: &Arc<Stage>,
    input: DocumentStream,
    rows_wanted: Option<usize>,
    context: &Context,
) -> DocumentStream {
    match stage.as_ref() {
        Stage::Match { filter, .. } => matching::run(filter.clone(), input),
        Stage::Sort(fields) => sorting::run(
            fields.clone(),
            rows_wanted,
            context.resources().clone(),
            input,
        ),
        Stage::Skip(rows) => skip_limit::skip(*rows, input),
        Stage::Limit(rows) => skip_limit::limit(*rows, input),
        Stage::Other(stage) => bounded(stage.run_for(input, rows_wanted), context),
    }
}

/// Runs a stage on borrowed documents.
pub(super) fn run_borrowed(
    stage: &Arc<Stage>,
    input: BorrowedDocuments,
    rows_wanted: Option<usize>,
    context: &Context,
) -> DocumentStream {
    match stage.as_ref() {
        Stage::Other(stage) => bounded(stage.run_borrowed(input), context),
        _ => run(stage, input.into_stream(), rows_wanted, context),
    }
}

/// Rejects oversized intermediate documents. Callers that return or store documents enforce a lower
/// limit; `Edition::First` applies that lower limit to the output of every stage.
pub(super) fn bounded(output: DocumentStream, context: &Context) -> DocumentStream {
    let bytes_max = match context.edition() {
        Edition::First => DOCUMENT_BYTES_MAX,
        Edition::Second | Edition::Third | Edition::Fourth => INTERMEDIATE_BYTES_MAX,
    };
    Box::new(output.map(move |document| {
        let document = document?;
        let bytes = document.as_bytes().len();
        work::charge(bytes)?;
        if bytes > bytes_max {
            return Err(DocumentError::new(
                ErrorKind::BsonObjectTooLarge,
                format!("A stage produced a document of {bytes} bytes; the maximum is {bytes_max}"),
            ));
        }
        Ok(document)
    }))
}
