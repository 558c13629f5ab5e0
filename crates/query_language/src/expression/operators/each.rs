//! `$map $filter`: an expression for each member of an array, with the member bound to a variable.

use std::sync::Arc;

use bson::RawArrayBuf;
use bson::raw::{RawArray, RawBson, RawBsonRef};
use document::number::Numeric;
use document::{DocumentError, display, raw, work};

use super::loop_variables::{self, with_index};
use super::named::{NamedParameters, Wording};
use crate::expression::budget;
use crate::expression::environment::Environment;
use crate::expression::indexed_array::OffsetTables;
use crate::expression::operands::{fail, null};
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::{Computation, Value, is_nullish};
use crate::resources::TransientMemory;
use crate::wanted::ReadPaths;

const MAP: NamedParameters = NamedParameters {
    not_object: 16878,
    unknown: 16879,
    wording: Wording::Supports,
    parameters: &[
        ("input", Some(16880)),
        ("as", None),
        ("in", Some(16882)),
        ("arrayIndexAs", None),
    ],
};

const FILTER: NamedParameters = NamedParameters {
    not_object: 28646,
    unknown: 28647,
    wording: Wording::Supports,
    parameters: &[
        ("input", Some(28648)),
        ("as", None),
        ("cond", Some(28650)),
        ("limit", None),
        ("arrayIndexAs", None),
    ],
};

/// The names of the variables for the member and its position. `clash` is the error code for equal
/// names.
fn variables<'a>(
    [member, index]: [Option<RawBsonRef<'a>>; 2],
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
    clash: i32,
) -> Result<(&'a str, Option<&'a str>), DocumentError> {
    let member = loop_variables::name(member)?.unwrap_or("this");
    let index = loop_variables::index_name(index, argument, scope)?;
    if index == Some(member) {
        return fail(
            clash,
            format!("'as' and 'arrayIndexAs' both name the variable '{member}'"),
        );
    }
    Ok((member, index))
}

/// The array in `input`; `None` if it is null or missing. Other types fail with `code` and the
/// message `refusal`, followed by the type's name.
pub(super) fn members_of<'v>(
    input: &'v Option<Value<'_>>,
    (code, refusal): (i32, &str),
) -> Result<Option<&'v RawArray>, DocumentError> {
    if is_nullish(input) {
        return Ok(None);
    }
    match input.as_ref().map(Value::as_ref) {
        Some(RawBsonRef::Array(array)) => Ok(Some(array)),
        other => fail(
            code,
            format!(
                "{refusal}{}",
                other.map_or("missing", |value| display::type_name(value.element_type()))
            ),
        ),
    }
}

#[derive(Debug)]
struct Map {
    input: Expression,
    body: Expression,
    has_index: bool,
}

pub(super) fn parse_map(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let arguments = MAP.allowed_in(scope, 1).arguments(name, argument)?;
    let reads = scope.loop_reads();
    let in_loop = scope.in_loop(&reads);
    let names = [arguments[1], arguments.get(3).copied().flatten()];
    let (member, index) = variables(names, argument, scope, 9_375_801)?;
    let indexed = index.map_or(in_loop, |name| in_loop.bind(name));
    let inner = indexed.bind(member);
    let map = Map {
        has_index: index.is_some(),
        input: Expression::parse_in(arguments[0].expect("required"), scope)?,
        body: Expression::parse_in(arguments[2].expect("required"), &inner)?,
    };
    Ok(Node::Prepared(Arc::new(map)).into())
}

