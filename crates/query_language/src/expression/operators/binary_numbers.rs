//! Conversions between binary data and numbers, and between BSON vectors (subtype 9) and arrays.

use bson::raw::{RawArray, RawBinaryRef, RawBson, RawBsonRef};
use bson::spec::{BinarySubtype, ElementType};
use bson::{Binary, RawArrayBuf};
use document::{DocumentError, display, raw};

use super::binary_text::payload;
use crate::expression::budget::Growth;
use crate::expression::operands::{conversion_failure, fail};

// The element types in the first byte of a vector. The second byte counts the unused bits.
const INT8: u8 = 0x03;
const PACKED_BIT: u8 = 0x10;
const FLOAT32: u8 = 0x27;

/// The `byteOrder` parameter of `$convert`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ByteOrder {
    Little,
    Big,
}

impl ByteOrder {
    pub fn parse(value: RawBsonRef<'_>) -> Result<ByteOrder, DocumentError> {
        match value.as_str() {
            Some("little") => Ok(ByteOrder::Little),
            Some("big") => Ok(ByteOrder::Big),
            name => fail(
                if name.is_some() { 9_130_002 } else { 9_130_001 },
                format!(
                    "'byteOrder' of $convert must be \"little\" or \"big\", not {}",
                    display::excerpt(value)
                ),
            ),
        }
    }

    /// Converts between this order and little-endian, in either direction.
    fn swap<const N: usize>(self, mut bytes: [u8; N]) -> [u8; N] {
        if self == ByteOrder::Big {
            bytes.reverse();
        }
        bytes
    }

    fn read<const N: usize>(self, bytes: &[u8]) -> Option<[u8; N]> {
        Some(self.swap(bytes.try_into().ok()?))
    }
}

/// The bytes of an int, a long or a double; `None` for other values.
pub(super) fn from_number(value: RawBsonRef<'_>, order: ByteOrder) -> Option<Vec<u8>> {
    Some(match value {
        RawBsonRef::Int32(number) => order.swap(number.to_le_bytes()).to_vec(),
        RawBsonRef::Int64(number) => order.swap(number.to_le_bytes()).to_vec(),
        RawBsonRef::Double(number) => order.swap(number.to_le_bytes()).to_vec(),
        _ => return None,
    })
}

/// Reads an int, a long or a double from as many bytes as that type or a narrower one has.
pub(super) fn to_number(
    binary: RawBinaryRef<'_>,
    kind: ElementType,
    order: ByteOrder,
) -> Result<RawBson, DocumentError> {
    let bytes = &*payload(binary);
    let narrow = match bytes.len() {
        1 => order.read(bytes).map(i8::from_le_bytes).map(i32::from),
        2 => order.read(bytes).map(i16::from_le_bytes).map(i32::from),
        _ => order.read(bytes).map(i32::from_le_bytes),
    };
    let number = match kind {
        ElementType::Int32 => narrow.map(RawBson::Int32),
        ElementType::Int64 => {
            let wide = order.read(bytes).map(i64::from_le_bytes);
            wide.or(narrow.map(i64::from)).map(RawBson::Int64)
        }
        _ => {
            let single = order.read(bytes).map(f32::from_le_bytes);
            let double = order.read(bytes).map(f64::from_le_bytes);
            double.or(single.map(f64::from)).map(RawBson::Double)
        }
    };
    match number {
        Some(number) => Ok(number),
        None => conversion_failure(format!(
            "cannot convert binData of {} bytes to {}",
            bytes.len(),
            display::type_name(kind)
        )),
    }
}

/// Packs an array into a vector of the narrowest element type that holds its members.
pub(super) fn from_array(array: &RawArray, order: ByteOrder) -> Result<Binary, DocumentError> {
    let (mut numbers, mut kind, mut has_boolean) = (Vec::new(), PACKED_BIT, false);
    for member in raw::members(array) {
        let (number, needed) = match member {
            RawBsonRef::Boolean(bit) => (f32::from(u8::from(bit)), PACKED_BIT),
            RawBsonRef::Int32(bit @ (0 | 1)) => (bit as f32, PACKED_BIT),
            RawBsonRef::Int32(small @ -128..=127) => (small as f32, INT8),
            RawBsonRef::Double(small) if f64::from(small as i8) == small => (small as f32, INT8),
            RawBsonRef::Double(double) => (double as f32, FLOAT32),
            other => {
                return conversion_failure(format!(
                    "a vector can hold Booleans, doubles and ints from -128 to 127, but not the {} {}",
                    display::type_name(other.element_type()),
                    display::excerpt(other)
                ));
            }
        };
        has_boolean |= member.as_bool().is_some();
        if kind == PACKED_BIT || needed == FLOAT32 {
            kind = needed;
        }
        numbers.push(number);
    }
    let mut bytes = vec![kind, 0];
    match kind {
        PACKED_BIT => {
            bytes[1] = (numbers.len().wrapping_neg() % 8) as u8;
            let pack = |bits: &[f32]| -> u8 {
                let placed = bits.iter().zip((0..8).rev());
                placed.map(|(bit, shift)| (*bit as u8) << shift).sum()
            };
            bytes.extend(numbers.chunks(8).map(pack));
        }
        _ if has_boolean => {
            let code = if kind == INT8 { 16003 } else { 16005 };
            return fail(code, "a vector with Booleans can hold only bits");
        }
        INT8 => bytes.extend(numbers.iter().map(|it| (*it as i8).cast_unsigned())),
        _ => bytes.extend(numbers.iter().flat_map(|it| order.swap(it.to_le_bytes()))),
    }
    let subtype = BinarySubtype::Vector;
    Ok(Binary { subtype, bytes })
}

/// The elements of a vector: Booleans, ints or doubles.
pub(super) fn elements(
    vector: &[u8],
    order: ByteOrder,
) -> Result<impl Iterator<Item = RawBsonRef<'_>>, DocumentError> {
    let (kind, padding, data) = match vector {
        [] => (INT8, 0, vector),
        [_] => return fail(10_506_601, "the vector's header is incomplete"),
        [kind, padding, data @ ..] => (*kind, usize::from(*padding), data),
    };
    let count = match (kind, padding) {
        (PACKED_BIT, 0..8) => (data.len() * 8).saturating_sub(padding),
        (INT8, 0) => data.len(),
        (FLOAT32, 0) if data.len().is_multiple_of(4) => data.len() / 4,
        (FLOAT32, 0) => return fail(10_506_602, "the vector's last element is incomplete"),
        (PACKED_BIT | INT8 | FLOAT32, _) => {
            return fail(10_506_606, format!("invalid vector padding: {padding}"));
        }
        _ => return fail(10_506_600, format!("unknown vector type: {kind:#04x}")),
    };
    Ok((0..count).map(move |at| match kind {
        PACKED_BIT => RawBsonRef::Boolean(data[at / 8] & (0x80 >> (at % 8)) != 0),
        INT8 => RawBsonRef::Int32(data[at].cast_signed().into()),
        _ => RawBsonRef::Double(f32::from_le_bytes(order.swap(data.as_chunks().0[at])).into()),
    }))
}

pub(super) fn to_array(vector: &[u8], order: ByteOrder) -> Result<RawArrayBuf, DocumentError> {
    let (mut array, mut growth) = (RawArrayBuf::new(), Growth::default());
    for element in elements(vector, order)? {
        array.push(element);
        growth.reach(array.as_bytes().len())?;
    }
    Ok(array)
}
