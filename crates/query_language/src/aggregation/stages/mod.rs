//! The registry of pipeline stages. Each stage has an entry here and is implemented in a submodule.

mod add_fields;
mod bucket;
mod bucket_auto;
mod count;
mod densify;
mod documents;
mod facet;
pub(super) mod fill;
mod fusion;
mod geo_near;
mod granularity;
mod graph_lookup;
mod group;
mod join;
mod join_arguments;
mod join_cache;
mod join_index;
mod lookup;
mod matching;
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
mod sub_pipeline;
mod uncorrelated_start;
mod union_with;
mod unset;
mod unwind;
mod window;

use bson::raw::{RawBsonRef, RawDocument};
use document::validate::DOCUMENT_BYTES_MAX;
use document::{DocumentError, Edition, ErrorKind, raw, work};

use super::borrowed::BorrowedDocuments;
use super::pipeline::Pipeline;
use super::stage::Stage;
use super::step::Reach::{Collections, Document, Input, Source};
use super::step::Variables::{AsConstants, AsParameters};
use super::step::{Kind, Reach, Variables};
use crate::context::{Context, DocumentStream};
use crate::filter::Filter;

type ParseStage = fn(RawBsonRef<'_>, &Context) -> Result<Stage, DocumentError>;

/// All stages.
#[rustfmt::skip]
const REGISTRY: &[(&str, ParseStage, Reach, Variables)] = &[
    ("$addFields", add_fields::parse, Document, AsParameters),
    ("$bucket", bucket::parse, Input, AsConstants),
    ("$bucketAuto", bucket_auto::parse, Input, AsConstants),
    ("$count", count::parse, Input, AsConstants),
    ("$densify", densify::parse, Input, AsConstants),
    ("$documents", documents::parse, Source, AsConstants),
    ("$facet", facet::parse, Collections, AsConstants),
    ("$fill", fill::parse, Input, AsConstants),
    ("$geoNear", geo_near::parse, Collections, AsConstants),
    ("$graphLookup", graph_lookup::parse, Collections, AsConstants),
    ("$group", group::parse, Input, AsParameters),
    ("$limit", skip_limit::parse_limit, Input, AsConstants),
    ("$lookup", lookup::parse, Collections, AsParameters),
    ("$match", matching::parse, Document, AsParameters),
    ("$project", project::parse, Document, AsParameters),
    ("$rankFusion", parse_rank_fusion, Source, AsConstants),
    ("$redact", redact::parse, Document, AsParameters),
    ("$replaceRoot", replace_root::parse, Document, AsParameters),
    ("$replaceWith", replace_root::parse_with, Document, AsParameters),
    ("$sample", sample::parse, Input, AsConstants),
    ("$score", score::parse, Input, AsConstants),
    ("$scoreFusion", parse_score_fusion, Source, AsConstants),
    ("$search", search::parse_text, Source, AsConstants),
    ("$searchMeta", search::parse_text_meta, Source, AsConstants),
    ("$set", add_fields::parse_set, Document, AsParameters),
    ("$setWindowFields", window::parse, Input, AsConstants),
    ("$skip", skip_limit::parse_skip, Input, AsConstants),
    ("$sort", sorting::parse, Input, AsConstants),
    ("$sortByCount", sort_by_count::parse, Input, AsConstants),
    ("$unionWith", parse_union_with, Collections, AsConstants),
    ("$unset", unset::parse, Document, AsConstants),
    ("$unwind", unwind::parse, Document, AsConstants),
    ("$vectorSearch", search::parse_vector, Source, AsConstants),
];

/// The names of all stages.
pub(crate) fn stage_names() -> Vec<&'static str> {
    REGISTRY.iter().map(|(name, ..)| *name).collect()
}

/// What the output of the stage `name` can depend on; `None` if there is no such stage.
pub(super) fn reach_of(name: &str) -> Option<Reach> {
    let row = REGISTRY.iter().find(|(known, ..)| *known == name);
    row.map(|(_, _, reach, _)| *reach)
}

fn parse_union_with(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    union_with::parse(argument, context, |stages, context| {
        let pipeline = Pipeline::parse(stages, context)?;
        Ok((pipeline.stages, pipeline.provided))
    })
}

fn parse_rank_fusion(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    fusion::parse_rank(argument, context, input_parser())
}

fn parse_score_fusion(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    fusion::parse_score(argument, context, input_parser())
}

fn input_parser() -> fusion::InputParser {
    fusion::InputParser {
        is_stage: |name| reach_of(name).is_some(),
        parse: |stages, context| Ok(Pipeline::parse(stages, context)?.provided),
    }
}

/// Parses `{$stage: argument}`.
pub(super) fn parse(
    stage: &RawDocument,
    is_first: bool,
    context: &Context,
) -> Result<(Stage, Kind), DocumentError> {
    let mut fields = raw::elements(stage);
    let (Some(field), None) = (fields.next(), fields.next()) else {
        return Err(DocumentError::location(
            40323,
            "A pipeline stage specification object must contain exactly one field.",
        ));
    };
    let &(_, parse, reach, variables) = REGISTRY
        .iter()
        .find(|(name, ..)| *name == field.name)
        .ok_or_else(|| placement::unknown(field.name, is_first))?;
    placement::check_scoring(field.name, is_first, context)?;
    Ok((parse(field.value(), context)?, Kind { reach, variables }))
}

/// The size limit of an intermediate document, which a later stage may shrink again.
const INTERMEDIATE_BYTES_MAX: usize = crate::assignments::OUTPUT_BYTES_MAX;

/// Runs one stage; the stages after it pull at most `rows_wanted` rows.
pub(super) fn run(
    stage: &Stage,
    input: DocumentStream,
    rows_wanted: Option<usize>,
    context: &Context,
) -> DocumentStream {
    match stage {
        Stage::Match(filter) => matching::run(Filter::clone(filter), input),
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
    stage: &Stage,
    input: BorrowedDocuments,
    rows_wanted: Option<usize>,
    context: &Context,
) -> DocumentStream {
    match stage {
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
