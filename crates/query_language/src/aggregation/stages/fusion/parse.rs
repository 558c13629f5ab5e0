//! The specifications of `$rankFusion` and `$scoreFusion`, with MongoDB's error codes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, display, raw};

use super::by_score::{ByScore, Formula};
use super::input::Input;
use super::{Fusion, Method};
use crate::aggregation::stage::{Provided, Stage, name_of};
use crate::aggregation::stages::options::Options;
use crate::aggregation::stages::scoring::Normalization;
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

/// The stages that rank documents; each input of `$rankFusion` must contain at least one.
const RANKING: &[&str] = &["$search", "$sort", "$vectorSearch"];

/// The name of a fusion stage, what it needs of its inputs, and its codes for invalid ones.
struct Rules {
    name: &'static str,
    export: Export,
    empty_code: i32,
    nested_code: i32,
    changing_code: i32,
}

const RANK: Rules = Rules {
    name: "$rankFusion",
    export: Export::Ranked,
    empty_code: 9_834_300,
    nested_code: 10_473_002,
    changing_code: 9_191_103,
};

const SCORE: Rules = Rules {
    name: "$scoreFusion",
    export: Export::Plain,
    empty_code: 9_402_503,
    nested_code: 10_473_003,
    changing_code: 9_402_502,
};

/// The top-level options of both stages.
struct Specification<'a> {
    input: &'a RawDocument,
    combination: Option<&'a RawDocument>,
    has_details: bool,
}

/// Callbacks into the stage registry for parsing input pipelines. They avoid a dependency cycle,
/// since the registry depends on this module.
#[derive(Clone, Copy)]
pub(crate) struct InputParser {
    pub is_stage: fn(&str) -> bool,
    pub parse: fn(&RawArray, &Context) -> Result<Provided, DocumentError>,
}

pub(crate) fn parse_rank(
    argument: RawBsonRef<'_>,
    context: &Context,
    parser: InputParser,
) -> Result<Stage, DocumentError> {
    let Specification {
        input,
        combination,
        has_details,
    } = specification(RANK.name, argument)?;
    let pipelines = only_field("$rankFusion.input", input, "pipelines")?;
    let weights = combination.map(|it| only_field("$rankFusion.combination", it, "weights"));
    let weights = weights.transpose()?;
    let fusion = fusion(
        &RANK,
        pipelines,
        weights,
        has_details,
        context,
        parser,
        |_| Ok(Method::Rank),
    )?;
    Ok(Stage::Other(Box::new(fusion)))
}

pub(crate) fn parse_score(
    argument: RawBsonRef<'_>,
    context: &Context,
    parser: InputParser,
) -> Result<Stage, DocumentError> {
    const INPUT: &str = "$scoreFusion.input";
    let Specification {
        input,
        combination,
        has_details,
    } = specification(SCORE.name, argument)?;
    let mut input = Options::of(INPUT, input.into(), 9)?;
    let pipelines = input.without_null("pipelines").document("pipelines")?;
    let normalization = input.without_null("normalization").text("normalization")?;
    input.finish(40415)?;
    let pipelines = pipelines.ok_or_else(|| missing(INPUT, "pipelines"))?;
    let normalization = normalization.ok_or_else(|| missing(INPUT, "normalization"))?;
    let normalization = Normalization::parse("$scoreFusion.input.normalization", normalization)?;
    let (weights, expression) = combination.map_or(Ok((None, None)), parse_combination)?;
    let method = |inputs: &[Input]| {
        let formula = expression.map(|it| Formula::parse(it, inputs, context));
        Ok(Method::Score(Arc::new(ByScore {
            normalization,
            formula: formula.transpose()?,
        })))
    };
    let fusion = fusion(
        &SCORE,
        pipelines,
        weights,
        has_details,
        context,
        parser,
        method,
    )?;
    Ok(Stage::Other(Box::new(fusion)))
}

/// The weights and the expression of `$scoreFusion`, of which at most one is set.
fn parse_combination(
    combination: &RawDocument,
) -> Result<(Option<&RawDocument>, Option<RawBsonRef<'_>>), DocumentError> {
    const PATH: &str = "$scoreFusion.combination";
    let mut options = Options::of(PATH, combination.into(), 9)?;
    let weights = options.without_null("weights").document("weights")?;
    let method = options.without_null("method").text("method")?;
    let expression = options.take("expression");
    options.finish(40415)?;
    let (code, problem) = match (method.unwrap_or("avg"), expression, weights) {
        ("avg", None, _) | ("expression", Some(_), None) => return Ok((weights, expression)),
        ("avg", Some(_), _) => (10_017_300, "needs method: 'expression' for its expression"),
        ("expression", None, _) => (10_017_300, "needs an expression for its method"),
        ("expression", ..) => (10_017_301, "cannot have both an expression and weights"),
        (other, ..) => {
            let message = format!("{PATH}.method must be avg or expression, not '{other}'");
            return Err(DocumentError::bad_value(message));
        }
    };
    Err(DocumentError::location(code, format!("{PATH} {problem}")))
}

