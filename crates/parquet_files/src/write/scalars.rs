//! Chooses the column type for the scalar values of one field. Numbers are widened only if no
//! value changes.

use std::ops::RangeInclusive;

use bson::RawBsonRef;
use bson::spec::BinarySubtype;

use super::limits::Reason;
use super::schema::Leaf;
use crate::decimal::{self, Finite};

/// The dates that a TIMESTAMP column may hold: the years 1 to 9999, which are all that Python and
/// Spark can represent.
const DATES_MS: RangeInclusive<i64> = -62_135_596_800_000..=253_402_300_799_999;
/// A double holds every integer up to this magnitude.
const DOUBLE_INTEGER_MAX: u64 = 1 << 53;

/// A summary of one or more values that fit one column.
#[derive(Clone, Copy)]
pub(super) struct Scalars {
    pub leaf: Leaf,
    /// The maximum number of digits before the decimal point among the integers and decimals.
    whole_digits: u32,
    /// Whether a double might round one of the integers.
    has_large_integer: bool,
    /// Whether a number is read back with another type or scale.
    pub is_widened: bool,
}

impl Scalars {
    /// Summarizes a value other than null, a document or an array.
    pub fn of(value: RawBsonRef<'_>) -> Result<Scalars, Reason> {
        let plain = |leaf| Scalars {
            leaf,
            whole_digits: 0,
            has_large_integer: false,
            is_widened: false,
        };
        let integer = |leaf, integer: i64| Scalars {
            leaf,
            whole_digits: Finite::of_integer(integer).whole_digits(),
            has_large_integer: integer.unsigned_abs() > DOUBLE_INTEGER_MAX,
            is_widened: false,
        };
        let scalars = match value {
            RawBsonRef::Boolean(_) => plain(Leaf::Boolean),
            RawBsonRef::Int32(number) => integer(Leaf::Int32, number.into()),
            RawBsonRef::Int64(number) => integer(Leaf::Int64, number),
            RawBsonRef::Double(number) => plain(Leaf::Double {
                has_nan: number.is_nan(),
            }),
            RawBsonRef::Decimal128(number) => {
                let number = Finite::of(number).ok_or(Reason::Decimal)?;
                let scale = number.scale();
                Scalars {
                    whole_digits: number.whole_digits(),
                    is_widened: number.has_positive_exponent(),
                    ..plain(Leaf::Decimal { scale })
                }
            }
            RawBsonRef::DateTime(time) if DATES_MS.contains(&time.timestamp_millis()) => {
                plain(Leaf::Date)
            }
            RawBsonRef::DateTime(_) => return Err(Reason::Date),
            RawBsonRef::String(_) => plain(Leaf::String),
            RawBsonRef::ObjectId(_) => plain(Leaf::ObjectId),
            RawBsonRef::Binary(it) if it.subtype == BinarySubtype::Uuid && it.bytes.len() == 16 => {
                plain(Leaf::Uuid)
            }
            RawBsonRef::Binary(it) => plain(Leaf::Binary {
                subtype: it.subtype.into(),
            }),
            other => return Err(Reason::NoType(other.element_type())),
        };
        scalars.checked()
    }

    /// Combines two summaries. Fails if no column type fits the values of both.
    pub fn merge(self, other: Scalars) -> Result<Scalars, Reason> {
        use Leaf::{Binary, Decimal, Double, Int32, Int64};
        let leaf = match (self.leaf, other.leaf) {
            (one, other) if one == other => one,
            (Int32 | Int64, Int32 | Int64) => Int64,
            (Double { .. }, Double { .. }) => Double { has_nan: true },
            (Decimal { scale }, Decimal { scale: other }) => Decimal {
                scale: scale.max(other),
            },
            (Int32 | Int64, wider @ (Double { .. } | Decimal { .. }))
            | (wider @ (Double { .. } | Decimal { .. }), Int32 | Int64) => wider,
            (Binary { .. }, Binary { .. }) => return Err(Reason::Subtypes),
            _ => return Err(Reason::Mixed(self.type_name(), other.type_name())),
        };
        let is_same_type = self.leaf == other.leaf
            || matches!((self.leaf, other.leaf), (Double { .. }, Double { .. }));
        let merged = Scalars {
            leaf,
            whole_digits: self.whole_digits.max(other.whole_digits),
            has_large_integer: self.has_large_integer || other.has_large_integer,
            is_widened: self.is_widened || other.is_widened || !is_same_type,
        };
        merged.checked()
    }

    /// The type's name in notices.
    pub fn type_name(self) -> &'static str {
        match self.leaf {
            Leaf::Null => "null",
            Leaf::Boolean => "bool",
            Leaf::Int32 => "int",
            Leaf::Int64 => "long",
            Leaf::Double { .. } => "double",
            Leaf::Decimal { .. } => "decimal",
            Leaf::Date => "date",
            Leaf::String | Leaf::Json => "string",
            Leaf::ObjectId => "objectId",
            Leaf::Uuid => "UUID",
            Leaf::Binary { .. } => "binData",
        }
    }

    fn checked(self) -> Result<Scalars, Reason> {
        match self.leaf {
            Leaf::Double { .. } if self.has_large_integer => Err(Reason::LargeInteger),
            Leaf::Decimal { scale } if self.whole_digits + scale > decimal::PRECISION => {
                Err(Reason::Decimal)
            }
            _ => Ok(self),
        }
    }
}
