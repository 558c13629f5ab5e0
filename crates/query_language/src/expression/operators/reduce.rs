//! `$reduce`: folds an array into one value.
//!
//! An accumulator that grows by `{$concatArrays: ["$$value", …]}`, or likewise by `$concat`,
//! `$setUnion` or `$mergeObjects`, is updated in place, so an iteration costs only what it adds.
//! Results and errors are the same as with naive evaluation.

use std::sync::Arc;

use bson::RawArrayBuf;
use bson::raw::{RawBson, RawBsonRef};
use document::value_order::ValueOrder;
use document::{DocumentError, Edition, raw, work};

use super::growing_set::GrowingSet;
use super::loop_variables::{self, with_index};
use super::named::{NamedParameters, Wording};
use super::{array, each, sets, string};
use crate::accumulators::MergedObject;
use crate::expression::budget::{self, EXPRESSION_DEPTH_MAX, depth_limit_error};
use crate::expression::environment::Environment;
use crate::expression::indexed_array::OffsetTables;
use crate::expression::loop_values::INVARIANT;
use crate::expression::operands::{fail, null};
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::{Computation, Value, is_nullish};
use crate::wanted::ReadPaths;

const REDUCE: NamedParameters = NamedParameters {
    not_object: 40075,
    unknown: 40076,
    wording: Wording::Requires,
    parameters: &[
        ("input", Some(40077)),
        ("initialValue", Some(40078)),
        ("in", Some(40079)),
        ("as", None),
        ("valueAs", None),
        ("arrayIndexAs", None),
    ],
};

/// The size of an empty document.
const EMPTY_BYTES: usize = 5;

#[derive(Debug)]
struct Reduce {
    input: Expression,
    initial: Expression,
    body: Expression,
    has_index: bool,
}

pub(super) fn parse(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let arguments = REDUCE.allowed_in(scope, 3).arguments(name, argument)?;
    let given = |at: usize| arguments.get(at).copied().flatten();
    let this = loop_variables::name(given(3))?;
    let value = loop_variables::name(given(4))?;
    let index = loop_variables::index_name(given(5), argument, scope)?;
    if this.is_some() && this == value || index.is_some() && [this, value].contains(&index) {
        return fail(9_298_401, "the variables of $reduce need different names");
    }
    // The index hides a default name, although it is bound first. No path can name the variable ".".
    let by_default = |name| if index == Some(name) { "." } else { name };
    let reads = scope.loop_reads();
    let in_loop = scope.in_loop(&reads);
    let indexed = index.map_or(in_loop, |name| in_loop.bind(name));
    let with_this = indexed.bind(this.unwrap_or(by_default("this")));
    let inner = with_this.bind(value.unwrap_or(by_default("value")));
    let reduce = Reduce {
        has_index: index.is_some(),
        input: Expression::parse_in(arguments[0].expect("required"), scope)?,
        initial: Expression::parse_in(arguments[1].expect("required"), scope)?,
        body: Expression::parse_in(arguments[2].expect("required"), &inner)?,
    };
    Ok(Node::Prepared(Arc::new(reduce)).into())
}

impl Compute for Reduce {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let input = self.input.evaluate_shallow(environment)?;
        let refusal = (40080, "$reduce requires that 'input' be an array, found: ");
        let Some(array) = each::members_of(&input, refusal)? else {
            return null();
        };
        let held = work::held();
        let initial = self.initial.evaluate_in(environment)?;
        let mut reduced = ReducedValue::new(initial.map(Value::into_owned));
        let tables = OffsetTables::default();
        let environment = environment.in_loop(&tables);
        let mut index = None;
        for (member, position) in raw::metered_members(array).zip(0..) {
            environment.rounds().count_one()?;
            work::charge_steps(1)?;
            work::release_to(held + reduced.bytes())?;
            let environment = with_index(self.has_index, position, &mut index, environment);
            let this = environment.bind(Some(Value::Borrowed(member)));
            reduced = reduced.next(&self.body, environment.inside(&this))?;
            // Each iteration may add a nesting level.
            if reduced.depth > EXPRESSION_DEPTH_MAX {
                return Err(depth_limit_error(EXPRESSION_DEPTH_MAX));
            }
        }
        Ok(reduced.materialized().value)
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        let operands = [&self.input, &self.initial, &self.body];
        operands.iter().all(|operand| operand.add_needs(fields))
    }
}

/// The accumulated `$$value`.
struct ReducedValue {
    value: Option<RawBson>,
    /// The value as a set or object that can be updated in place. While this is set, `value` is
    /// `None`; `materialized` converts it back.
    collector: Option<Collector>,
    depth: usize,
    /// For an array, whether its BSON keys are known to be consecutive indexes, which appending in
    /// place requires.
    is_numbered: bool,
}

