//! The conversions that MongoDB added after 8.0: number bases, binary numbers, vectors and JSON.

use bson::Binary;
use bson::raw::{RawBson, RawBsonRef};
use bson::spec::{BinarySubtype, ElementType};
use document::number::Numeric;
use document::{DocumentError, display};

use super::binary_numbers::{self, ByteOrder};
use super::json_text;
use crate::expression::operands::{conversion_failure, fail};
use crate::expression::value::Computation;

/// The `base` parameter of `$convert`.
pub(super) fn parse_base(value: RawBsonRef<'_>) -> Result<u32, DocumentError> {
    let code = match as_int32(value) {
        Some(base @ (2 | 8 | 10 | 16)) => return Ok(base.cast_unsigned()),
        Some(_) => 3_501_301,
        None => 3_501_300,
    };
    let found = display::excerpt(value);
    fail(
        code,
        format!("'base' of $convert must be 2, 8, 10 or 16, not {found}"),
    )
}

/// Turns a string into a long if `kind` is numeric, and a number into a string if `kind` is that.
/// `None` for the conversions that ignore the base.
pub(super) fn in_base(value: RawBsonRef<'_>, kind: ElementType, base: u32) -> Computation {
    use ElementType::{Decimal128, Double, Int32, Int64};
    let failure = || {
        let found = display::excerpt(value);
        conversion_failure(format!(
            "cannot convert {found} in base {base}: it is not an integer, or too large"
        ))
    };
    match (value, kind) {
        (RawBsonRef::String(text), Int32 | Int64 | Double | Decimal128) => {
            i64::from_str_radix(text, base).map_or_else(|_| failure(), |it| Ok(Some(it.into())))
        }
        (_, ElementType::String) if Numeric::of(value).is_some() => {
            let Some(whole) = value.as_i64().or(as_int32(value).map(i64::from)) else {
                return failure();
            };
            let (sign, magnitude) = (if whole < 0 { "-" } else { "" }, whole.unsigned_abs());
            Ok(Some(RawBson::String(match base {
                2 => format!("{sign}{magnitude:b}"),
                8 => format!("{sign}{magnitude:o}"),
                16 => format!("{sign}{magnitude:X}"),
                _ => whole.to_string(),
            })))
        }
        _ => Ok(None),
    }
}

/// Converts between two types that MongoDB 8.0 cannot; `None` if later versions cannot either.
pub(super) fn converted(
    value: RawBsonRef<'_>,
    kind: ElementType,
    subtype: BinarySubtype,
    order: ByteOrder,
) -> Computation {
    use ElementType::{Array, Double, EmbeddedDocument, Int32, Int64};
    Ok(match (value, kind) {
        (_, ElementType::String) => Some(json_text::text(value)?.into()),
        (RawBsonRef::String(text), Array | EmbeddedDocument) => {
            let parsed = json_text::parse(text)?;
            if parsed.element_type() != kind {
                let wanted = display::type_name(kind);
                return conversion_failure(format!("the JSON value is not an {wanted}"));
            }
            Some(parsed)
        }
        (RawBsonRef::Binary(binary), Array) if binary.subtype == BinarySubtype::Vector => {
            Some(binary_numbers::to_array(binary.bytes, order)?.into())
        }
        (RawBsonRef::Binary(binary), Int32 | Int64 | Double) => {
            Some(binary_numbers::to_number(binary, kind, order)?)
        }
        (RawBsonRef::Array(array), ElementType::Binary) => {
            Some(binary_numbers::from_array(array, order)?.into())
        }
        (_, ElementType::Binary) => {
            binary_numbers::from_number(value, order).map(|bytes| Binary { subtype, bytes }.into())
        }
        _ => None,
    })
}

fn as_int32(value: RawBsonRef<'_>) -> Option<i32> {
    Numeric::of(value)?.as_whole()?.try_into().ok()
}
