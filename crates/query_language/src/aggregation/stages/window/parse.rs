//! Parsing of `$setWindowFields`.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::rawdoc;
use document::key_encoding::Direction;
use document::number::Numeric;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::bounds::{Bounds, WHOLE};
use super::functions::Function;
use super::scaler::Scaler;
use super::series::MovingAverage;
use super::{Inner, SetWindowFields};
use crate::aggregation::accumulated_field::AccumulatedField;
use crate::aggregation::stage::Stage;
use crate::aggregation::stages::options::Options;
use crate::assignments::Assignments;
use crate::context::Context;
use crate::expression::{Expression, Scope, TimeUnit};
use crate::field_path::check_path;
use crate::sort::SortSpec;

const RANKS: [&str; 3] = ["$rank", "$denseRank", "$documentNumber"];
const BY_ORDER: [&str; 4] = ["$top", "$topN", "$bottom", "$bottomN"];

fn fail<T>(message: impl Into<String>) -> Result<T, DocumentError> {
    Err(DocumentError::failed_to_parse(message))
}

pub(crate) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let mut options = Options::of("$setWindowFields", argument, 9)?;
    let partition_by = options.take("partitionBy");
    let sort = options.without_null("sortBy").document("sortBy")?;
    let output = options.document("output")?;
    options.finish(40415)?;
    let Some(output) = output else {
        return Err(DocumentError::location(
            40414,
            "BSON field '$setWindowFields.output' is missing but a required field",
        ));
    };
    let sort = sort
        .map(|fields| SortSpec::parse_in(fields, context))
        .transpose()?
        .filter(|sort| !sort.is_empty())
        .map(|sort| sort.with_collation(context.collation()));
    let mut targets = Assignments::new();
    let mut functions = Vec::new();
    for field in raw::elements(output) {
        check_path(field.name)?;
        let RawBsonRef::Document(specification) = field.value() else {
            return fail(format!("The field '{}' must be an object", field.name));
        };
        targets
            .insert(field.name, functions.len())
            .map_err(|error| DocumentError::location(6_307_900, error.message))?;
        functions.push(parse_function(specification, sort.as_ref(), context)?);
    }
    let partition_by = partition_by.map(|expression| Expression::parse(expression, context));
    let partition_by = partition_by.transpose()?;
    // MongoDB looks for a computed partition value in `CURRENT`, so it never changes if that is bound.
    let separates = |it: &Expression| !context.binds_current() || it.as_path().is_some();
    let is_partitioned = partition_by.as_ref().is_some_and(separates);
    // A partition value that varies is the first field of the sort, so `_id` is then not alone.
    let input_order = if partition_by.as_ref().is_none_or(Expression::is_constant) {
        sort.clone().map(SortSpec::with_whole_id)
    } else {
        sort.clone()
    };
    let whole_order = match &partition_by {
        None => input_order.clone().filter(|it| !it.is_by_score()),
        // A sort reads a number in a path as a position, and an expression does not.
        Some(value) => (value.as_path().map(|names| names.join(".")))
            .filter(|it| {
                check_path(it).is_ok() && !document::path::Path::parse(it.as_str()).has_positions()
            })
            .and_then(|it| SortSpec::by_path_then(&it, input_order.as_ref(), context)),
    };
    Ok(Stage::Other(Box::new(SetWindowFields {
        inner: Arc::new(Inner {
            partition_by,
            is_partitioned,
            current: context.bound_current(),
            sort,
            input_order,
            whole_order,
            targets,
            functions,
            order: context.value_order(),
            resources: context.resources().clone(),
        }),
        is_input_sorted: false,
        preselection: None,
    })))
}

fn parse_function(
    specification: &RawDocument,
    sort: Option<&SortSpec>,
    context: &Context,
) -> Result<Function, DocumentError> {
    let mut window = None;
    let mut function = None;
    for field in raw::elements(specification) {
        match (field.name, field.value()) {
            ("window", RawBsonRef::Document(bounds)) => {
                window = Some(Bounds::parse(bounds, context)?);
            }
            ("window", _) => return fail("'window' field must be an object"),
            _ if function
                .as_ref()
                .is_some_and(|(name, _): &(String, _)| RANKS.contains(&&**name)) =>
            {
                let message = "Rank style window functions take no other arguments";
                return Err(DocumentError::location(5_371_601, message));
            }
            (name, _) if function.is_some() => {
                return fail(format!(
                    "Cannot specify two functions in window function spec: {name}"
                ));
            }
            (name, argument) if name.starts_with('$') => {
                function = Some((name.to_owned(), raw::owned(argument)))
            }
            (name, _) => return fail(format!("Unrecognized window function argument: {name}")),
        }
    }
    let Some((name, argument)) = function else {
        return fail("Must specify a window function in output field");
    };
    let bounds = window.unwrap_or(WHOLE);
    if matches!(bounds, Bounds::Range { .. }) && sort.is_none_or(|sort| sort.fields().len() != 1) {
        return Err(DocumentError::location(
            5_339_902,
            "Range-based bounds require sortBy a single field",
        ));
    }
    let is_descending =
        sort.is_some_and(|sort| sort.fields()[0].direction == Direction::Descending);
    if matches!(bounds, Bounds::Range { .. }) && is_descending && context.is_strict() {
        let message = "Range-based bounds require an ascending sortBy";
        return Err(DocumentError::location(8_947_401, message));
    }
    if bounds.needs_sort() && sort.is_none() {
        return Err(DocumentError::location(
            5_339_901,
            "Document-based bounds require a sortBy",
        ));
    }
    of_name(&name, argument.as_raw_bson_ref(), window, sort, context)
}

