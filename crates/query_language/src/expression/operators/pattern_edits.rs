//! `$split`, `$replaceOne` and `$replaceAll` with a regular expression as their second operand.

use std::sync::Arc;

use bson::RawArrayBuf;
use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, Edition};

use super::pattern::compile;
use super::string::{check_replace_operand, split_input};
use crate::expression::budget::Growth;
use crate::expression::comparer::Comparer;
use crate::expression::environment::Environment;
use crate::expression::operands::{Operands, null, text};
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::Computation;
use crate::pattern::Pattern;
use crate::wanted::ReadPaths;

/// One of the operators with a constant pattern, which is compiled once.
#[derive(Debug)]
struct Precompiled {
    name: &'static str,
    operands: Vec<Expression>,
    pattern: Pattern,
    comparer: Comparer,
}

/// The operator `name`, if it is one of this module's and has a constant pattern.
pub(super) fn precompiled(
    name: &'static str,
    operands: &mut Vec<Expression>,
) -> Result<Option<Expression>, DocumentError> {
    let constant = operands.get(1).and_then(Expression::as_constant);
    let (Some(RawBson::RegularExpression(regex)), "$split" | "$replaceOne" | "$replaceAll") =
        (constant, name)
    else {
        return Ok(None);
    };
    let pattern = match compile(
        name,
        regex.pattern.as_str(),
        regex.options.as_str(),
        Edition::CURRENT,
    ) {
        // `$split` of null is null, whatever the pattern.
        Err(error) if name == "$split" && error.kind.code() == 51111 => return Ok(None),
        pattern => pattern?,
    };
    let operator = Precompiled {
        name,
        pattern,
        operands: std::mem::take(operands),
        comparer: Comparer::default(),
    };
    Ok(Some(Node::Prepared(Arc::new(operator)).into()))
}

/// The operator's result, if its second operand has evaluated to a pattern.
pub(super) fn with_computed_pattern(operands: &Operands<'_>) -> Option<Computation> {
    let edition = operands.edition();
    let regex = operands
        .value(1)
        .as_regex()
        .filter(|_| edition > Edition::LAST_FROZEN)?;
    let pattern = compile(
        operands.name,
        regex.pattern.as_str(),
        regex.options.as_str(),
        edition,
    );
    Some(pattern.and_then(|pattern| edit(operands, &pattern)))
}

impl Compute for Precompiled {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let values = self.operands.iter().map(|it| it.evaluate_in(environment));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let operands = Operands::new(
            self.name,
            &values,
            &self.operands,
            &self.comparer,
            Edition::CURRENT,
            environment,
        );
        edit(&operands, &self.pattern)
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        self.operands.iter().all(|it| it.add_needs(fields))
    }
}

fn edit(operands: &Operands<'_>, pattern: &Pattern) -> Computation {
    match operands.name {
        "$split" if operands.nullish(0) => null(),
        "$split" => split(split_input(operands)?, pattern),
        "$replaceOne" => replace(operands, pattern, 1),
        _ => replace(operands, pattern, usize::MAX),
    }
}

/// The parts between the matches, and between them the groups of each match.
fn split(input: &str, pattern: &Pattern) -> Computation {
    let (mut parts, mut growth, mut end) = (RawArrayBuf::new(), Growth::default(), 0);
    for groups in pattern.captures_to_end(input) {
        let mut groups = groups?.into_iter().map(Option::unwrap_or_default);
        let whole = groups.next().unwrap_or_default();
        for part in std::iter::once(end..whole.start).chain(groups) {
            parts.push(RawBsonRef::String(input.get(part).unwrap_or_default()));
            growth.reach(parts.as_bytes().len())?;
        }
        end = whole.end;
    }
    parts.push(RawBsonRef::String(input.get(end..).unwrap_or_default()));
    Ok(Some(RawBson::Array(parts)))
}

/// The replacement is literal text; it cannot refer to groups.
fn replace(operands: &Operands<'_>, pattern: &Pattern, count_max: usize) -> Computation {
    check_replace_operand(operands, 0)?;
    check_replace_operand(operands, 2)?;
    let (Some(input), Some(replacement)) = (operands.text(0), operands.text(2)) else {
        return null();
    };
    let (mut out, mut growth, mut end) = (String::new(), Growth::default(), 0);
    for groups in pattern.captures_to_end(input).take(count_max) {
        let whole = groups?[0].clone().unwrap_or_default();
        out.extend([input.get(end..whole.start).unwrap_or_default(), replacement]);
        growth.reach(out.len())?;
        end = whole.end;
    }
    text(out + input.get(end..).unwrap_or_default())
}