impl Compute for Map {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let input = self.input.evaluate_shallow(environment)?;
        let refusal = (16883, "input to $map must be an array not ");
        let Some(array) = members_of(&input, refusal)? else {
            return null();
        };
        let (mut mapped, mut memory) = (RawArrayBuf::new(), TransientMemory::default());
        let held = work::held();
        let tables = OffsetTables::default();
        let environment = environment.in_loop(&tables);
        let mut index = None;
        for (member, position) in raw::metered_members(array).zip(0..) {
            let before = mapped.as_bytes().len();
            work::release_to(held + before)?;
            environment.rounds().count_one()?;
            let environment = with_index(self.has_index, position, &mut index, environment);
            let frame = environment.bind(Some(Value::Borrowed(member)));
            let value = self.body.evaluate_in(environment.inside(&frame))?;
            mapped.push(value.as_ref().map_or(RawBsonRef::Null, Value::as_ref));
            budget::check_bytes(mapped.as_bytes().len())?;
            memory.add(mapped.as_bytes().len() - before)?;
        }
        Ok(Some(RawBson::Array(mapped)))
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        self.input.add_needs(fields) && self.body.add_needs(fields)
    }
}

#[derive(Debug, Clone)]
struct Filter {
    input: Expression,
    condition: Expression,
    limit: Option<Expression>,
    has_index: bool,
}

pub(super) fn parse_filter(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let arguments = FILTER.allowed_in(scope, 1).arguments(name, argument)?;
    let reads = scope.loop_reads();
    let in_loop = scope.in_loop(&reads);
    let names = [arguments[1], arguments.get(4).copied().flatten()];
    let (member, index) = variables(names, argument, scope, 9_375_802)?;
    let indexed = index.map_or(in_loop, |name| in_loop.bind(name));
    let inner = indexed.bind(member);
    let limit = arguments[3].map(|limit| Expression::parse_in(limit, scope));
    let filter = Filter {
        has_index: index.is_some(),
        input: Expression::parse_in(arguments[0].expect("required"), scope)?,
        condition: Expression::parse_in(arguments[2].expect("required"), &inner)?,
        limit: limit.transpose()?,
    };
    Ok(Node::Prepared(Arc::new(filter)).into())
}

impl Filter {
    fn limit(&self, environment: Environment<'_, '_>) -> Result<usize, DocumentError> {
        let Some(limit) = &self.limit else {
            return Ok(usize::MAX);
        };
        let limit = limit.evaluate_in(environment)?;
        if is_nullish(&limit) {
            return Ok(usize::MAX);
        }
        let value = limit.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
        let whole = Numeric::of(value).and_then(Numeric::as_whole);
        let Some(whole) = whole.and_then(|whole| i32::try_from(whole).ok()) else {
            return fail(
                327_391,
                format!(
                    "$filter: limit must be represented as a 32-bit integral value: {}",
                    display::computed(value)
                ),
            );
        };
        match usize::try_from(whole) {
            Ok(limit @ 1..) => Ok(limit),
            _ => fail(
                327_392,
                format!("$filter: limit must be greater than 0: {whole}"),
            ),
        }
    }
}

impl Compute for Filter {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let input = self.input.evaluate_shallow(environment)?;
        let refusal = (28651, "input to $filter must be an array not ");
        let Some(array) = members_of(&input, refusal)? else {
            return null();
        };
        let limit = self.limit(environment)?;
        let mut kept = RawArrayBuf::new();
        let mut count = 0;
        let held = work::held();
        let tables = OffsetTables::default();
        let environment = environment.in_loop(&tables);
        let mut index = None;
        for (member, position) in raw::metered_members(array).zip(0..) {
            if count == limit {
                break;
            }
            work::release_to(held + kept.as_bytes().len())?;
            environment.rounds().count_one()?;
            let environment = with_index(self.has_index, position, &mut index, environment);
            let frame = environment.bind(Some(Value::Borrowed(member)));
            if self.condition.holds_in(environment.inside(&frame))? {
                kept.push(member);
                count += 1;
            }
        }
        Ok(Some(RawBson::Array(kept)))
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        let mut operands = [&self.input, &self.condition]
            .into_iter()
            .chain(&self.limit);
        operands.all(|operand| operand.add_needs(fields))
    }

    fn until_first(&self) -> Option<Arc<dyn Compute>> {
        // A later member must not be able to fail the whole expression.
        (self.limit.is_none() && !self.condition.may_fail()).then(|| {
            let limit = Some(Expression::constant(RawBsonRef::Int32(1)));
            Arc::new(Filter {
                limit,
                ..self.clone()
            }) as _
        })
    }
}