fn of_name(
    name: &str,
    argument: RawBsonRef<'_>,
    window: Option<Bounds>,
    sort: Option<&SortSpec>,
    context: &Context,
) -> Result<Function, DocumentError> {
    let bounds = window.unwrap_or(WHOLE);
    let no_window = || match window {
        None => Ok(()),
        Some(_) => fail(format!("{name} does not accept a 'window' field")),
    };
    let sorted = || match sort {
        Some(_) => Ok(()),
        None => fail(format!("{name} requires a sortBy")),
    };
    let one_field = || match sort.map(SortSpec::fields) {
        Some([_]) => Ok(()),
        _ => Err(DocumentError::location(
            5_624_900,
            format!("{name} requires a sortBy with exactly one element"),
        )),
    };
    match name {
        _ if RANKS.contains(&name) => {
            let refused = match argument {
                _ if window.is_some() => Some((5_371_601, "does not accept a 'window' field")),
                _ if sort.is_none() => Some((
                    5_371_602,
                    "must be specified with a top level sortBy expression",
                )),
                RawBsonRef::Document(empty) if empty.is_empty() => None,
                _ => Some((5_371_603, "must be specified with '{}' as the value")),
            };
            if let Some((code, reason)) = refused {
                return Err(DocumentError::location(code, format!("{name} {reason}")));
            }
            if name != "$documentNumber" {
                one_field().map_err(|error| DocumentError::location(5_371_602, error.message))?;
            }
            Ok(match name {
                "$documentNumber" => Function::DocumentNumber,
                _ => Function::Rank {
                    dense: name == "$denseRank",
                },
            })
        }
        "$shift" => {
            no_window()?;
            sorted()?;
            shift(argument, context)
        }
        "$derivative" | "$integral" => {
            one_field()?;
            if name == "$derivative" && window.is_none() {
                return fail("$derivative requires explicit window bounds");
            }
            let (input, unit) = input_and_unit(argument, context)?;
            Ok(match name {
                "$derivative" => Function::Derivative(input, unit, bounds),
                _ => Function::Integral(input, unit, bounds),
            })
        }
        "$expMovingAvg" => {
            no_window()?;
            sorted()?;
            moving_average(argument, context)
        }
        "$covariancePop" | "$covarianceSamp" => {
            let operands: Vec<_> = argument
                .as_array()
                .into_iter()
                .flat_map(raw::members)
                .collect();
            let (x, y) = match operands[..] {
                [x, y] => (
                    Expression::parse(x, context)?,
                    Expression::parse(y, context)?,
                ),
                // Any expression is allowed, and values that are not pairs are ignored.
                _ => (
                    pair_member(argument, 0, context)?,
                    pair_member(argument, 1, context)?,
                ),
            };
            Ok(Function::Covariance {
                x,
                y,
                sample: name == "$covarianceSamp",
                bounds,
            })
        }
        "$locf" => {
            no_window()?;
            Ok(Function::CarriedForward(Expression::parse(
                argument, context,
            )?))
        }
        "$linearFill" => {
            no_window()?;
            one_field()?;
            Ok(Function::LinearFill(Expression::parse(argument, context)?))
        }
        "$minMaxScaler" if context.has_recent_syntax() => {
            Scaler::parse(argument, bounds, context).map(Function::Scaler)
        }
        _ if name == "$accumulator" || name == "$mergeObjects" && !context.has_recent_syntax() => {
            fail(format!("Unrecognized window function, {name}"))
        }
        _ => {
            let mut clause = DocumentWriter::with_capacity(64);
            // Unlike in `$group`, an array here is an array expression, so wrap it as the only
            // operand.
            let operands = argument.as_array().map(|_| raw::array_of([argument]));
            clause.append(
                name,
                operands.as_deref().map_or(argument, RawBsonRef::Array),
            );
            let clause = clause.finish();
            let clause: &RawDocument = &clause;
            // Strict syntax would reject the one-operand list that was just built.
            let is_strict = context.is_strict() && operands.is_none();
            let context = context.clone().with_strict_syntax(is_strict);
            let parsed = AccumulatedField::parse(
                "output",
                RawBsonRef::Document(clause),
                &Scope::new(&context),
            );
            match parsed {
                Err(error) if error.kind.code() == 15952 => {
                    fail(format!("Unrecognized window function, {name}"))
                }
                Ok(_) if context.binds_current() && BY_ORDER.contains(&name) => {
                    among_ties(name, argument, bounds, &context)
                }
                parsed => Ok(Function::Accumulated(parsed?.in_window(), bounds)),
            }
        }
    }
}