enum Collector {
    Set(GrowingSet),
    Object(MergedObject),
}

impl Collector {
    /// The size of the value in bytes.
    fn bytes(&self) -> usize {
        match self {
            Collector::Set(set) => set.array_bytes(),
            Collector::Object(object) => object.bytes + EMPTY_BYTES,
        }
    }

    fn into_value(self) -> RawBson {
        match self {
            Collector::Set(set) => RawBson::Array(set.into_array()),
            Collector::Object(object) => RawBson::Document(object.finish()),
        }
    }
}

impl ReducedValue {
    fn new(value: Option<RawBson>) -> ReducedValue {
        let depth = value
            .as_ref()
            .map_or(0, |value| raw::depth(value.as_raw_bson_ref()));
        ReducedValue {
            value,
            collector: None,
            depth,
            is_numbered: false,
        }
    }

    /// Materializes the value so that it can be read.
    fn materialized(self) -> ReducedValue {
        if self.collector.is_some() {
            work::charge(self.bytes()).ok();
        }
        match self.collector {
            None => self,
            Some(collector) => ReducedValue {
                value: Some(collector.into_value()),
                collector: None,
                is_numbered: true,
                ..self
            },
        }
    }

    fn materialized_for(self, expression: &Expression) -> ReducedValue {
        match may_read_value(expression) {
            true => self.materialized(),
            false => self,
        }
    }

    /// The value after one iteration; `this` is bound in `environment`.
    fn next(
        self,
        body: &Expression,
        environment: Environment<'_, '_>,
    ) -> Result<ReducedValue, DocumentError> {
        if is_value(body) {
            return Ok(self);
        }
        let Node::Operator {
            name,
            operands,
            comparer,
            evaluate,
            edition,
            ..
        } = &body.node
        else {
            return self.materialized_for(body).evaluated(body, environment);
        };
        let stops_at_null = evaluate.stops(1, true, *edition);
        match (*name, &operands[..]) {
            ("$cond", [condition, then, otherwise]) => {
                let this = self.materialized_for(condition);
                let holds = this.with(condition, environment, |value| {
                    value.is_some_and(|value| value.is_true())
                })?;
                this.next(if holds { then } else { otherwise }, environment)
            }
            ("$setUnion", [first, more @ ..])
                if is_value(first) && self.is_array() && !more.iter().any(may_read_value) =>
            {
                self.union_in_place(more, stops_at_null, &comparer.order, environment)
            }
            ("$mergeObjects", [first, more @ ..])
                if is_value(first)
                    && self.is_object()
                    && !more.is_empty()
                    && !more.iter().any(may_read_value) =>
            {
                self.merged(more, environment)
            }
            ("$concatArrays", [first, more @ ..]) if is_value(first) && self.is_array() => self
                .materialized()
                .concat_in_place(more, stops_at_null, environment),
            ("$concat", [first, more @ ..])
                if is_value(first)
                    && matches!(self.value, Some(RawBson::String(_)))
                    && *edition > Edition::LAST_FROZEN =>
            {
                self.append_in_place(more, environment)
            }
            _ => self.materialized_for(body).evaluated(body, environment),
        }
    }

    fn bytes(&self) -> usize {
        let value = self.value.as_ref().map(RawBson::as_raw_bson_ref);
        match &self.collector {
            Some(collector) => collector.bytes(),
            None => value.map_or(0, budget::bytes_of),
        }
    }

    fn is_array(&self) -> bool {
        matches!(self.collector, Some(Collector::Set(_)))
            || matches!(self.value, Some(RawBson::Array(_)))
    }

    fn is_object(&self) -> bool {
        matches!(self.collector, Some(Collector::Object(_)))
            || matches!(self.value, Some(RawBson::Document(_)))
    }

    fn evaluated(
        &self,
        body: &Expression,
        environment: Environment<'_, '_>,
    ) -> Result<ReducedValue, DocumentError> {
        let next = self.with(body, environment, |value| value.map(Value::into_owned))?;
        Ok(ReducedValue::new(next))
    }

