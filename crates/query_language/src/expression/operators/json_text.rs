//! The text of any value for `$toString`, and plain JSON for `$toArray` and `$toObject`.

use std::fmt::{self, Write};

use bson::RawArrayBuf;
use bson::raw::{RawBson, RawBsonRef};
use document::number::Numeric;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, Edition, display};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::binary_text::Format;
use super::convert::text_of;
use crate::expression::budget::Growth;
use crate::expression::operands::conversion_failure;
use crate::field_list::FieldList;

/// The text of a value. A document or an array becomes JSON, with strings for the types that JSON
/// lacks.
pub(super) fn text(value: RawBsonRef<'_>) -> Result<String, DocumentError> {
    Ok(match value {
        RawBsonRef::Document(_) | RawBsonRef::Array(_) => {
            let mut out = String::new();
            write_json(value, &mut out, &mut Growth::default())?;
            out
        }
        RawBsonRef::Symbol(text) | RawBsonRef::JavaScriptCode(text) => text.to_owned(),
        RawBsonRef::Binary(binary) => Format::Auto.encode(binary).or_else(conversion_failure)?,
        RawBsonRef::RegularExpression(_)
        | RawBsonRef::Timestamp(_)
        | RawBsonRef::MinKey
        | RawBsonRef::MaxKey
        | RawBsonRef::JavaScriptCodeWithScope(_)
        | RawBsonRef::DbPointer(_) => display::computed(value),
        _ => text_of(value, Edition::CURRENT)?.unwrap_or_else(|| "null".to_owned()),
    })
}

/// Parses JSON. The parser limits its nesting to 127 levels.
pub(super) fn parse(json: &str) -> Result<RawBson, DocumentError> {
    let (mut parser, mut builder) = (serde_json::Deserializer::from_str(json), Builder::default());
    let parsed = (&mut builder).deserialize(&mut parser);
    match (
        parsed.and_then(|it| parser.end().map(|()| it)),
        builder.stop,
    ) {
        (_, Some(error)) => Err(error),
        (Ok(value), None) => Ok(value),
        (Err(error), None) => conversion_failure(format!("invalid JSON: {error}")),
    }
}

fn write_json(
    value: RawBsonRef<'_>,
    out: &mut String,
    growth: &mut Growth,
) -> Result<(), DocumentError> {
    let Some(container) = raw::as_container(value) else {
        let text = text(value)?;
        let is_bare = match value {
            RawBsonRef::Null | RawBsonRef::Undefined | RawBsonRef::Boolean(_) => true,
            // NaN and the infinities end in a letter.
            _ => Numeric::of(value).is_some() && text.ends_with(|it: char| it.is_ascii_digit()),
        };
        if !is_bare {
            return write_string(&text, out, growth);
        }
        out.push_str(&text);
        return growth.reach(out.len());
    };
    let is_array = value.as_array().is_some();
    out.push(if is_array { '[' } else { '{' });
    for (position, element) in raw::elements(container).enumerate() {
        if position > 0 {
            out.push(',');
        }
        if !is_array {
            write_string(element.name, out, growth)?;
            out.push(':');
        }
        write_json(element.value(), out, growth)?;
    }
    out.push(if is_array { ']' } else { '}' });
    growth.reach(out.len())
}

fn write_string(text: &str, out: &mut String, growth: &mut Growth) -> Result<(), DocumentError> {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ if character.is_ascii_control() => {
                write!(out, "\\u{:04x}", u32::from(character)).expect("a string accepts any text");
                growth.reach(out.len())?;
            }
            _ => out.push(character),
        }
    }
    out.push('"');
    growth.reach(out.len())
}

/// Builds BSON directly, because a tree of JSON values would be many times larger.
#[derive(Default)]
struct Builder {
    growth: Growth,
    /// A limit or an interruption, which unlike invalid JSON is not for `onError` to catch.
    stop: Option<DocumentError>,
}

impl Builder {
    fn charge<E: Error>(&mut self, bytes: usize) -> Result<(), E> {
        self.growth.add(bytes).map_err(|error| {
            self.stop = Some(error);
            E::custom("stopped")
        })
    }
}

impl<'de> DeserializeSeed<'de> for &mut Builder {
    type Value = RawBson;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<RawBson, D::Error> {
        /// The most that an array member takes without its content: type, key and eight bytes.
        const ELEMENT_BYTES: usize = 17;
        self.charge(ELEMENT_BYTES)?;
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Builder {
    type Value = RawBson;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<RawBson, E> {
        Ok(RawBson::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<RawBson, E> {
        Ok(RawBson::Boolean(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<RawBson, E> {
        Ok(i32::try_from(value).map_or(RawBson::Int64(value), RawBson::Int32))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<RawBson, E> {
        i64::try_from(value).map_or(Ok(RawBson::Double(value as f64)), |it| self.visit_i64(it))
    }

    fn visit_f64<E>(self, value: f64) -> Result<RawBson, E> {
        Ok(RawBson::Double(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<RawBson, E> {
        self.charge(value.len())?;
        Ok(RawBson::String(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut members: A) -> Result<RawBson, A::Error> {
        let mut array = RawArrayBuf::new();
        while let Some(member) = members.next_element_seed(&mut *self)? {
            array.push(member);
        }
        Ok(RawBson::Array(array))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<RawBson, A::Error> {
        let mut fields = FieldList::<RawBson>::default();
        while let Some(name) = entries.next_key::<String>()? {
            if name.contains('\0') {
                return Err(Error::custom("a field name contains a NUL byte"));
            }
            self.charge(name.len() + size_of::<RawBson>())?;
            let value = entries.next_value_seed(&mut *self)?;
            match fields.get_mut(&name) {
                Some(earlier) => *earlier = value,
                None => fields.push(&name, value),
            }
        }
        let mut out = DocumentWriter::with_capacity(64);
        for (name, value) in fields.iter() {
            out.append(name, value.as_raw_bson_ref());
        }
        Ok(RawBson::Document(out.finish()))
    }
}
