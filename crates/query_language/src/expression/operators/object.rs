//! `$mergeObjects $getField $setField $unsetField`.

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, Edition, display};

use super::named::{NamedParameters, Wording};
use crate::accumulators::MergedObject;
use crate::expression::environment::Environment;
use crate::expression::operands::{Operands, fail, null, type_name};
use crate::expression::scope::Scope;
use crate::expression::tree::{Evaluate, Expression, Node};
use crate::expression::value::{Computation, Evaluation, Value, is_nullish};

pub(super) fn merge(operands: &Operands<'_>) -> Computation {
    // A single operand may be an array of objects, as for the accumulator.
    let members: Vec<RawBsonRef<'_>> = match operands.array(0) {
        Some(array) if operands.len() == 1 => raw::members(array).collect(),
        _ => (0..operands.len())
            .map(|index| operands.value(index))
            .collect(),
    };
    let mut merged = MergedObject::default();
    for member in members {
        merged.add(member)?;
    }
    Ok(Some(RawBson::Document(merged.finish())))
}

const GET_FIELD: NamedParameters = NamedParameters {
    not_object: 3_041_700,
    unknown: 3_041_701,
    wording: Wording::Requires,
    parameters: &[("field", Some(3_041_702)), ("input", Some(3_041_703))],
};

/// Parses `$getField`. The short form `{$getField: "a"}` reads from the current document.
pub(super) fn parse_get(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let has_parameters = match argument {
        RawBsonRef::Document(object) => {
            raw::elements(object).any(|field| !field.name.starts_with('$'))
                || raw::elements(object).next().is_none()
        }
        _ => false,
    };
    let operands = match has_parameters {
        true => GET_FIELD.parse(name, argument, scope)?,
        false => vec![
            Expression::parse_in(argument, scope)?,
            Expression::parse_in(RawBsonRef::String("$$CURRENT"), scope)?,
        ],
    };
    if let Some(constant) = operands[0].as_constant()
        && !matches!(constant, RawBson::String(_))
        && !(matches!(constant, RawBson::Null) && scope.context().has_placeholders())
    {
        return fail(
            3_041_704,
            format!(
                "$getField requires 'field' to evaluate to type String, but got {}",
                display::type_name(constant.element_type())
            ),
        );
    }
    Ok(Node::operator(
        "$getField",
        operands,
        Evaluate::Lazily(get),
        scope.context().edition(),
    )
    .into())
}

fn get<'a>(operands: &'a [Expression], environment: Environment<'a, '_>) -> Evaluation<'a> {
    let field = operands[0].evaluate_in(environment)?;
    let Some(RawBsonRef::String(name)) = field.as_ref().map(Value::as_ref) else {
        return fail(
            3_041_704,
            format!(
                "$getField requires 'field' to evaluate to type String, but got {}",
                type_name(&field)
            ),
        );
    };
    let input = operands[1].evaluate_shallow(environment)?;
    let found = |object: &RawDocument| raw::metered_field(object, name).map(raw::owned);
    Ok(match &input {
        Some(Value::Borrowed(RawBsonRef::Document(object))) => {
            raw::metered_field(object, name).map(Value::Borrowed)
        }
        Some(Value::Owned(RawBson::Document(object))) => found(object).map(Value::Owned),
        Some(other) if is_nullish(&Some(other.clone())) => Some(Value::Borrowed(RawBsonRef::Null)),
        _ => None,
    })
}

const SET_FIELD: NamedParameters = NamedParameters {
    not_object: 4_161_100,
    unknown: 4_161_101,
    wording: Wording::Requires,
    parameters: &[
        ("field", Some(4_161_102)),
        ("value", Some(4_161_103)),
        ("input", Some(4_161_109)),
    ],
};

const UNSET_FIELD: NamedParameters = NamedParameters {
    not_object: 4_161_100,
    unknown: 4_161_101,
    wording: Wording::Requires,
    parameters: &[("field", Some(4_161_102)), ("input", Some(4_161_109))],
};

pub(super) fn parse_set(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let mut operands = SET_FIELD.parse(name, argument, scope)?;
    // An omitted `value` is reported before an omitted `input`, but `input` is evaluated first.
    operands.swap(1, 2);
    changed(operands, "$setField", scope)
}

pub(super) fn parse_unset(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let mut operands = UNSET_FIELD.parse(name, argument, scope)?;
    operands.push(Expression::missing());
    changed(operands, "$unsetField", scope)
}

fn changed(
    operands: Vec<Expression>,
    name: &'static str,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    match operands[0].as_constant() {
        Some(RawBson::String(field))
            if field.contains('\0') && scope.context().edition() != Edition::First =>
        {
            return fail(
                9_534_700,
                format!("{name}: 'field' must not contain an embedded null byte"),
            );
        }
        Some(RawBson::String(_)) => {}
        None if operands[0].as_path().is_some() => {
            return fail(
                4_161_108,
                format!(
                    "{name}: 'field' cannot be a field path; use $literal for a name that starts with '$'"
                ),
            );
        }
        None => {
            return fail(
                4_161_106,
                format!(
                    "{name} requires 'field' to evaluate to a constant, but got a non-constant argument"
                ),
            );
        }
        Some(other) => {
            return fail(
                4_161_107,
                format!(
                    "{name} requires 'field' to evaluate to type String, but got {}",
                    display::type_name(other.element_type())
                ),
            );
        }
    }
    let edition = scope.context().edition();
    let evaluate = if edition >= Edition::Fourth {
        Evaluate::UntilNull(change)
    } else {
        Evaluate::Values(change)
    };
    Ok(Node::operator(name, operands, evaluate, edition).into())
}

/// The input with one field set, or removed if the value is missing.
fn change(operands: &Operands<'_>) -> Computation {
    let name = operands.text(0).expect("checked by the parser");
    let object = match operands.value(1) {
        RawBsonRef::Document(object) => object,
        _ if operands.nullish(1) => return null(),
        _ => {
            return fail(
                4_161_105,
                format!(
                    "{} requires 'input' to evaluate to type Object",
                    operands.name
                ),
            );
        }
    };
    let value = operands[2].as_ref().map(Value::as_ref);
    let mut out = DocumentWriter::with_capacity(object.as_bytes().len() + 32);
    let mut pending = value;
    for element in raw::elements(object) {
        if element.name != name {
            out.copy(&element);
        } else if let Some(value) = pending.take() {
            out.append(name, value);
        }
    }
    if let Some(value) = pending {
        out.append(name, value);
    }
    Ok(Some(RawBson::Document(out.finish())))
}
