//! `$let`: binds variables within an expression.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::{DocumentError, raw};

use super::named::{NamedParameters, Wording};
use crate::context::check_variable_name;
use crate::expression::budget;
use crate::expression::environment::Environment;
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::{Computation, Value};
use crate::resources::TransientMemory;
use crate::wanted::ReadPaths;

const LET: NamedParameters = NamedParameters {
    not_object: 16874,
    unknown: 16875,
    wording: Wording::Supports,
    parameters: &[("vars", Some(16876)), ("in", Some(16877))],
};

/// A parsed `$let`. Its values are evaluated in the outer scope, and bound in order.
#[derive(Debug)]
struct Let {
    values: Vec<Expression>,
    body: Expression,
}

pub(super) fn parse(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let arguments = LET.arguments(name, argument)?;
    let Some(RawBsonRef::Document(variables)) = arguments[0] else {
        return Err(DocumentError::location(
            10065,
            "invalid parameter: expected an object (vars)",
        ));
    };
    let mut values = Vec::new();
    let mut names = Vec::new();
    for variable in raw::elements(variables) {
        check_variable_name(variable.name)?;
        values.push(Expression::parse_in(variable.value(), scope)?);
        names.push(variable.name);
    }
    let body = parse_inside(&names, scope, arguments[1].expect("required"))?;
    Ok(Node::Prepared(Arc::new(Let { values, body })).into())
}

fn parse_inside(
    names: &[&str],
    scope: &Scope<'_>,
    body: RawBsonRef<'_>,
) -> Result<Expression, DocumentError> {
    match names.split_first() {
        None => Expression::parse_in(body, scope),
        Some((name, rest)) => parse_inside(rest, &scope.bind(name).deeper()?, body),
    }
}

impl Compute for Let {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let mut memory = TransientMemory::default();
        let mut values = Vec::with_capacity(self.values.len());
        for expression in &self.values {
            let value = expression.evaluate_shallow(environment)?;
            memory.add(budget::owned_bytes(&value))?;
            values.push(value);
        }
        bind(&values, environment, &self.body)
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        let mut operands = self.values.iter().chain([&self.body]);
        operands.all(|operand| operand.add_needs(fields))
    }
}

fn bind(
    values: &[Option<Value<'_>>],
    environment: Environment<'_, '_>,
    body: &Expression,
) -> Computation {
    match values.split_first() {
        None => Ok(body.evaluate_in(environment)?.map(Value::into_owned)),
        Some((value, rest)) => {
            let value = value.as_ref().map(|value| Value::Borrowed(value.as_ref()));
            let frame = environment.bind(value);
            bind(rest, environment.inside(&frame), body)
        }
    }
}
