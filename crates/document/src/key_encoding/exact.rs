//! Decodes a key back to its value.
//!
//! Distinct values can share a key: numbers (`1`, `1.0` and decimal `1.00`), a string and the equal
//! symbol, and null, which an index also stores for a missing field. A [`ValueType`] tells them
//! apart. Collated strings cannot be recovered, and the caller must not pass their keys.

use bson::oid::ObjectId;
use bson::raw::{RawBinaryRef, RawBson, RawBsonRef};
use bson::spec::BinarySubtype;
use bson::{DateTime, Timestamp};

use super::{Direction, END, ESCAPE, ValueType, number, tag};

/// [`decode`] for a key whose type is not known.
pub fn exact(key: &[u8], direction: Direction) -> Option<RawBson> {
    decode(key, direction, None, &mut Vec::new())?.map(crate::raw::owned)
}

/// Decodes `key`, which must be exactly one value. Returns `Some(None)` for a missing field, and
/// `None` if the key is ambiguous or invalid. `buffer` holds a value that cannot borrow from `key`.
///
/// Strings, binary data, ObjectIds, booleans, dates, timestamps, MinKey and MaxKey are always
/// decoded; without `value_type`, a symbol becomes the equal string. Integers, doubles, null and
/// missing fields need `value_type`.
#[inline]
pub fn decode<'a>(
    key: &'a [u8],
    direction: Direction,
    value_type: Option<ValueType>,
    buffer: &'a mut Vec<u8>,
) -> Option<Option<RawBsonRef<'a>>> {
    let inversion = direction.inversion();
    let (first, rest) = key.split_first()?;
    let word = || Some(u64::from_be_bytes(inverted(rest, inversion)?));
    let value = match first ^ inversion {
        _ if value_type == Some(ValueType::Opaque) => return None,
        first @ tag::NEGATIVE_INFINITY..=tag::POSITIVE_INFINITY => {
            number::decode(first, rest, inversion, value_type?)?
        }
        tag::STRING => RawBsonRef::String(text(rest, inversion, buffer)?),
        tag::NULL if rest.is_empty() => match value_type? {
            ValueType::Null => RawBsonRef::Null,
            _ => return Some(None),
        },
        tag::BINARY => {
            buffer.clear();
            buffer.extend(rest.iter().map(|byte| byte ^ inversion));
            binary(buffer)?
        }
        tag::OBJECT_ID => RawBsonRef::ObjectId(ObjectId::from_bytes(inverted(rest, inversion)?)),
        tag::FALSE if rest.is_empty() => RawBsonRef::Boolean(false),
        tag::TRUE if rest.is_empty() => RawBsonRef::Boolean(true),
        tag::DATE => RawBsonRef::DateTime(DateTime::from_millis(word()?.cast_signed() ^ i64::MIN)),
        tag::TIMESTAMP => RawBsonRef::Timestamp(Timestamp {
            time: (word()? >> 32) as u32,
            increment: word()? as u32,
        }),
        tag::MIN_KEY if rest.is_empty() => RawBsonRef::MinKey,
        tag::MAX_KEY if rest.is_empty() => RawBsonRef::MaxKey,
        _ => return None,
    };
    Some(Some(value))
}

/// Exactly `N` bytes, each XORed with `inversion`.
#[inline]
pub(super) fn inverted<const N: usize>(bytes: &[u8], inversion: u8) -> Option<[u8; N]> {
    Some(<[u8; N]>::try_from(bytes).ok()?.map(|it| it ^ inversion))
}

#[inline]
fn text<'a>(encoded: &'a [u8], inversion: u8, buffer: &'a mut Vec<u8>) -> Option<&'a str> {
    let encoded = encoded.strip_suffix(&[END ^ inversion])?;
    // A fold has no early exit, so it is vectorized.
    let is_plain = |so_far: bool, byte: &u8| so_far & (byte ^ inversion > ESCAPE);
    let is_plain = encoded.iter().fold(true, is_plain);
    if is_plain && inversion == 0 {
        return str::from_utf8(encoded).ok();
    }
    buffer.clear();
    let mut encoded = encoded.iter().map(|byte| byte ^ inversion);
    if is_plain {
        buffer.extend(&mut encoded);
    }
    while let Some(byte) = encoded.next() {
        match byte {
            ESCAPE => buffer.push(encoded.next()?.checked_sub(1)?),
            END => return None,
            _ => buffer.push(byte),
        }
    }
    str::from_utf8(buffer).ok()
}

/// Decodes binary data. Rejects the old binary subtype, whose key omits the inner length prefix.
fn binary(encoded: &[u8]) -> Option<RawBsonRef<'_>> {
    let (length, rest) = encoded.split_first_chunk::<4>()?;
    let (&subtype, bytes) = rest.split_first()?;
    let subtype = BinarySubtype::from(subtype);
    if subtype == BinarySubtype::BinaryOld || u32::from_be_bytes(*length) as usize != bytes.len() {
        return None;
    }
    Some(RawBsonRef::Binary(RawBinaryRef { subtype, bytes }))
}
