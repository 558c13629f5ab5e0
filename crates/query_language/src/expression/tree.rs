//! A parsed expression and its evaluation.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bson::raw::{RawArray, RawBson, RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, Edition, work};

use super::budget;
use super::comparer::Comparer;
use super::environment::{Environment, EvaluationState};
use super::operands::Operands;
use super::value::{Computation, Evaluation, Value, is_nullish};
use crate::interruption;
use crate::math::Math;
use crate::resources::TransientMemory;
use crate::wanted::ReadPaths;

/// The operand bytes that count as one [`interruption`] step.
const BYTES_PER_STEP: usize = 64;
/// The number of operand values that are stored on the stack instead of the heap.
const INLINE_OPERANDS: usize = 2;
/// The size up to which the result of a constant operator is kept.
const FOLDED_BYTES_MAX: usize = 256;
/// Operators that read only part of their first operand, and so charge the [`work`] meter for that
/// part themselves.
const SHALLOW_OPERATORS: [&str; 7] = [
    "$arrayElemAt",
    "$first",
    "$isArray",
    "$last",
    "$size",
    "$slice",
    "$type",
];

/// A parsed expression.
#[derive(Debug, Clone)]
pub struct Expression {
    pub(super) node: Node,
}

#[derive(Debug, Clone)]
pub(super) enum Node {
    Constant(RawBson),
    /// A constant-folded array.
    Folded(RawBson),
    /// A value that is always missing, such as `$$REMOVE`.
    Missing,
    /// An argument that was not given.
    NotGiven,
    /// The names of a path from the current document; empty for the document itself.
    Path(Vec<String>),
    /// A path from `$$ROOT`.
    RootPath(Vec<String>),
    /// A path from a bound variable. `above` is the number of variables bound after that one.
    Variable {
        above: usize,
        names: Vec<String>,
    },
    Object(Vec<(String, Expression)>),
    Array(Vec<Expression>),
    Operator {
        name: &'static str,
        operands: Vec<Expression>,
        evaluate: Evaluate,
        comparer: Comparer,
        edition: Edition,
        /// Decides whether a NaN in the result is made canonical.
        math: Math,
        /// Set if all operands are constant. The first evaluation stores a small result here, so an
        /// error in a branch that is not taken stays unreported.
        folded: Option<Arc<OnceLock<RawBson>>>,
    },
    /// An operator with its own precomputed state.
    Prepared(Arc<dyn Compute>),
}

/// A path in the value of a [parameter](crate::context::Parameters).
#[derive(Debug, Clone)]
pub(crate) struct ParameterRead {
    /// The position of the parameter among all.
    pub position: usize,
    pub names: Vec<String>,
}

impl Expression {
    /// A constant.
    pub(crate) fn constant(value: RawBsonRef<'_>) -> Expression {
        Node::Constant(raw::owned(value)).into()
    }

    /// An expression that always evaluates to missing.
    pub(crate) fn missing() -> Expression {
        Node::Missing.into()
    }

    /// An argument that was not given.
    pub(crate) fn not_given() -> Expression {
        Node::NotGiven.into()
    }

    /// The value of a constant such as `1` or `{$literal: 1}`.
    pub(crate) fn as_constant(&self) -> Option<&RawBson> {
        match &self.node {
            Node::Constant(value) => Some(value),
            _ => None,
        }
    }

