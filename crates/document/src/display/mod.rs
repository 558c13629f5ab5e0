//! The one printer for values in error messages, log lines and `explain`.
//!
//! MongoDB has two notations. [`value`] is the one for stored documents and for parts of a request,
//! and shortens long strings. [`computed`] is the one for the result of an expression. Neither
//! escapes anything, so the text cannot be parsed back.
//!
//! No error is stored, replicated or part of a checksum. But `$toString` returns the computed
//! notation of rare types, including the scope of a function, so the text must stay MongoDB's. The
//! input may be malformed BSON, because `validate` prints corrupt documents.

#[cfg(test)]
mod tests;

use std::fmt::{self, Display, Formatter};

use bson::DateTime;
use bson::raw::{RawBinaryRef, RawBsonRef, RawDocument};
use bson::spec::{BinarySubtype, ElementType};

use crate::extended_json::pointer_parts;
use crate::number::general_format;
use crate::raw;

/// The contents of documents and arrays below this depth are omitted.
const DEPTH_MAX: usize = 100;

/// The length from which a string, code or binary data is shortened, and the bytes that remain.
const STRING_BYTES: (usize, usize) = (160, 150);
const CODE_BYTES: (usize, usize) = (80, 70);
const BINARY_BYTES: (usize, usize) = (81, 70);

/// Formats a document: `{ a: 1, b: "x" }`.
pub fn document(document: &RawDocument) -> String {
    value(RawBsonRef::Document(document))
}

/// Formats one field: `a: 1`.
pub fn element(name: &str, shown: RawBsonRef<'_>) -> String {
    format!("{name}: {}", value(shown))
}

/// Like [`value`], but omits the contents of a large document or array, whose text can be many
/// times the size of its BSON.
pub fn excerpt(shown: RawBsonRef<'_>) -> String {
    const BYTES_MAX: usize = 1024;
    match shown {
        RawBsonRef::Document(it) if it.as_bytes().len() > BYTES_MAX => "{ ... }".to_owned(),
        RawBsonRef::Array(it) if it.as_bytes().len() > BYTES_MAX => "[ ... ]".to_owned(),
        _ => value(shown),
    }
}

/// Formats a stored value, or a part of a request: `[ 1.0, new Date(0) ]`.
pub fn value(value: RawBsonRef<'_>) -> String {
    Printer::new(value, Notation::Stored).to_string()
}

/// Formats the result of an expression: `[1, 1970-01-01T00:00:00.000Z]`.
pub fn computed(value: RawBsonRef<'_>) -> String {
    Printer::new(value, Notation::Computed).to_string()
}

/// Formats the sort key that stands for a string in an index with a collation.
pub fn collation_key(key: &str) -> String {
    format!("CollationKey(0x{})", hex::encode(key))
}

/// The type's name as in `$type` and error messages.
pub fn type_name(kind: ElementType) -> &'static str {
    match kind {
        ElementType::Double => "double",
        ElementType::String => "string",
        ElementType::EmbeddedDocument => "object",
        ElementType::Array => "array",
        ElementType::Binary => "binData",
        ElementType::Undefined => "undefined",
        ElementType::ObjectId => "objectId",
        ElementType::Boolean => "bool",
        ElementType::DateTime => "date",
        ElementType::Null => "null",
        ElementType::RegularExpression => "regex",
        ElementType::DbPointer => "dbPointer",
        ElementType::JavaScriptCode => "javascript",
        ElementType::Symbol => "symbol",
        ElementType::JavaScriptCodeWithScope => "javascriptWithScope",
        ElementType::Int32 => "int",
        ElementType::Timestamp => "timestamp",
        ElementType::Int64 => "long",
        ElementType::Decimal128 => "decimal",
        ElementType::MaxKey => "maxKey",
        ElementType::MinKey => "minKey",
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Notation {
    Stored,
    Computed,
}

struct Printer<'a> {
    value: RawBsonRef<'a>,
    notation: Notation,
    depth: usize,
}

impl<'a> Printer<'a> {
    fn new(value: RawBsonRef<'a>, notation: Notation) -> Self {
        Printer {
            value,
            notation,
            depth: 0,
        }
    }

    fn nested(&self, value: RawBsonRef<'a>, notation: Notation) -> Self {
        Printer {
            value,
            notation,
            depth: self.depth + 1,
        }
    }

    fn write_container(&self, container: &'a RawDocument, out: &mut Formatter<'_>) -> fmt::Result {
        let has_names = self.value.as_document().is_some();
        let (open, close) = if has_names { ('{', '}') } else { ('[', ']') };
        let is_padded = self.notation == Notation::Stored && !container.is_empty();
        let padding = if is_padded { " " } else { "" };
        write!(out, "{open}{padding}")?;
        for (position, element) in container.iter().enumerate() {
            if position > 0 {
                out.write_str(", ")?;
            }
            let Some((name, value)) = element.ok().filter(|_| self.depth <= DEPTH_MAX) else {
                out.write_str("...")?;
                break;
            };
            if has_names {
                write!(out, "{}: ", name.as_str())?;
            }
            self.nested(value, self.notation).fmt(out)?;
        }
        write!(out, "{padding}{close}")
    }