fn specification<'a>(
    stage: &'static str,
    argument: RawBsonRef<'a>,
) -> Result<Specification<'a>, DocumentError> {
    let mut options = Options::of(stage, argument, 9)?;
    let input = options.without_null("input").document("input")?;
    let combination = options.without_null("combination");
    let combination = combination.document("combination")?;
    let has_details = options.without_null("scoreDetails");
    let has_details = has_details.boolean("scoreDetails")?.unwrap_or(false);
    options.finish(40415)?;
    let input = input.ok_or_else(|| missing(stage, "input"))?;
    Ok(Specification {
        input,
        combination,
        has_details,
    })
}

fn fusion(
    rules: &Rules,
    pipelines: &RawDocument,
    weights: Option<&RawDocument>,
    has_details: bool,
    context: &Context,
    parser: InputParser,
    method: impl FnOnce(&[Input]) -> Result<Method, DocumentError>,
) -> Result<Fusion, DocumentError> {
    let stage = rules.name;
    let collections = placement::own_collection(stage, context)?;
    let is_carried = context.metadata().is_carried;
    let context = context.clone().exporting(rules.export);
    let (mut inputs, mut text_score) = (BTreeMap::new(), false);
    for pipeline in raw::elements(pipelines) {
        let name = pipeline.name;
        let RawBsonRef::Array(stages) = pipeline.value() else {
            let message = format!("{stage} input pipeline '{name}' must be an array");
            return Err(DocumentError::type_mismatch(message));
        };
        check_name(name)?;
        text_score |= parse_input(rules, name, stages, &context, parser)?.text_score;
        let input = Input {
            name: name.to_owned(),
            stages: stages.to_owned(),
            weight: 1.0,
        };
        if inputs.insert(name, input).is_some() {
            let message = format!("{stage} has two input pipelines named '{name}'");
            return Err(DocumentError::location(9_921_000, message));
        }
    }
    if inputs.is_empty() {
        let message = format!("{stage} requires at least one input pipeline");
        return Err(DocumentError::bad_value(message));
    }
    if let Some(weights) = weights {
        set_weights(stage, weights, &mut inputs)?;
    }
    let available = Available {
        score: true,
        score_details: has_details,
    };
    let inputs: Arc<[Input]> = inputs.into_values().collect();
    Ok(Fusion {
        name: stage,
        method: method(&inputs)?,
        inputs,
        has_details,
        is_carried,
        provided: Provided {
            available,
            text_score,
        },
        collections,
        context,
    })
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
    rules: &Rules,
    name: &str,
    stages: &RawArray,
    context: &Context,
    parser: InputParser,
) -> Result<Provided, DocumentError> {
    let invalid = |code, problem: &str| {
        let message = format!("{} input pipeline '{name}' {problem}", rules.name);
        Err(DocumentError::location(code, message))
    };
    if stages.is_empty() {
        return invalid(rules.empty_code, "must not be empty");
    }
    let is_ranked = rules.export == Export::Ranked;
    // Malformed and unknown stages are skipped here, because `parser.parse` reports them.
    let listed = || raw::members(stages).filter_map(RawBsonRef::as_document);
    for (position, stage) in listed().enumerate() {
        match name_of(stage) {
            fusion @ ("$rankFusion" | "$scoreFusion") => {
                let code = [rules.nested_code, 10_170_100][usize::from(position > 0)];
                return invalid(code, &format!("must not contain {fusion}"));
            }
            "$score" if is_ranked => return invalid(10_614_800, "must not contain $score"),
            "$score" => {}
            other if changes_documents(stage, parser) => {
                let problem = format!(
                    "must not change documents, as {other} does; it may contain {}",
                    SELECTING.join(", ")
                );
                return invalid(rules.changing_code, &problem);
            }
            _ => {}
        }
    }
    let provided = (parser.parse)(stages, context)?;
    if !is_ranked && !provided.available.score {
        let problem = "must begin with $search, $vectorSearch or $text, or contain a $score";
        return invalid(9_402_500, problem);
    }
    if is_ranked && !listed().any(|stage| RANKING.contains(&name_of(stage))) {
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
    stage: &str,
    weights: &RawDocument,
    inputs: &mut BTreeMap<&str, Input>,
) -> Result<(), DocumentError> {
    if raw::elements(weights).count() > inputs.len() {
        let message = format!("{stage} has more weights than input pipelines");
        return Err(DocumentError::location(9_460_301, message));
    }
    for weight in raw::elements(weights) {
        let invalid = |code, problem: &str| {
            let weight = display::element(weight.name, weight.value());
            let message = format!("{stage} weight {{ {weight} }} {problem}");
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