    /// The value of a constant, including a folded array such as `[1, 2]`.
    pub(super) fn as_fixed_value(&self) -> Option<RawBsonRef<'_>> {
        match &self.node {
            Node::Constant(value) | Node::Folded(value) => Some(value.as_raw_bson_ref()),
            _ => None,
        }
    }

    /// Whether the expression consists of constants, arrays and objects only.
    pub(super) fn is_literal(&self) -> bool {
        match &self.node {
            Node::Object(fields) => fields.iter().all(|(_, value)| value.is_literal()),
            Node::Array(items) => items.iter().all(Expression::is_literal),
            _ => self.as_fixed_value().is_some(),
        }
    }

    /// The path when the expression is a plain field path.
    pub(crate) fn as_path(&self) -> Option<&[String]> {
        match &self.node {
            Node::Path(names) | Node::RootPath(names) if !names.is_empty() => Some(names),
            _ => None,
        }
    }

    /// The field name, if this is an object expression with one field.
    pub(crate) fn as_single_field(&self) -> Option<&str> {
        match &self.node {
            Node::Object(fields) if fields.len() == 1 => Some(&fields[0].0),
            _ => None,
        }
    }

    /// The fields, if this is an object expression.
    pub(crate) fn as_object(&self) -> Option<&[(String, Expression)]> {
        match &self.node {
            Node::Object(fields) => Some(fields),
            _ => None,
        }
    }

    /// The items, if this is an array expression that is not constant.
    pub(crate) fn as_array(&self) -> Option<&[Expression]> {
        match &self.node {
            Node::Array(items) => Some(items),
            _ => None,
        }
    }

    /// Set if the expression is a parameter, or a path in one.
    pub(crate) fn as_parameter(&self) -> Option<&ParameterRead> {
        match &self.node {
            Node::Prepared(prepared) => prepared.as_parameter(),
            _ => None,
        }
    }

    /// The operator and its operands.
    pub(crate) fn as_operator(&self) -> Option<(&'static str, &[Expression])> {
        match &self.node {
            Node::Operator { name, operands, .. } => Some((*name, operands)),
            _ => None,
        }
    }

    /// Whether the value is always missing, as that of `$$REMOVE`.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self.node, Node::Missing)
    }

    /// Whether this is an argument that was not given.
    pub(crate) fn is_absent(&self) -> bool {
        matches!(self.node, Node::NotGiven)
    }

    /// The value for `document`; `None` is "missing".
    pub fn evaluate<'a>(&'a self, document: &'a RawDocument) -> Evaluation<'a> {
        self.evaluate_at(document, document)
    }

    /// Like [`Expression::evaluate`], but field paths start at `current`, which is part of `root`.
    pub(crate) fn evaluate_at<'a>(
        &'a self,
        root: &'a RawDocument,
        current: &'a RawDocument,
    ) -> Evaluation<'a> {
        let state = EvaluationState::new(root);
        let held = work::held();
        let value = self.evaluate_in(state.environment().at(RawBsonRef::Document(current)));
        work::release_to(held)?;
        value
    }

    /// Whether the value for `document` counts as true.
    pub(crate) fn holds(&self, document: &RawDocument) -> Result<bool, DocumentError> {
        let value = self.evaluate(document)?;
        Ok(value.is_some_and(|value| value.is_true()))
    }

    /// Evaluates in `environment`, and charges the [`work`] meter for reading the whole result.
    pub(super) fn evaluate_in<'a>(&'a self, environment: Environment<'a, '_>) -> Evaluation<'a> {
        if !work::is_metered() {
            return self.evaluate_node(environment);
        }
        let value = self.evaluate_shallow(environment)?;
        if let Some(Value::Borrowed(container @ (RawBsonRef::Array(_) | RawBsonRef::Document(_)))) =
            &value
        {
            work::charge_value(*container)?;
        }
        Ok(value)
    }

    /// Like [`Self::evaluate_in`], but for a borrowed array or document the caller must charge for
    /// the part that it reads. A computed result counts toward the memory limit until the enclosing
    /// expression has produced its result.
    pub(super) fn evaluate_shallow<'a>(
        &'a self,
        environment: Environment<'a, '_>,
    ) -> Evaluation<'a> {
        let held = work::held();
        let value = self.evaluate_node(environment)?;
        work::release_to(held)?;
        match &value {
            None | Some(Value::Borrowed(RawBsonRef::Array(_) | RawBsonRef::Document(_))) => {
                work::charge_steps(1)
            }
            Some(Value::Borrowed(value)) => work::charge_value(*value),
            Some(Value::Owned(value)) => work::hold(work::value_bytes(value.as_raw_bson_ref())),
        }?;
        Ok(value)
    }

    fn evaluate_node<'a>(&'a self, environment: Environment<'a, '_>) -> Evaluation<'a> {
        match &self.node {
            Node::Constant(value) | Node::Folded(value) => {
                Ok(Some(Value::Borrowed(value.as_raw_bson_ref())))
            }
            Node::Missing | Node::NotGiven => Ok(None),
            Node::Path(names) => Ok(search(environment.current, names)),
            Node::RootPath(names) => Ok(search(RawBsonRef::Document(environment.root()), names)),
            Node::Variable { above, names } => {
                let value = environment.variable(*above);
                Ok(value.and_then(|value| search(value, names)))
            }
            Node::Object(fields) => object(fields, environment),
            Node::Array(items) => array(items, environment),
            Node::Operator {
                folded: Some(folded),
                ..
            } if folded.get().is_some() => {
                Ok(folded.get().map(|it| Value::Borrowed(it.as_raw_bson_ref())))
            }
            Node::Operator {
                name,
                operands,
                evaluate,
                comparer,
                edition,
                math,
                folded,
            } => match evaluate {
                Evaluate::Values(function)
                | Evaluate::UntilNull(function)
                | Evaluate::AfterNonNull(_, function)
                | Evaluate::Deferring(_, function) => {
                    let (mut inline, mut spilled) = ([const { None }; INLINE_OPERANDS], Vec::new());
                    let values = match inline.get_mut(..operands.len()) {
                        Some(values) => values,
                        None => {
                            spilled.resize(operands.len(), None);
                            &mut spilled[..]
                        }
                    };
                    let (mut count, mut bytes, mut has_null) = (0, 0, false);
                    let mut memory = TransientMemory::default();
                    for (position, operand) in operands.iter().enumerate() {
                        let is_shallow = work::is_metered()
                            && match (*name, position, operands.len()) {
                                // A lookup in a precomputed set is not charged for the array's
                                // size.
                                ("$in", 1, _) | ("$indexOfArray", 0, 2) => {
                                    comparer.set(position).is_some()
                                }
                                (name, 0, _) => SHALLOW_OPERATORS.contains(&name),
                                _ => false,
                            };
                        let value = if is_shallow {
                            operand.evaluate_shallow(environment)?
                        } else {
                            operand.evaluate_in(environment)?
                        };
                        bytes += value
                            .as_ref()
                            .map_or(0, |value| budget::bytes_of(value.as_ref()));
                        budget::check_bytes(bytes)?;
                        memory.add(budget::owned_bytes(&value))?;
                        has_null |= is_nullish(&value) && !operand.is_absent();
                        values[position] = value;
                        count = position + 1;
                        if evaluate.stops(count, has_null, *edition) {
                            break;
                        }
                    }
                    interruption::count(1 + bytes / BYTES_PER_STEP)?;
                    let values = &values[..count];
                    let operands =
                        Operands::new(name, values, operands, comparer, *edition, environment);
                    let result = function(&operands)?.map(|value| math.canonical(value));
                    if let (Some(folded), Some(result)) = (folded, &result) {
                        fold(folded, result);
                    }
                    Ok(result.map(Value::Owned))
                }
                Evaluate::Lazily(function) => function(operands, environment),
            },
            Node::Prepared(prepared) => Ok(prepared.compute(environment)?.map(Value::Owned)),
        }
    }
}

