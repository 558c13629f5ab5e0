//! The kinds of indexed fields, and the encoding of values as bytes that sort in the values' order.

use bson::RawBsonRef;
use bson::spec::BinarySubtype;

/// The kind of values in a field. The discriminants are stored in index files; for sortable kinds
/// they follow BSON's type order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    Null = b'a',
    Double = b'b',
    Integer = b'c',
    Token = b'd',
    Uuid = b'e',
    ObjectId = b'f',
    Boolean = b'g',
    Date = b'h',
    Geo = b'i',
    Text = b't',
    Autocomplete = b'u',
}

impl Kind {
    /// The name of a field in an index. `variant` distinguishes fields with the same path and kind.
    /// Paths in documents cannot contain NUL, so names are unambiguous and sort by path.
    pub fn field_name(self, path: &str, variant: &str) -> String {
        let mut name = String::with_capacity(path.len() + 2 + variant.len());
        self.write_field_name(path, variant, &mut name);
        name
    }

    /// Appends the [`Kind::field_name`] to `name`.
    pub fn write_field_name(self, path: &str, variant: &str, name: &mut String) {
        name.push_str(path);
        name.push('\0');
        name.push(char::from(self as u8));
        name.push_str(variant);
    }

    /// The path in a field's name, if the field is of this kind and has no variant.
    pub fn path_in(self, name: &str) -> Option<&str> {
        name.strip_suffix(char::from(self as u8))?
            .strip_suffix('\0')
    }

    /// The number that an encoded value of this kind stands for; milliseconds for a date.
    pub fn decode_number(self, bytes: &[u8]) -> f64 {
        let bits = bytes
            .first_chunk()
            .map_or(0, |bytes| u64::from_be_bytes(*bytes));
        match self {
            Kind::Integer | Kind::Date => (bits ^ SIGN) as i64 as f64,
            _ if bits & SIGN != 0 => f64::from_bits(bits ^ SIGN),
            _ => f64::from_bits(!bits),
        }
    }
}

const SIGN: u64 = 1 << 63;

pub(crate) fn encode_integer(number: i64) -> [u8; 8] {
    (number as u64 ^ SIGN).to_be_bytes()
}

/// Encodes a double in sort order. +0 and -0 encode alike, as do all NaNs, which sort above
/// infinity.
pub(crate) fn encode_double(number: f64) -> [u8; 8] {
    let bits = if number.is_nan() {
        u64::MAX >> 1
    } else {
        (number + 0.0).to_bits()
    };
    (if bits & SIGN == 0 { bits ^ SIGN } else { !bits }).to_be_bytes()
}

/// A number of a type that can be indexed, which excludes decimals.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Number {
    Integer(i64),
    Double(f64),
}

impl Number {
    pub fn as_double(self) -> f64 {
        match self {
            Number::Integer(number) => number as f64,
            Number::Double(number) => number,
        }
    }
}

/// A value that can be indexed or searched for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scalar<S> {
    Null,
    Number(Number),
    String(S),
    Uuid([u8; 16]),
    ObjectId([u8; 12]),
    Boolean(bool),
    Date(i64),
}

impl<'a, S: From<&'a str>> Scalar<S> {
    pub fn of(value: RawBsonRef<'a>) -> Option<Scalar<S>> {
        Some(match value {
            RawBsonRef::Null => Scalar::Null,
            RawBsonRef::Int32(number) => Scalar::Number(Number::Integer(number.into())),
            RawBsonRef::Int64(number) => Scalar::Number(Number::Integer(number)),
            RawBsonRef::Double(number) => Scalar::Number(Number::Double(number)),
            RawBsonRef::String(text) => Scalar::String(text.into()),
            RawBsonRef::Binary(binary) if binary.subtype == BinarySubtype::Uuid => {
                Scalar::Uuid(binary.bytes.try_into().ok()?)
            }
            RawBsonRef::ObjectId(id) => Scalar::ObjectId(id.bytes()),
            RawBsonRef::Boolean(flag) => Scalar::Boolean(flag),
            RawBsonRef::DateTime(date) => Scalar::Date(date.timestamp_millis()),
            _ => return None,
        })
    }
}