    /// Evaluates an expression with `$$value` bound to this value.
    fn with<T>(
        &self,
        expression: &Expression,
        environment: Environment<'_, '_>,
        take: impl FnOnce(Option<Value<'_>>) -> T,
    ) -> Result<T, DocumentError> {
        let value = self.value.as_ref().map(RawBson::as_raw_bson_ref);
        let frame = environment.bind(value.map(Value::Borrowed));
        let value = expression.evaluate_in(environment.inside(&frame))?;
        Ok(take(value))
    }

    /// Evaluates the operands that follow `$$value`.
    fn operands(
        &self,
        more: &[Expression],
        stops_at_null: bool,
        environment: Environment<'_, '_>,
    ) -> Result<Vec<Option<Value<'static>>>, DocumentError> {
        let mut bytes = self.bytes();
        budget::check_bytes(bytes)?;
        let held = work::held();
        let mut added = Vec::with_capacity(more.len());
        for expression in more {
            let value = self.with(expression, environment, |value| {
                value.map(Value::into_owned)
            })?;
            bytes += value
                .as_ref()
                .map_or(0, |value| budget::bytes_of(value.as_raw_bson_ref()));
            budget::check_bytes(bytes)?;
            // Count all operands as held memory, because borrowed ones were copied too.
            work::release_to(held + bytes - self.bytes())?;
            added.push(value.map(Value::Owned));
            if stops_at_null && added.last().is_some_and(is_nullish) {
                break;
            }
        }
        Ok(added)
    }

    /// `$setUnion` in place.
    fn union_in_place(
        self,
        more: &[Expression],
        stops_at_null: bool,
        order: &ValueOrder,
        environment: Environment<'_, '_>,
    ) -> Result<ReducedValue, DocumentError> {
        let added = self.operands(more, stops_at_null, environment)?;
        let mut depth = self.depth;
        let mut set = match self.collector {
            Some(Collector::Set(set)) => set,
            _ => GrowingSet::default(),
        };
        if let Some(RawBson::Array(before)) = &self.value {
            set.add(before, order);
        }
        for value in &added {
            if is_nullish(value) {
                return Ok(ReducedValue::new(Some(RawBson::Null)));
            }
            let Some(RawBsonRef::Array(members)) = value.as_ref().map(Value::as_ref) else {
                return Err(sets::set_union_type_error(
                    crate::expression::operands::type_name(value),
                ));
            };
            depth = depth.max(raw::depth(RawBsonRef::Array(members)));
            set.add(members, order);
        }
        Ok(ReducedValue {
            value: None,
            collector: Some(Collector::Set(set)),
            depth,
            is_numbered: false,
        })
    }

    /// `$mergeObjects` in place.
    fn merged(
        self,
        more: &[Expression],
        environment: Environment<'_, '_>,
    ) -> Result<ReducedValue, DocumentError> {
        let added = self.operands(more, false, environment)?;
        let mut depth = self.depth;
        let mut object = match self.collector {
            Some(Collector::Object(object)) => object,
            _ => MergedObject::default(),
        };
        if let Some(before) = &self.value {
            object.add(before.as_raw_bson_ref())?;
        }
        for value in added.iter().flatten() {
            depth = depth.max(raw::depth(value.as_ref()));
            object.add(value.as_ref())?;
        }
        Ok(ReducedValue {
            value: None,
            collector: Some(Collector::Object(object)),
            depth,
            is_numbered: false,
        })
    }

    /// `$concat` in place.
    fn append_in_place(
        self,
        more: &[Expression],
        environment: Environment<'_, '_>,
    ) -> Result<ReducedValue, DocumentError> {
        let added = self.operands(more, true, environment)?;
        let Some(RawBson::String(mut text)) = self.value else {
            unreachable!("asked for by the caller");
        };
        for value in &added {
            match value.as_ref().map(Value::as_ref) {
                Some(RawBsonRef::String(more) | RawBsonRef::Symbol(more)) => text.push_str(more),
                _ if is_nullish(value) => return Ok(ReducedValue::new(Some(RawBson::Null))),
                _ => {
                    return Err(string::concat_type_error(
                        crate::expression::operands::type_name(value),
                    ));
                }
            }
        }
        Ok(ReducedValue::new(Some(RawBson::String(text))))
    }

    /// `$concatArrays` in place.
    fn concat_in_place(
        self,
        more: &[Expression],
        stops_at_null: bool,
        environment: Environment<'_, '_>,
    ) -> Result<ReducedValue, DocumentError> {
        let added = self.operands(more, stops_at_null, environment)?;
        let Some(RawBson::Array(before)) = self.value else {
            unreachable!("asked for by the caller");
        };
        let mut depth = self.depth;
        let mut array = match self.is_numbered {
            true => before,
            false => raw::array_of(raw::members(&before)),
        };
        for value in &added {
            if is_nullish(value) {
                return Ok(ReducedValue::new(Some(RawBson::Null)));
            }
            let Some(RawBsonRef::Array(members)) = value.as_ref().map(Value::as_ref) else {
                return Err(array::concat_arrays_type_error(
                    crate::expression::operands::type_name(value),
                ));
            };
            depth = depth.max(raw::depth(RawBsonRef::Array(members)));
            append(&mut array, members);
        }
        Ok(ReducedValue {
            value: Some(RawBson::Array(array)),
            collector: None,
            depth,
            is_numbered: true,
        })
    }
}

