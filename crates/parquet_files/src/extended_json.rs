//! The text of JSON columns: Extended JSON v2, in relaxed mode wherever that preserves the BSON
//! type, and otherwise in canonical mode.
//!
//! An ordinary field may have the name of a type wrapper, such as `$date`. Its dollar sign is then
//! written as `\u0024`. Other JSON parsers read the same name, but [`parse`] recognizes from the
//! escape that the object is not a wrapper.

use std::borrow::Cow;

use bson::{Bson, Document, JavaScriptCodeWithScope, RawBsonRef, RawDocument};
use document::extended_json::{Dialect, Reader, WRAPPERS};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess};
use serde_json::Value;

const VALUES_MAX: usize = document::validate::DOCUMENT_BYTES_MAX / 2;
/// The dates that relaxed Extended JSON writes as text: the years 1970 to 9999.
const TEXT_DATES_MS: std::ops::RangeInclusive<i64> = 0..=253_402_300_799_999;

/// Appends `value` as Extended JSON. Duplicate field names are kept.
pub(crate) fn write(value: RawBsonRef<'_>, out: &mut Vec<u8>) -> bson::error::Result<()> {
    match value {
        RawBsonRef::Document(document) => write_document(document, out)?,
        RawBsonRef::Array(elements) => {
            out.push(b'[');
            for (index, element) in elements.into_iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                write(element?, out)?;
            }
            out.push(b']');
        }
        RawBsonRef::JavaScriptCodeWithScope(code) => {
            out.extend(b"{\"$code\":");
            write_json(code.code, out);
            out.extend(b",\"$scope\":");
            write_document(code.scope, out)?;
            out.push(b'}');
        }
        RawBsonRef::String(text) => write_json(text, out),
        scalar => {
            let needs_canonical = match scalar {
                RawBsonRef::Int64(integer) => i32::try_from(integer).is_ok(),
                RawBsonRef::DateTime(time) => !TEXT_DATES_MS.contains(&time.timestamp_millis()),
                _ => false,
            };
            let scalar = Bson::try_from(scalar)?;
            if needs_canonical {
                write_json(&scalar.into_canonical_extjson(), out);
            } else {
                write_json(&scalar.into_relaxed_extjson(), out);
            }
        }
    }
    Ok(())
}

/// Appends an object with these fields.
pub(crate) fn write_object<'a>(
    fields: impl Iterator<Item = bson::error::Result<(&'a str, RawBsonRef<'a>)>>,
    out: &mut Vec<u8>,
) -> bson::error::Result<()> {
    out.push(b'{');
    for (index, field) in fields.enumerate() {
        let (name, value) = field?;
        out.extend((index > 0).then_some(b','));
        if WRAPPERS.contains(&name) {
            out.extend(format!("\"\\u0024{}\"", &name[1..]).bytes());
        } else {
            write_json(name, out);
        }
        out.push(b':');
        write(value, out)?;
    }
    out.push(b'}');
    Ok(())
}

/// Parses JSON or Extended JSON v2. Duplicate names are an error.
pub(crate) fn parse(text: &str) -> serde_json::Result<Bson> {
    // Reject oversized input before parsing it, which takes about 50 times the memory of the text.
    // Every value needs at least 2 bytes of BSON, so more than `VALUES_MAX` values cannot fit.
    if text.len() > VALUES_MAX && count_values(text) > VALUES_MAX {
        return Err(Error::custom("the value exceeds the limit of 16 MiB"));
    }
    let parsed = serde_json::from_str(text).or_else(|error| {
        // Documents nest more deeply than the library allows.
        if depth(text) > document::validate::REQUEST_NESTING_MAX {
            return Err(error);
        }
        let mut parser = serde_json::Deserializer::from_str(text);
        parser.disable_recursion_limit();
        Parsed::deserialize(&mut parser).and_then(|it| parser.end().map(|()| it))
    });
    parsed.map(|Parsed(value)| value)
}