impl Node {
    /// Builds the node for an operator that needs no comparisons and no floating-point arithmetic.
    pub fn operator(
        name: &'static str,
        operands: Vec<Expression>,
        evaluate: Evaluate,
        edition: Edition,
    ) -> Node {
        Node::Operator {
            name,
            operands,
            evaluate,
            comparer: Comparer::default(),
            edition,
            // `Math::System` does not canonicalize a NaN that the operator passes through.
            math: Math::System,
            folded: None,
        }
    }
}

impl From<Node> for Expression {
    fn from(node: Node) -> Expression {
        Expression { node }
    }
}

#[cold]
fn fold(folded: &OnceLock<RawBson>, result: &RawBson) {
    if work::value_bytes(result.as_raw_bson_ref()) <= FOLDED_BYTES_MAX {
        folded.get_or_init(|| result.clone());
    }
}

fn object<'a>(
    fields: &'a [(String, Expression)],
    environment: Environment<'a, '_>,
) -> Evaluation<'a> {
    let mut out = DocumentWriter::with_capacity(64);
    let (held, mut memory) = (work::held(), TransientMemory::default());
    for (name, expression) in fields {
        work::release_to(held + out.len())?;
        interruption::count(1)?;
        if let Some(value) = expression.evaluate_in(environment)? {
            out.append(name, value.as_ref());
            budget::check_bytes(out.len())?;
            memory.add(budget::bytes_of(value.as_ref()))?;
        }
    }
    Ok(Some(Value::Owned(RawBson::Document(out.finish()))))
}

