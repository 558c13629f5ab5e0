//! The specification of `$rankFusion`, with MongoDB's error codes.

use std::collections::BTreeMap;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, display, raw};

use super::{Input, RankFusion};
use crate::aggregation::stage::{Provided, Stage, name_of};
use crate::aggregation::stages::options::Options;
use crate::aggregation::stages::{placement, search};
use crate::context::{Available, Context, Export};
use crate::field_path::check_name;

/// The stages that an input may contain: they select and order documents, but do not change them.
const SELECTING: &[&str] = &[
    "$limit",
    "$match",
    "$sample",
    "$search",
    "$skip",
    "$sort",
    "$vectorSearch",
];

/// The stages that rank documents; each input pipeline must contain at least one.
const RANKING: &[&str] = &["$search", "$sort", "$vectorSearch"];

/// Callbacks into the stage registry for parsing input pipelines. They avoid a dependency cycle,
/// since the registry depends on this module.
#[derive(Clone, Copy)]
pub(crate) struct InputParser {
    pub is_stage: fn(&str) -> bool,
    pub parse: fn(&RawArray, &Context) -> Result<Provided, DocumentError>,
}

pub(crate) fn parse(
    argument: RawBsonRef<'_>,
    context: &Context,
    parser: InputParser,
) -> Result<Stage, DocumentError> {
    let mut options = Options::of("$rankFusion", argument, 9)?;
    let input = options.without_null("input").document("input")?;
    let combination = options.without_null("combination");
    let combination = combination.document("combination")?;
    let has_details = options.without_null("scoreDetails");
    let has_details = has_details.boolean("scoreDetails")?.unwrap_or(false);
    options.finish(40415)?;
    let input = input.ok_or_else(|| missing("$rankFusion", "input"))?;
    let pipelines = only_field("$rankFusion.input", input, "pipelines")?;
    let weights = combination.map(|it| only_field("$rankFusion.combination", it, "weights"));
    let weights = weights.transpose()?;

    let collections = placement::own_collection("$rankFusion", context)?;
    let is_carried = context.metadata().is_carried;
    let context = context.clone().exporting(Export::Ranked);
    let (mut inputs, mut text_score) = (BTreeMap::new(), false);
    for pipeline in raw::elements(pipelines) {
        let name = pipeline.name;
        let RawBsonRef::Array(stages) = pipeline.value() else {
            let message = format!("$rankFusion input pipeline '{name}' must be an array");
            return Err(DocumentError::type_mismatch(message));
        };
        check_name(name)?;
        text_score |= parse_input(name, stages, &context, parser)?.text_score;
        let input = Input {
            name: name.to_owned(),
            stages: stages.to_owned(),
            weight: 1.0,
        };
        if inputs.insert(name, input).is_some() {
            let message = format!("$rankFusion has two input pipelines named '{name}'");
            return Err(DocumentError::location(9_921_000, message));
        }
    }
    if inputs.is_empty() {
        let message = "$rankFusion requires at least one input pipeline";
        return Err(DocumentError::bad_value(message));
    }
    if let Some(weights) = weights {
        set_weights(weights, &mut inputs)?;
    }
    let available = Available {
        score: true,
        score_details: has_details,
    };
    Ok(Stage::Other(Box::new(RankFusion {
        inputs: inputs.into_values().collect(),
        has_details,
        is_carried,
        provided: Provided {
            available,
            text_score,
        },
        collections,
        context,
    })))
}

/// The value of the field `name`, which must be the only field of `object` and a document.
fn only_field<'a>(
    path: &'static str,
    object: &'a RawDocument,
    name: &str,
) -> Result<&'a RawDocument, DocumentError> {
    let mut options = Options::of(path, object.into(), 9)?;
    let value = options.without_null(name).document(name)?;
    options.finish(40415)?;
    value.ok_or_else(|| missing(path, name))
}

fn missing(path: &str, name: &str) -> DocumentError {
    let message = format!("BSON field '{path}.{name}' is missing but a required field");
    DocumentError::location(40414, message)
}

fn parse_input(
    name: &str,
    stages: &RawArray,
    context: &Context,
    parser: InputParser,
) -> Result<Provided, DocumentError> {
    let invalid = |code, problem: &str| {
        let message = format!("$rankFusion input pipeline '{name}' {problem}");
        Err(DocumentError::location(code, message))
    };
    if stages.is_empty() {
        return invalid(9_834_300, "must not be empty");
    }
    // Malformed and unknown stages are skipped here, because `parser.parse` reports them.
    let listed = || raw::members(stages).filter_map(RawBsonRef::as_document);
    for (position, stage) in listed().enumerate() {
        match name_of(stage) {
            fusion @ ("$rankFusion" | "$scoreFusion") => {
                let code = [10_473_002, 10_170_100][usize::from(position > 0)];
                return invalid(code, &format!("must not contain {fusion}"));
            }
            other if changes_documents(stage, parser) => {
                let problem = format!(
                    "must not change documents, as {other} does; it may contain {}",
                    SELECTING.join(", ")
                );
                return invalid(9_191_103, &problem);
            }
            _ => {}
        }
    }
    let provided = (parser.parse)(stages, context)?;
    if !listed().any(|stage| RANKING.contains(&name_of(stage))) {
        let problem = "must begin with $search or $vectorSearch, or contain a $sort";
        return invalid(9_191_100, problem);
    }
    Ok(provided)
}

fn changes_documents(stage: &RawDocument, parser: InputParser) -> bool {
    let name = name_of(stage);
    if matches!(name, "$search" | "$vectorSearch") {
        let specification = raw::field(stage, name).and_then(RawBsonRef::as_document);
        return specification.is_some_and(|it| search::is_set(it, "returnStoredSource"));
    }
    !SELECTING.contains(&name) && ((parser.is_stage)(name) || matches!(name, "$merge" | "$out"))
}

fn set_weights(
    weights: &RawDocument,
    inputs: &mut BTreeMap<&str, Input>,
) -> Result<(), DocumentError> {
    if raw::elements(weights).count() > inputs.len() {
        let message = "$rankFusion has more weights than input pipelines";
        return Err(DocumentError::location(9_460_301, message));
    }
    for weight in raw::elements(weights) {
        let invalid = |code, problem: &str| {
            let weight = display::element(weight.name, weight.value());
            let message = format!("$rankFusion weight {{ {weight} }} {problem}");
            DocumentError::location(code, message)
        };
        let input = inputs.get_mut(weight.name);
        let input = input.ok_or_else(|| invalid(9_967_500, "names no input pipeline"))?;
        let number = Numeric::of(weight.value());
        let number = number.ok_or_else(|| invalid(13118, "must be a number"))?;
        input.weight = number.as_double();
        if input.weight.is_nan() || input.weight < 0.0 {
            return Err(invalid(9_460_300, "must be zero or positive"));
        }
    }
    Ok(())
}