    fn write_stored(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self.value {
            RawBsonRef::Double(number) => {
                // MongoDB also appends the fraction to `nan`, `inf` and `1e+20`.
                let text = double(number, 16);
                write!(out, "{text}{}", if text.contains('.') { "" } else { ".0" })
            }
            RawBsonRef::String(text) | RawBsonRef::Symbol(text) => {
                let (kept, ellipsis) = shortened(text, STRING_BYTES);
                write!(out, "\"{kept}{ellipsis}\"")
            }
            RawBsonRef::Binary(binary) => write_stored_binary(binary, out),
            RawBsonRef::ObjectId(id) => write!(out, "ObjectId('{id}')"),
            RawBsonRef::DateTime(date) => write!(out, "new Date({})", date.timestamp_millis()),
            RawBsonRef::DbPointer(_) => {
                let (namespace, id) = pointer_parts(self.value);
                write!(out, "DBRef('{namespace}',{id})")
            }
            RawBsonRef::JavaScriptCode(code) => {
                let (kept, ellipsis) = shortened(code, CODE_BYTES);
                write!(out, "{kept}{ellipsis}")
            }
            RawBsonRef::JavaScriptCodeWithScope(it) => {
                let scope = self.nested(it.scope.into(), Notation::Stored);
                write!(out, "CodeWScope( {}, {scope})", it.code)
            }
            RawBsonRef::RegularExpression(it) => write!(out, "/{}/{}", it.pattern, it.options),
            RawBsonRef::Timestamp(it) => write!(out, "Timestamp({}, {})", it.time, it.increment),
            RawBsonRef::Boolean(boolean) => boolean.fmt(out),
            RawBsonRef::Int32(integer) => integer.fmt(out),
            RawBsonRef::Int64(integer) => integer.fmt(out),
            RawBsonRef::Decimal128(decimal) => decimal.fmt(out),
            RawBsonRef::Undefined => out.write_str("undefined"),
            RawBsonRef::Null => out.write_str("null"),
            RawBsonRef::MinKey => out.write_str("MinKey"),
            RawBsonRef::MaxKey => out.write_str("MaxKey"),
            RawBsonRef::Document(_) | RawBsonRef::Array(_) => unreachable!("not a scalar"),
        }
    }

    fn write_computed(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self.value {
            RawBsonRef::Double(number) => out.write_str(&double(number, 6)),
            RawBsonRef::String(text) => write!(out, "\"{text}\""),
            RawBsonRef::Symbol(text) => write!(out, "Symbol(\"{text}\")"),
            RawBsonRef::Binary(RawBinaryRef { subtype, bytes }) => {
                write!(out, "BinData({}, \"", u8::from(subtype))?;
                // This subtype repeats its length, which the `bson` crate removes.
                if subtype == BinarySubtype::BinaryOld {
                    out.write_str(&hex::encode_upper((bytes.len() as u32).to_le_bytes()))?;
                }
                write!(out, "{}\")", hex::encode_upper(bytes))
            }
            RawBsonRef::ObjectId(id) => id.fmt(out),
            RawBsonRef::DateTime(date) if let Some(text) = iso_date(date) => out.write_str(&text),
            RawBsonRef::DbPointer(_) => {
                let (namespace, id) = pointer_parts(self.value);
                write!(out, "DBRef(\"{namespace}\", {id})")
            }
            RawBsonRef::JavaScriptCode(code) => write!(out, "Code(\"{code}\")"),
            RawBsonRef::JavaScriptCodeWithScope(it) => {
                let scope = self.nested(it.scope.into(), Notation::Stored);
                write!(out, "CodeWScope(\"{}\", {scope})", it.code)
            }
            _ => self.write_stored(out),
        }
    }
}

impl Display for Printer<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match (raw::as_container(self.value), self.notation) {
            (Some(container), _) => self.write_container(container, out),
            (None, Notation::Stored) => self.write_stored(out),
            (None, Notation::Computed) => self.write_computed(out),
        }
    }
}

fn write_stored_binary(binary: RawBinaryRef<'_>, out: &mut Formatter<'_>) -> fmt::Result {
    let RawBinaryRef { subtype, bytes } = binary;
    if let (BinarySubtype::Uuid, Ok(uuid)) = (subtype, bytes.try_into()) {
        return write!(out, "UUID(\"{}\")", bson::Uuid::from_bytes(uuid));
    }
    let (limit, kept) = BINARY_BYTES;
    let (bytes, ellipsis) = if bytes.len() < limit {
        (bytes, "")
    } else {
        (&bytes[..kept], "...")
    };
    let hexadecimal = hex::encode_upper(bytes);
    write!(
        out,
        "BinData({}, {hexadecimal}{ellipsis})",
        u8::from(subtype)
    )
}

/// The part of `text` that is shown, and an ellipsis if that is not all. Unlike MongoDB, it never
/// cuts a character in two, because drivers cannot decode such a reply.
fn shortened(text: &str, (limit, kept): (usize, usize)) -> (&str, &'static str) {
    if text.len() < limit {
        (text, "")
    } else {
        (&text[..text.floor_char_boundary(kept)], "...")
    }
}

fn double(number: f64, digits: usize) -> String {
    if number.is_finite() {
        general_format(number, Some(digits))
    } else {
        number.to_string().to_ascii_lowercase()
    }
}

/// `None` outside the years 0 to 9999.
fn iso_date(date: DateTime) -> Option<String> {
    const UP_TO_SECONDS: usize = "1970-01-01T00:00:00".len();
    /// The milliseconds of 0000-01-01 and 10000-01-01.
    const RANGE: std::ops::Range<i64> = -62_167_219_200_000..253_402_300_800_000;
    let millis = date.timestamp_millis();
    if !RANGE.contains(&millis) {
        return None;
    }
    // The library omits trailing zeros of the fraction.
    let text = date.try_to_rfc3339_string().ok()?;
    let seconds = text.get(..UP_TO_SECONDS)?;
    Some(format!("{seconds}.{:03}Z", millis.rem_euclid(1000)))
}