fn append(array: &mut RawArrayBuf, members: &bson::raw::RawArray) {
    for member in raw::members(members) {
        array.push(member);
    }
}

/// Whether an expression is `$$value`, the innermost variable.
fn is_value(expression: &Expression) -> bool {
    matches!(&expression.node, Node::Variable { above: 0, names } if names.is_empty())
}

/// Whether an expression may read `$$value`.
fn may_read_value(expression: &Expression) -> bool {
    match &expression.node {
        Node::Variable { above, .. } => *above == 0,
        Node::Operator {
            name: INVARIANT, ..
        } => false,
        Node::Object(members) => members.iter().any(|(_, value)| may_read_value(value)),
        Node::Array(operands) | Node::Operator { operands, .. } => {
            operands.iter().any(may_read_value)
        }
        Node::Constant(_)
        | Node::Folded(_)
        | Node::Missing
        | Node::NotGiven
        | Node::Path(_)
        | Node::RootPath(_) => false,
        // A prepared operator is opaque and may bind variables of its own, so assume a read.
        Node::Prepared(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use bson::{Bson, Document, doc};
    use proptest::prelude::*;

    use super::*;
    use crate::Context;
    use crate::testing::raw;

    fn evaluated(expression: Document, document: &Document) -> Result<Option<Bson>, i32> {
        let (expression, document) = (raw(expression), raw(document.clone()));
        let parsed = Expression::parse((&*expression).into(), &Context::checking()).expect("valid");
        let value = parsed
            .evaluate(&document)
            .map_err(|error| error.kind.code())?;
        Ok(value.map(|value| Bson::try_from(value.into_owned()).expect("well-formed")))
    }

    fn member() -> impl Strategy<Value = Bson> {
        prop_oneof![
            4 => (0..4).prop_map(Bson::Int32),
            2 => prop::collection::vec((0..3).prop_map(Bson::Int32), 0..3).prop_map(Bson::Array),
            1 => Just(Bson::Null),
            1 => Just(Bson::from("a")),
            2 => ("[ab]", 0..3).prop_map(|(name, value)| Bson::from(doc! { name: value })),
        ]
    }

    proptest! {
        /// Wrapping the body in `$let` disables the in-place optimization.
        #[test]
        fn in_place_accumulation_matches_naive_evaluation(
            members in prop::collection::vec(member(), 0..8), initial in member(),
        ) {
            let document = doc! { "members": members, "initial": initial };
            let one = || doc! { "$concatArrays": ["$$value", ["$$this"]] };
            let bodies = [
                one(),
                doc! { "$concatArrays": ["$$value", "$$this"] },
                doc! { "$concatArrays": ["$$value"] },
                doc! { "$concat": ["$$value", "$$this"] },
                doc! { "$concat": ["$$value", "-", "$$value", { "$type": "$$this" }] },
                doc! { "$concatArrays": ["$$value", ["$$value"], "$$value"] },
                doc! { "$cond": [{ "$in": ["$$this", "$$value"] }, "$$value", one()] },
                doc! { "$cond": [{ "$isArray": "$$this" }, one(), "$$this"] },
                doc! { "$mergeObjects": ["$$value", "$$this"] },
                doc! { "$mergeObjects": ["$$value", { "c": "$$this" }, "$$this"] },
                doc! { "$mergeObjects": ["$$value", { "d": "$$value" }] },
                doc! { "$mergeObjects": ["$$value"] },
                doc! { "$setUnion": ["$$value", "$$this"] },
                doc! { "$setUnion": ["$$value", ["$$this"], ["$$value"]] },
                doc! { "$cond": [{ "$isArray": "$$this" }, { "$setUnion": ["$$value", "$$this"] }, one()] },
                doc! { "$cond": [{ "$in": ["$$this", "$$value"] }, "$$value", { "$setUnion": ["$$value", ["$$this"]] }] },
            ];
            for body in bodies {
                let reduced = |body: Document| {
                    let reduce = doc! { "input": "$members", "initialValue": "$initial", "in": body };
                    evaluated(doc! { "$reduce": reduce }, &document)
                };
                let anew = doc! { "$let": { "vars": {}, "in": body.clone() } };
                prop_assert_eq!(reduced(body), reduced(anew));
            }
        }
    }
}