fn array<'a>(items: &'a [Expression], environment: Environment<'a, '_>) -> Evaluation<'a> {
    let mut values = bson::RawArrayBuf::new();
    let (held, mut memory) = (work::held(), TransientMemory::default());
    for item in items {
        work::release_to(held + values.as_bytes().len())?;
        interruption::count(1)?;
        let value = item.evaluate_in(environment)?;
        let value = value.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
        values.push(value);
        budget::check_bytes(values.as_bytes().len())?;
        memory.add(budget::bytes_of(value))?;
    }
    Ok(Some(Value::Owned(RawBson::Array(values))))
}

/// Like [`follow`], but counts the size of `value`, all of which may be scanned, toward the next
/// interruption check.
#[inline]
fn search<'a>(value: RawBsonRef<'a>, names: &[String]) -> Option<Value<'a>> {
    if !names.is_empty() {
        interruption::note_bytes(budget::bytes_of(value));
    }
    follow(value, names)
}

/// The value at a path. Traversing an array yields the array of its members' values.
pub(crate) fn follow<'a>(value: RawBsonRef<'a>, names: &[String]) -> Option<Value<'a>> {
    let Some((name, below)) = names.split_first() else {
        return Some(Value::Borrowed(value));
    };
    match value {
        RawBsonRef::Document(document) => {
            let found = raw::metered_field(document, name)?;
            follow(found, below)
        }
        RawBsonRef::Array(array) => {
            work::charge_steps(1).ok()?;
            Some(Value::Owned(RawBson::Array(follow_members(array, names))))
        }
        _ => {
            // Charge for the value's size, because reading a string validates all of its bytes.
            work::charge_value(value).ok();
            None
        }
    }
}

fn follow_members(array: &RawArray, names: &[String]) -> bson::RawArrayBuf {
    let mut found = bson::RawArrayBuf::new();
    for member in raw::metered_members(array) {
        // A path does not descend into an array nested directly in an array.
        if matches!(member, RawBsonRef::Array(_)) {
            work::charge_steps(1).ok();
            continue;
        }
        if let Some(value) = follow(member, names) {
            work::charge_bytes(work::value_bytes(value.as_ref())).ok();
            found.push(value.as_ref());
        }
    }
    found
}

/// How an operator's operands are evaluated.
#[derive(Clone, Copy)]
pub(super) enum Evaluate {
    /// All operands are evaluated before the function is called.
    Values(fn(&Operands<'_>) -> Computation),
    /// Operands are evaluated up to the first null, which decides the result.
    UntilNull(fn(&Operands<'_>) -> Computation),
    /// This many operands are always evaluated, and the rest only if none of those is null.
    /// Before `Edition::Fourth`, all are evaluated.
    AfterNonNull(usize, fn(&Operands<'_>) -> Computation),
    /// Only this many operands are evaluated eagerly. The rest are fallbacks, which the function
    /// evaluates through [`Operands::deferred`].
    Deferring(usize, fn(&Operands<'_>) -> Computation),
    /// The operator evaluates its operands on demand.
    Lazily(for<'a> fn(&'a [Expression], Environment<'a, '_>) -> Evaluation<'a>),
}

impl Evaluate {
    /// Whether to skip the operands after the first `count`. Before `Edition::Third`, all operands
    /// are evaluated.
    pub fn stops(self, count: usize, has_null: bool, edition: Edition) -> bool {
        edition >= Edition::Third
            && match self {
                Evaluate::UntilNull(_) => has_null,
                Evaluate::AfterNonNull(eager, _) => {
                    has_null && count == eager && edition >= Edition::Fourth
                }
                Evaluate::Deferring(eager, _) => count == eager,
                Evaluate::Values(_) | Evaluate::Lazily(_) => false,
            }
    }
}

/// An operator with its own precomputed state.
pub(super) trait Compute: fmt::Debug + Send + Sync {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation;

    /// As [`Expression::add_needs`].
    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        let _ = fields;
        false
    }

    /// A cheaper operator whose array has the same first member, and which fails in the same cases.
    fn until_first(&self) -> Option<Arc<dyn Compute>> {
        None
    }

    /// As [`Expression::as_parameter`].
    fn as_parameter(&self) -> Option<&ParameterRead> {
        None
    }
}

impl fmt::Debug for Evaluate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Evaluate")
    }
}