/// One of [`BY_ORDER`] if its `sortBy` reads the variable `CURRENT`, so that all documents tie. It
/// selects the same ones as MongoDB.
fn among_ties(
    name: &str,
    argument: RawBsonRef<'_>,
    bounds: Bounds,
    context: &Context,
) -> Result<Function, DocumentError> {
    let option = |name| raw::field(argument.as_document()?, name).map(raw::owned);
    let output = option("output").expect("the function has been parsed");
    let is_first = name.starts_with("$top") || bounds.only_grows();
    let clause = match (option("n"), is_first) {
        (None, true) => rawdoc! { "$first": { "$ifNull": [output, null] } },
        (None, false) => rawdoc! { "$last": { "$ifNull": [output, null] } },
        (Some(n), true) => rawdoc! { "$firstN": { "input": output, "n": n } },
        (Some(n), false) => rawdoc! { "$lastN": { "input": output, "n": n } },
    };
    let clause = RawBsonRef::Document(&clause);
    let field = AccumulatedField::parse("output", clause, &Scope::new(context))?;
    Ok(Function::Accumulated(field, bounds))
}

/// The element at `index` if `pair` evaluates to an array of two, and otherwise null.
fn pair_member(
    pair: RawBsonRef<'_>,
    index: i32,
    context: &Context,
) -> Result<Expression, DocumentError> {
    let member = rawdoc! { "$let": {
        "vars": { "pair": raw::owned(pair) },
        "in": { "$cond": [
            { "$and": [{ "$isArray": "$$pair" }, { "$eq": [{ "$size": "$$pair" }, 2] }] },
            { "$arrayElemAt": ["$$pair", index] },
            null,
        ] },
    } };
    Expression::parse(RawBsonRef::Document(&member), context)
}

fn shift(argument: RawBsonRef<'_>, context: &Context) -> Result<Function, DocumentError> {
    let mut options = Options::of("$shift", argument, 9)?;
    let output = options.require("output", 9)?;
    let by = options.require("by", 9)?;
    let default = options.take("default");
    options.finish(9)?;
    let Some(by) = Numeric::of(by).and_then(Numeric::as_whole) else {
        return fail("'$shift:by' field must be an integer");
    };
    let default = match default {
        None => RawBson::Null,
        Some(default) => match Expression::parse(default, context)?.evaluate_if_constant()? {
            Some(value) => value,
            None => return fail("'$shift:default' expression must yield a constant value"),
        },
    };
    Ok(Function::Shift {
        output: Expression::parse(output, context)?,
        by,
        default,
    })
}

fn input_and_unit(
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<(Expression, Option<TimeUnit>), DocumentError> {
    let mut options = Options::of("$derivative", argument, 9)?;
    let input = options.require("input", 9)?;
    let unit = options.take("unit").map(TimeUnit::of).transpose()?;
    options.finish(9)?;
    if unit.is_some_and(|unit| unit.millis().is_none()) {
        return Err(DocumentError::location(
            5_490_710,
            "unit must be 'week', 'day', 'hour', 'minute', 'second' or 'millisecond'",
        ));
    }
    Ok((Expression::parse(input, context)?, unit))
}

fn moving_average(argument: RawBsonRef<'_>, context: &Context) -> Result<Function, DocumentError> {
    let mut options = Options::of("$expMovingAvg", argument, 9)?;
    let input = options.require("input", 9)?;
    let n = options.take("N");
    let alpha = options.take("alpha");
    options.finish(9)?;
    let alpha = match (n, alpha) {
        (Some(n), None) => match Numeric::of(n).and_then(Numeric::as_whole) {
            Some(n @ 1..) => MovingAverage::alpha_of_periods(n),
            _ => return fail("'N' field must be an integer greater than zero"),
        },
        (None, Some(alpha)) => match Numeric::of(alpha) {
            Some(alpha) if alpha.as_double() > 0.0 && alpha.as_double() < 1.0 => alpha.as_decimal(),
            _ => {
                return fail(format!(
                    "'alpha' must be between 0 and 1 (exclusive), found alpha: {}",
                    display::value(alpha)
                ));
            }
        },
        _ => {
            return fail(
                "$expMovingAvg sub object must have exactly two fields: An 'input' field, and either an 'N' field or an 'alpha' field",
            );
        }
    };
    Ok(Function::MovingAverage {
        input: Expression::parse(input, context)?,
        alpha,
    })
}
