//! The registry of expression operators: each entry has a name, an argument form and a function.

mod accumulated;
mod arithmetic;
mod array;
mod array_parts;
mod binary_numbers;
mod binary_text;
mod bits;
mod bucketing;
mod comparison;
mod conditional;
mod convert;
mod date;
mod each;
mod extended_json;
mod growing_set;
mod hash;
mod json_text;
mod literal;
mod logarithm;
mod logical;
mod loop_variables;
mod meta;
mod named;
mod number_text;
mod object;
mod operand_order;
mod pattern;
mod pattern_edits;
mod random;
mod recent_conversions;
mod reduce;
mod registry;
mod rounding;
mod sets;
mod similarity;
mod sort_array;
mod string;
mod substring;
mod top;
mod trigonometry;
mod type_of;
mod variables;

use bson::raw::RawBsonRef;
use document::{DocumentError, Edition, ErrorKind};

use super::comparer::Comparer;
use super::operands::fail;
use super::parse::list;
use super::scope::Scope;
use super::tree::{Expression, Node};
use crate::math::Math;
pub(crate) use array_parts::positive_n;
pub(crate) use binary_text::payload;
pub(crate) use date::arithmetic::{TimeUnit, later_in_utc};
use registry::Entry;
pub(crate) use registry::{is_operator, is_unsupported, operator_names};

/// See [`Uses::needs_constants`](crate::context::Uses::needs_constants).
const NEEDING_CONSTANTS: [&str; 8] = [
    "$max",
    "$min",
    "$reduce",
    "$regexFind",
    "$regexFindAll",
    "$regexMatch",
    "$setIntersection",
    "$setUnion",
];

/// Parses `{name: argument}`.
pub(super) fn parse(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let scope = &operand_order::scope_within(name, scope);
    let edition = scope.context().edition();
    let is_known = name != "$toUUID" || edition >= Edition::Third;
    let has_recent_syntax = scope.context().has_recent_syntax();
    let Some((name, entry)) = registry::find(name, has_recent_syntax).filter(|_| is_known) else {
        return Err(DocumentError::new(
            ErrorKind::InvalidPipelineOperator,
            format!("Unrecognized expression '{name}'"),
        ));
    };
    let context = scope.context();
    context.note_use(|uses| uses.needs_constants |= NEEDING_CONSTANTS.contains(&name));
    let (mut operands, evaluate) = match entry {
        Entry::Exactly(wanted, evaluate) => {
            let operands = list(argument, scope)?;
            if operands.len() != *wanted {
                return fail(
                    16020,
                    format!(
                        "Expression {name} takes exactly {wanted} arguments. {} were passed in.",
                        operands.len()
                    ),
                );
            }
            (operands, evaluate)
        }
        Entry::Conversion(evaluate) => {
            let operands = list(argument, scope)?;
            if operands.len() != 1 {
                return fail(
                    50723,
                    format!("{name} requires a single argument, got {}", operands.len()),
                );
            }
            (operands, evaluate)
        }
        Entry::Between(least, most, evaluate) => {
            let operands = list(argument, scope)?;
            if !(*least..=*most).contains(&operands.len()) {
                return fail(
                    28667,
                    format!(
                        "Expression {name} takes at least {least} arguments, and at most {most}, but {} were passed in.",
                        operands.len()
                    ),
                );
            }
            (operands, evaluate)
        }
        Entry::AtLeast(least, evaluate) => {
            let mut operands = list(argument, scope)?;
            check_at_least(name, *least, operands.len())?;
            if edition >= Edition::Fourth && scope.is_optimized {
                operand_order::move_constants(name, &mut operands, scope.context());
            }
            (operands, evaluate)
        }
        Entry::Named(named, evaluate) => (named.parse(name, argument, scope)?, evaluate),
        Entry::Listed(parse, evaluate) => (parse(name, argument, scope)?, evaluate),
        Entry::Parsed(parse) => return parse(name, argument, scope),
        Entry::Refused(reason) => {
            return Err(DocumentError::new(
                ErrorKind::CommandNotSupported,
                format!("{name} is not supported: {reason}"),
            ));
        }
    };
    if edition > Edition::LAST_FROZEN {
        end_at_first(name, &mut operands);
    }
    if has_recent_syntax && let Some(operator) = pattern_edits::precompiled(name, &mut operands)? {
        return Ok(operator);
    }
    Ok(Node::Operator {
        name,
        comparer: Comparer::new(name, &operands, scope.context().comparison()),
        operands,
        evaluate: *evaluate,
        edition,
        math: Math::of(edition),
        folded: None,
    }
    .into())
}

/// Lets the operand of an operator that reads only the first member of an array omit the others.
fn end_at_first(name: &str, operands: &mut [Expression]) {
    let array = match (name, operands) {
        ("$first", [array]) => array,
        ("$arrayElemAt", [array, at]) if at.as_constant() == Some(&bson::RawBson::Int32(0)) => {
            array
        }
        _ => return,
    };
    if let Node::Prepared(prepared) = &mut array.node
        && let Some(shorter) = prepared.until_first()
    {
        *prepared = shorter;
    }
}

fn check_at_least(name: &str, least: usize, count: usize) -> Result<(), DocumentError> {
    if count >= least {
        return Ok(());
    }
    match name {
        "$ifNull" => fail(
            1_257_300,
            format!("{name} needs at least two arguments, had: {count}"),
        ),
        "$setEquals" => fail(
            17045,
            format!("{name} needs at least two arguments had: {count}"),
        ),
        _ => fail(
            16020,
            format!("Expression {name} takes at least {least} arguments. {count} were passed in."),
        ),
    }
}
