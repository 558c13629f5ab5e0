//! The rules that all dialects of Extended JSON share: the keys of the type wrappers, the values
//! that their contents denote, and the conversion of plain JSON to BSON.
//!
//! Import, Parquet columns, the console and `$deserializeEJSON` each decide which objects are
//! wrappers and which further forms they accept, because each follows a different program.

use std::fmt;

use bson::oid::ObjectId;
use bson::spec::ElementType;
use bson::{Binary, Bson, RawBson, RawBsonRef, RawDocumentBuf, Regex, Uuid};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::order::db_pointer_bytes;
use crate::raw::{self, DocumentWriter};
use crate::validate::REQUEST_NESTING_MAX;

/// The first keys of type wrappers.
pub const WRAPPERS: [&str; 16] = [
    "$binary",
    "$code",
    "$date",
    "$dbPointer",
    "$maxKey",
    "$minKey",
    "$numberDecimal",
    "$numberDouble",
    "$numberInt",
    "$numberLong",
    "$oid",
    "$regularExpression",
    "$symbol",
    "$timestamp",
    "$undefined",
    "$uuid",
];
/// The levels that a type wrapper adds at most.
const WRAPPER_LEVELS: usize = 4;

/// The value of `{key: text}`; `None` if it is invalid, or a date, whose formats vary by dialect.
#[inline]
pub fn from_text(key: &str, text: &str) -> Option<RawBson> {
    Some(match key {
        "$oid" => ObjectId::parse_str(text).ok()?.into(),
        "$numberInt" => RawBson::Int32(text.parse().ok()?),
        "$numberLong" => RawBson::Int64(text.parse().ok()?),
        // Rust's parser accepts "Infinity", "inf" and "NaN" in any case.
        "$numberDouble" => RawBson::Double(text.parse().ok()?),
        "$numberDecimal" => RawBson::Decimal128(text.parse().ok()?),
        "$uuid" => Binary::from(Uuid::parse_str(text).ok()?).into(),
        "$symbol" => RawBson::Symbol(text.to_owned()),
        "$code" => RawBson::JavaScriptCode(text.to_owned()),
        _ => return None,
    })
}

/// A regular expression with its options sorted, as BSON stores them; `None` if it has a NUL byte.
pub fn regex(pattern: &str, options: &str) -> Option<Regex> {
    let mut options: Vec<char> = options.chars().collect();
    options.sort_unstable();
    Some(Regex {
        pattern: pattern.try_into().ok()?,
        options: String::from_iter(options).try_into().ok()?,
    })
}

/// The namespace and the id of a value that must be a DBPointer. The `bson` crate hides them.
pub fn pointer_parts(pointer: RawBsonRef<'_>) -> (String, ObjectId) {
    let content = db_pointer_bytes(pointer);
    let (text, id) = content.split_last_chunk().expect("it ends in an id");
    let namespace = String::from_utf8_lossy(&text[..text.len() - 1]);
    (namespace.into_owned(), ObjectId::from_bytes(*id))
}

/// The inverse of [`pointer_parts`]. A DBPointer is encoded as a string followed by the id.
pub fn pointer(namespace: &str, id: ObjectId) -> Option<RawBson> {
    let mut holder = DocumentWriter::with_capacity(64);
    holder.append("", namespace.into());
    holder.copy_elements(&id.bytes());
    let mut bytes = holder.finish().into_bytes();
    bytes[4] = ElementType::DbPointer as u8;
    raw::field(&RawDocumentBuf::from_bytes(bytes).ok()?, "").map(raw::owned)
}

/// The decisions that a [`Reader`] leaves to its caller.
pub trait Dialect: Copy {
    /// Converts an integer that no integer type of BSON holds.
    fn beyond_i64(value: u64) -> Bson;

    /// Reads an object, which may be a type wrapper. `values` reads the values of its fields.
    fn object<'de, A: MapAccess<'de>>(fields: A, values: Reader<Self>) -> Result<Bson, A::Error>;
}

/// Reads a JSON value as BSON, and rejects nesting that no request could have.
#[derive(Clone, Copy)]
pub struct Reader<D> {
    dialect: D,
    depth: usize,
}

impl<D: Dialect> Reader<D> {
    /// A reader of a top-level value.
    pub fn new(dialect: D) -> Self {
        Reader { dialect, depth: 0 }
    }

    fn inner(self) -> Self {
        Reader {
            dialect: self.dialect,
            depth: self.depth + 1,
        }
    }
}

impl<'de, D: Dialect> DeserializeSeed<'de> for Reader<D> {
    type Value = Bson;

    fn deserialize<P: Deserializer<'de>>(self, parser: P) -> Result<Bson, P::Error> {
        if self.depth > REQUEST_NESTING_MAX + WRAPPER_LEVELS {
            return Err(P::Error::custom("the document is nested too deeply"));
        }
        parser.deserialize_any(self)
    }
}

impl<'de, D: Dialect> Visitor<'de> for Reader<D> {
    type Value = Bson;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Bson, E> {
        Ok(Bson::Boolean(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Bson, E> {
        let short = i32::try_from(value).map(Bson::Int32);
        Ok(short.unwrap_or(Bson::Int64(value)))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Bson, E> {
        match i64::try_from(value) {
            Ok(value) => self.visit_i64(value),
            Err(_) => Ok(D::beyond_i64(value)),
        }
    }

    fn visit_f64<E>(self, value: f64) -> Result<Bson, E> {
        Ok(Bson::Double(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Bson, E> {
        Ok(Bson::String(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Bson, E> {
        Ok(Bson::String(value))
    }

    fn visit_unit<E>(self) -> Result<Bson, E> {
        Ok(Bson::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Bson, A::Error> {
        let mut array = Vec::new();
        while let Some(element) = elements.next_element_seed(self.inner())? {
            array.push(element);
        }
        Ok(Bson::Array(array))
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Bson, A::Error> {
        D::object(fields, self.inner())
    }
}