/// The greatest number of open brackets outside strings.
fn depth(text: &str) -> usize {
    let (mut is_syntax, mut open) = (outside_strings(), 0_usize);
    let levels = text.chars().filter(|&c| is_syntax(c)).map(|c| {
        open += usize::from(matches!(c, '[' | '{'));
        open = open.saturating_sub(matches!(c, ']' | '}').into());
        open
    });
    levels.max().unwrap_or(0)
}

/// Whether `text` has an integer beyond 64 bits, which [`parse`] silently rounds to a double.
pub(crate) fn has_integer_beyond_64_bits(text: &str) -> bool {
    let mut is_syntax = outside_strings();
    let mut numbers =
        text.split(|c| !(is_syntax(c) && matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E')));
    numbers.any(|number| {
        // The shortest such integer has 20 characters.
        number.len() >= 20
            && !number.contains(['.', 'e', 'E'])
            && number.parse::<i64>().is_err()
            && number.parse::<u64>().is_err()
    })
}

/// Estimates the number of values by counting the commas and opening brackets outside strings.
fn count_values(text: &str) -> usize {
    let mut is_syntax = outside_strings();
    text.chars()
        .filter(|&c| is_syntax(c) && matches!(c, ',' | '[' | '{'))
        .count()
}

/// Returns a predicate for whether a character is outside any string. It is stateful, and must be
/// called for each character of a JSON text, in order.
fn outside_strings() -> impl FnMut(char) -> bool {
    let (mut in_string, mut is_escaped) = (false, false);
    move |character| {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => in_string = !in_string,
            _ => return !in_string,
        }
        false
    }
}

fn write_document(document: &RawDocument, out: &mut Vec<u8>) -> bson::error::Result<()> {
    let fields = document.iter();
    write_object(
        fields.map(|field| field.map(|(name, value)| (name.as_str(), value))),
        out,
    )
}

fn write_json(value: &(impl serde::Serialize + ?Sized), out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("strings and JSON values serialize into memory");
}

struct Parsed(Bson);

/// A field name, which is borrowed from the text unless it contains an escape sequence.
#[derive(serde::Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for Parsed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Parsed, D::Error> {
        Reader::new(Column).deserialize(deserializer).map(Parsed)
    }
}

#[derive(Clone, Copy)]
struct Column;

impl Dialect for Column {
    fn beyond_i64(value: u64) -> Bson {
        Bson::Decimal128(crate::decimal::from_unsigned(value))
    }

    fn object<'de, A: MapAccess<'de>>(
        mut fields: A,
        values: Reader<Self>,
    ) -> Result<Bson, A::Error> {
        let mut document = Document::new();
        while let Some(Name(name)) = fields.next_key()? {
            if let Cow::Borrowed(name) = name
                && document.is_empty()
                && WRAPPERS.contains(&name)
            {
                return wrapped(name, fields);
            }
            let value = fields.next_value_seed(values)?;
            if document.insert(&*name, value).is_some() {
                return Err(A::Error::custom(format!("duplicate field {name:?}")));
            }
        }
        Ok(Bson::Document(document))
    }
}

/// Parses the rest of a type wrapper whose first key is `name`.
fn wrapped<'de, A: MapAccess<'de>>(name: &str, mut fields: A) -> Result<Bson, A::Error> {
    let mut wrapper = serde_json::Map::new();
    wrapper.insert(name.to_owned(), fields.next_value()?);
    let mut scope = None;
    while let Some(Name(other)) = fields.next_key()? {
        if name == "$code" && other == "$scope" {
            // Parse the scope here, because the `bson` crate would treat its escaped field names as
            // type wrappers.
            scope = Some(fields.next_value::<Parsed>()?.0);
        } else {
            wrapper.insert(other.into_owned(), fields.next_value()?);
        }
    }
    let value = Bson::try_from(Value::Object(wrapper))
        .map_err(|error| A::Error::custom(format!("invalid {name} value: {error}")))?;
    match (value, scope) {
        (value, None) => Ok(value),
        (Bson::JavaScriptCode(code), Some(Bson::Document(scope))) => {
            Ok(JavaScriptCodeWithScope { code, scope }.into())
        }
        _ => Err(A::Error::custom("invalid $scope value")),
    }
}
