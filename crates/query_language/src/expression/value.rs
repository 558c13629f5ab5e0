//! Values of expressions.

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, raw};

/// The result of an evaluation; `None` is a missing value.
pub type Evaluation<'a> = Result<Option<Value<'a>>, DocumentError>;

/// A computed value; `None` is "missing".
pub(crate) type Computation = Result<Option<RawBson>, DocumentError>;

/// The value of an expression, borrowed from the document where possible.
#[derive(Debug, Clone)]
pub enum Value<'a> {
    /// A value borrowed from the document or from a constant in the expression.
    Borrowed(RawBsonRef<'a>),
    /// A computed value.
    Owned(RawBson),
}

impl Value<'_> {
    /// A borrowed view of the value.
    #[allow(clippy::should_implement_trait)]
    pub fn as_ref(&self) -> RawBsonRef<'_> {
        match self {
            Value::Borrowed(value) => *value,
            Value::Owned(value) => value.as_raw_bson_ref(),
        }
    }

    /// A value that outlives the document.
    pub fn into_owned(self) -> RawBson {
        match self {
            Value::Borrowed(value) => raw::owned(value),
            Value::Owned(value) => value,
        }
    }

    /// Truthiness: everything is true except false, null, undefined and zero.
    pub fn is_true(&self) -> bool {
        let value = self.as_ref();
        match value {
            RawBsonRef::Boolean(boolean) => boolean,
            RawBsonRef::Null | RawBsonRef::Undefined => false,
            _ => !document::number::Numeric::of(value).is_some_and(|number| number.is_zero()),
        }
    }
}

/// Whether the value is missing, null or undefined.
pub(crate) fn is_nullish(value: &Option<Value<'_>>) -> bool {
    match value {
        None => true,
        Some(value) => matches!(value.as_ref(), RawBsonRef::Null | RawBsonRef::Undefined),
    }
}
