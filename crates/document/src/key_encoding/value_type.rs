//! What a key leaves open about its value. Index entries store this as one byte per field, so the
//! bytes and the rules that choose them must never change.

use bson::raw::RawBsonRef;

use super::number;

/// The byte of [`ValueType::Null`]. That of `MissingBelow(n)` is `n` higher.
const NULL: u8 = 4;

/// Selects one of the values that share a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    /// The most common value: for a number, the first of int32, int64 and double that can hold it;
    /// for the key of null, a missing field, with no embedded document on its path.
    Usual,
    /// An int64 that would fit an int32.
    Int64,
    /// A double that would fit an int64.
    Double,
    /// A value that cannot be restored: a decimal, a symbol, NaN or negative zero.
    Opaque,
    /// Null.
    Null,
    /// A missing field whose path leads through this many embedded documents, at least one.
    MissingBelow(u8),
}

impl ValueType {
    /// The type of `value`.
    pub fn of(value: RawBsonRef<'_>) -> ValueType {
        match value {
            RawBsonRef::Int64(integer) if i32::try_from(integer).is_ok() => ValueType::Int64,
            RawBsonRef::Double(double) => match number::as_integer(double) {
                Some(0) if double.is_sign_negative() => ValueType::Opaque,
                Some(_) => ValueType::Double,
                None if double.is_nan() => ValueType::Opaque,
                None => ValueType::Usual,
            },
            RawBsonRef::Decimal128(_) | RawBsonRef::Symbol(_) => ValueType::Opaque,
            RawBsonRef::Null => ValueType::Null,
            _ => ValueType::Usual,
        }
    }

    /// The type of a missing field whose path leads through `parents` embedded documents.
    pub(crate) fn missing_below(parents: usize) -> ValueType {
        match u8::try_from(parents) {
            Ok(0) => ValueType::Usual,
            Ok(parents) if parents.checked_add(NULL).is_some() => ValueType::MissingBelow(parents),
            _ => ValueType::Opaque,
        }
    }

    /// The stored form.
    pub fn to_byte(self) -> u8 {
        match self {
            ValueType::Usual => 0,
            ValueType::Int64 => 1,
            ValueType::Double => 2,
            ValueType::Opaque => 3,
            ValueType::Null => NULL,
            ValueType::MissingBelow(parents) => NULL + parents,
        }
    }

    /// The inverse of [`ValueType::to_byte`].
    #[inline]
    pub fn from_byte(byte: u8) -> ValueType {
        match byte {
            0 => ValueType::Usual,
            1 => ValueType::Int64,
            2 => ValueType::Double,
            3 => ValueType::Opaque,
            NULL => ValueType::Null,
            _ => ValueType::MissingBelow(byte - NULL),
        }
    }
}
