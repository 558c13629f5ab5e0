//! Evaluated operands, with the accessors that operators use.

use std::ops::Deref;
use std::rc::Rc;

use bson::DateTime;
use bson::raw::{RawArray, RawBson, RawBsonRef};
use document::number::Numeric;
use document::number::decimal::{self, Rounding};
use document::value_order::{ValueOrder, ValueSet};
use document::{DocumentError, Edition, ErrorKind, display};

use super::comparer::Comparer;
use super::environment::Environment;
use super::indexed_array::IndexedArray;
use super::loop_values::INVARIANT;
use super::tree::{Expression, Node};
use super::value::{Computation, Value, is_nullish};
use crate::math::Math;

/// The evaluated operands of one operator; `None` is "missing".
pub(crate) struct Operands<'a> {
    /// The operator's name.
    pub name: &'static str,
    values: &'a [Option<Value<'a>>],
    expressions: &'a [Expression],
    comparer: &'a Comparer,
    edition: Edition,
    environment: Environment<'a, 'a>,
}

/// The distinct members of an array.
pub(crate) enum Members<'a> {
    Constant(&'a ValueSet),
    Shared(Rc<ValueSet>),
    Built(ValueSet),
}

impl Deref for Members<'_> {
    type Target = ValueSet;

    fn deref(&self) -> &ValueSet {
        match self {
            Members::Constant(set) => set,
            Members::Shared(set) => set,
            Members::Built(set) => set,
        }
    }
}

impl<'a> Deref for Operands<'a> {
    type Target = [Option<Value<'a>>];

    fn deref(&self) -> &Self::Target {
        self.values
    }
}

impl<'a> Operands<'a> {
    pub fn new(
        name: &'static str,
        values: &'a [Option<Value<'a>>],
        expressions: &'a [Expression],
        comparer: &'a Comparer,
        edition: Edition,
        environment: Environment<'a, 'a>,
    ) -> Operands<'a> {
        Operands {
            name,
            values,
            expressions,
            comparer,
            edition,
            environment,
        }
    }

    /// The first operand, if it is an array, for access by position.
    pub fn indexed_array(&self) -> Option<IndexedArray<'_>> {
        self.indexed(0)
    }

    fn indexed(&self, index: usize) -> Option<IndexedArray<'_>> {
        let array = self.array(index)?;
        // A path, a variable or an operator such as `$ifNull` may pass on a value that outlasts the loop.
        let start = array.as_bytes().as_ptr();
        let of_loop = self.environment.tables(None).filter(|tables| {
            self.environment
                .root()
                .as_bytes()
                .as_ptr_range()
                .contains(&start)
                || tables.values.holds(start)
        });
        let tables = match (&self.values[index], &self.expressions[index].node) {
            (Some(Value::Owned(_)), _) => None,
            (_, Node::Variable { above, .. }) => {
                of_loop.or_else(|| self.environment.tables(Some(*above)))
            }
            (
                _,
                Node::Constant(_)
                | Node::Folded(_)
                | Node::Operator {
                    name: INVARIANT, ..
                },
            ) => self.environment.tables(None),
            _ => of_loop,
        };
        Some(IndexedArray { array, tables })
    }

    /// The floating-point functions to use.
    pub fn math(&self) -> Math {
        Math::of(self.edition)
    }

    pub fn edition(&self) -> Edition {
        self.edition
    }

    /// Whether this evaluates a log entry from before `Edition::Third`, whose results must not
    /// change.
    pub fn is_legacy(&self) -> bool {
        self.edition < Edition::Third
    }

    /// Evaluates a fallback operand on demand.
    pub fn deferred(&self, index: usize) -> Computation {
        let value = match self.values.get(index) {
            Some(value) => value.clone(),
            None => self.expressions[index].evaluate_in(self.environment)?,
        };
        Ok(value.map(Value::into_owned))
    }

    /// Whether an operand is the same for every document.
    pub fn is_constant(&self, index: usize) -> bool {
        self.expressions[index].is_literal()
    }

    /// How the operator compares values.
    pub fn order(&self) -> &ValueOrder {
        &self.comparer.order
    }

    /// The lookup set of an operand, if it is a constant array that has one, or an array that a loop
    /// searches often.
    pub fn known_set(&self, index: usize) -> Result<Option<Members<'_>>, DocumentError> {
        self.shared_set(index, false)
    }

    /// The distinct members of an operand; `None` if it is not an array.
    pub fn set(&self, index: usize) -> Result<Option<Members<'_>>, DocumentError> {
        let built = || {
            Some(Members::Built(ValueSet::new(
                self.array(index)?,
                self.order(),
            )))
        };
        Ok(self.shared_set(index, true)?.or_else(built))
    }

    fn shared_set(
        &self,
        index: usize,
        would_build: bool,
    ) -> Result<Option<Members<'_>>, DocumentError> {
        if let Some(set) = self.comparer.set(index) {
            return Ok(Some(Members::Constant(set)));
        }
        match self
            .indexed(index)
            .filter(|_| self.edition > Edition::LAST_FROZEN)
        {
            Some(array) => Ok(array.set(self.order(), would_build)?.map(Members::Shared)),
            None => Ok(None),
        }
    }

    /// The value of an operand, with missing represented as undefined.
    pub fn value(&self, index: usize) -> RawBsonRef<'_> {
        self.values
            .get(index)
            .and_then(Option::as_ref)
            .map_or(RawBsonRef::Undefined, Value::as_ref)
    }

    /// Whether the operand was specified.
    pub fn given(&self, index: usize) -> bool {
        self.expressions
            .get(index)
            .is_some_and(|expression| !expression.is_absent())
    }

    /// Whether the operand is missing, null or undefined.
    pub fn nullish(&self, index: usize) -> bool {
        self.values.get(index).is_none_or(is_nullish)
    }

    /// Whether any operand is missing, null or undefined.
    pub fn any_nullish(&self) -> bool {
        self.values.iter().any(is_nullish)
    }

    pub fn number(&self, index: usize) -> Option<Numeric> {
        Numeric::of(self.value(index))
    }

    /// Converts a computed number to the operator's BSON result.
    pub fn result(&self, number: Numeric) -> Computation {
        Ok(Some(number.to_bson(self.edition)))
    }

    pub fn text(&self, index: usize) -> Option<&str> {
        match self.value(index) {
            RawBsonRef::String(text) | RawBsonRef::Symbol(text) => Some(text),
            _ => None,
        }
    }

    pub fn array(&self, index: usize) -> Option<&RawArray> {
        self.value(index).as_array()
    }

    /// The type name for error messages.
    pub fn type_name(&self, index: usize) -> &'static str {
        self.values.get(index).map_or("missing", type_name)
    }

    /// The value formatted for error messages.
    pub fn shown(&self, index: usize) -> String {
        match self.values.get(index) {
            Some(Some(value)) => display::computed(value.as_ref()),
            _ => "missing".to_owned(),
        }
    }

    /// The operand as an `i32`, if it is a whole number in that range.
    pub fn int32(&self, index: usize) -> Option<i32> {
        let whole = self.number(index)?.as_whole()?;
        i32::try_from(whole).ok()
    }
}

/// MongoDB's coercion to a long: a double is truncated and a decimal is rounded. A decimal that is
/// out of range gives `i64::MIN`.
pub(super) fn coerce_to_long(number: Numeric) -> Result<i64, DocumentError> {
    match number {
        Numeric::Int32(integer) => Ok(integer.into()),
        Numeric::Int64(integer) => Ok(integer),
        Numeric::Double(double) => match Numeric::Double(double.trunc()).as_whole() {
            Some(whole) => Ok(whole),
            None => fail(
                31109,
                format!(
                    "Can't coerce out of range value {} to long",
                    display::computed(double.into())
                ),
            ),
        },
        Numeric::Decimal(exact) => {
            let rounded = decimal::round_to(exact, 0, Rounding::HalfEven);
            Ok(rounded.truncate_to_i64().unwrap_or(i64::MIN))
        }
    }
}

/// The type name of an operand for error messages.
pub(super) fn type_name(operand: &Option<Value<'_>>) -> &'static str {
    operand.as_ref().map_or("missing", |value| {
        display::type_name(value.as_ref().element_type())
    })
}

pub(super) fn null() -> Computation {
    Ok(Some(RawBson::Null))
}

pub(super) fn boolean(value: bool) -> Computation {
    Ok(Some(RawBson::Boolean(value)))
}

pub(super) fn text(value: impl Into<String>) -> Computation {
    Ok(Some(RawBson::String(value.into())))
}

pub(super) fn date(millis: i64) -> Computation {
    Ok(Some(RawBson::DateTime(DateTime::from_millis(millis))))
}

/// A count or position as an int32, or as an int64 if it is too large.
pub(super) fn count(value: usize) -> Computation {
    Ok(Some(match i32::try_from(value) {
        Ok(value) => RawBson::Int32(value),
        Err(_) => RawBson::Int64(i64::try_from(value).unwrap_or(i64::MAX)),
    }))
}

pub(super) fn fail<T>(code: i32, message: impl Into<String>) -> Result<T, DocumentError> {
    Err(DocumentError::location(code, message))
}

/// The error that `onError` catches.
pub(super) fn conversion_failure<T>(message: impl Into<String>) -> Result<T, DocumentError> {
    Err(DocumentError::new(ErrorKind::ConversionFailure, message))
}
