//! Parses MongoDB's Extended JSON, in which wrapper objects denote BSON types. Accepts version 2,
//! canonical and relaxed, and the legacy forms: `{"$binary": "AQID", "$type": "00"}`, `{"$date":
//! "2017-09-02T08:07:00.069+0000"}`, `{"$regex": "^a", "$options": "i"}`, and numbers in place of
//! strings.

use std::fmt;

use bson::oid::ObjectId;
use bson::raw::CString;
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Document, JavaScriptCodeWithScope, Regex, Timestamp, Uuid};
use document::validate::REQUEST_NESTING_MAX;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::date_layout::iso_8601;

/// A JSON value converted to BSON. Errors in type wrappers include their position in the text.
pub(crate) struct Json(pub Bson);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Json, D::Error> {
        AnyValue { depth: 0 }.deserialize(deserializer).map(Json)
    }
}

impl Json {
    /// A parser for [`Json`], whose limit of the nesting replaces the library's lower one.
    pub(crate) fn parser<'de, R: serde_json::de::Read<'de>>(
        mut parser: serde_json::Deserializer<R>,
    ) -> serde_json::Deserializer<R> {
        parser.disable_recursion_limit();
        parser
    }
}

/// The levels that a type wrapper adds at most.
const WRAPPER_LEVELS: usize = 4;

struct AnyValue {
    depth: usize,
}

impl AnyValue {
    fn inner(&self) -> AnyValue {
        AnyValue {
            depth: self.depth + 1,
        }
    }
}

impl<'de> DeserializeSeed<'de> for AnyValue {
    type Value = Bson;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Bson, D::Error> {
        if self.depth > REQUEST_NESTING_MAX + WRAPPER_LEVELS {
            return Err(D::Error::custom("the document is nested too deeply"));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for AnyValue {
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
            Err(_) => Ok(Bson::Double(value as f64)),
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

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Bson, A::Error> {
        let mut document = Document::new();
        while let Some(name) = fields.next_key::<String>()? {
            if name.contains('\0') {
                let reason = format!("field name {name:?} contains a NUL byte");
                return Err(A::Error::custom(reason));
            }
            let value = fields.next_value_seed(self.inner())?;
            if document.contains_key(&name) {
                let reason = format!("duplicate field {name:?} in one object");
                return Err(A::Error::custom(reason));
            }
            document.insert(name, value);
        }
        typed(document).map_err(A::Error::custom)
    }
}

/// Converts a type wrapper to its value, and returns any other object unchanged. The object's own
/// values are already converted.
fn typed(document: Document) -> Result<Bson, String> {
    if document.len() > 2 || !document.keys().all(|name| name.starts_with('$')) {
        return Ok(Bson::Document(document));
    }
    let mut names: Vec<&str> = document.keys().map(String::as_str).collect();
    names.sort_unstable();
    let value = |name: &str| document.get(name).expect("one of its names");
    let read = match names.as_slice() {
        ["$oid"] => value("$oid")
            .as_str()
            .and_then(|text| ObjectId::parse_str(text).ok())
            .map(Bson::ObjectId),
        ["$symbol"] => value("$symbol")
            .as_str()
            .map(|text| Bson::Symbol(text.to_owned())),
        ["$numberInt"] => integer(value("$numberInt"))
            .and_then(|number| i32::try_from(number).ok())
            .map(Bson::Int32),
        ["$numberLong"] => integer(value("$numberLong")).map(Bson::Int64),
        ["$numberDouble"] => double(value("$numberDouble")).map(Bson::Double),
        ["$numberDecimal"] => match value("$numberDecimal") {
            Bson::String(text) => text.parse().ok().map(Bson::Decimal128),
            number => double(number)
                .and_then(|number| number.to_string().parse().ok())
                .map(Bson::Decimal128),
        },
        ["$binary"] => value("$binary")
            .as_document()
            .and_then(|inner| binary(inner.get("base64")?, inner.get("subType")?)),
        ["$binary", "$type"] => binary(value("$binary"), value("$type")),
        ["$uuid"] => value("$uuid")
            .as_str()
            .and_then(|text| Uuid::parse_str(text).ok())
            .map(|uuid| Bson::Binary(uuid.into())),
        ["$code"] => value("$code")
            .as_str()
            .map(|code| Bson::JavaScriptCode(code.to_owned())),
        ["$code", "$scope"] => code_with_scope(value("$code"), value("$scope")),
        ["$timestamp"] => value("$timestamp").as_document().and_then(timestamp),
        ["$date"] => date(value("$date")).map(Bson::DateTime),
        ["$minKey"] => Some(Bson::MinKey),
        ["$maxKey"] => Some(Bson::MaxKey),
        ["$undefined"] => Some(Bson::Undefined),
        ["$regularExpression"] => value("$regularExpression")
            .as_document()
            .and_then(|inner| regular_expression(inner.get("pattern")?, inner.get("options"))),
        // Either a legacy regular expression or the `$regex` query operator. They match the same
        // strings, so both become a BSON regular expression.
        ["$regex"] | ["$options", "$regex"] => match value("$regex") {
            Bson::String(_) => regular_expression(value("$regex"), document.get("$options")),
            _ => return Ok(Bson::Document(document)),
        },
        ["$dbPointer"] => value("$dbPointer").as_document().and_then(pointer),
        _ => return Ok(Bson::Document(document)),
    };
    read.ok_or_else(|| {
        let text = Bson::Document(document.clone())
            .into_relaxed_extjson()
            .to_string();
        let text: String = text.chars().take(100).collect();
        format!(
            "{text} is not a valid Extended JSON {} value{}",
            names[0],
            hint(names[0])
        )
    })
}

fn hint(name: &str) -> &'static str {
    match name {
        "$date" => {
            ": expected a timestamp with a time zone, such as \"2017-09-02T08:07:00.069Z\", \
             or milliseconds since 1970"
        }
        "$oid" => ": expected 24 hexadecimal digits",
        _ => "",
    }
}

fn integer(value: &Bson) -> Option<i64> {
    match value {
        Bson::String(text) => text.parse().ok(),
        Bson::Int32(number) => Some(i64::from(*number)),
        Bson::Int64(number) => Some(*number),
        Bson::Double(number) if number.fract() == 0.0 && number.abs() < 2_f64.powi(53) => {
            Some(*number as i64)
        }
        _ => None,
    }
}

fn double(value: &Bson) -> Option<f64> {
    match value {
        // Rust's parser accepts "Infinity", "inf" and "NaN" in any case.
        Bson::String(text) => text.parse().ok(),
        Bson::Int32(number) => Some(f64::from(*number)),
        Bson::Int64(number) => Some(*number as f64),
        Bson::Double(number) => Some(*number),
        _ => None,
    }
}

fn binary(base64: &Bson, subtype: &Bson) -> Option<Bson> {
    let subtype = match subtype {
        // Old tools sign-extended subtypes above 127: "ffffff80".
        Bson::String(text) => u32::from_str_radix(text, 16).ok()?,
        number => u32::try_from(integer(number)?).ok()?,
    };
    let subtype = match subtype {
        0xffff_ff80.. => subtype & 0xff,
        _ => subtype,
    };
    let subtype = BinarySubtype::from(u8::try_from(subtype).ok()?);
    let binary = Binary::from_base64(base64.as_str()?, subtype);
    binary.ok().map(Bson::Binary)
}

fn code_with_scope(code: &Bson, scope: &Bson) -> Option<Bson> {
    let (code, scope) = (code.as_str()?.to_owned(), scope.as_document()?.clone());
    Some(Bson::JavaScriptCodeWithScope(JavaScriptCodeWithScope {
        code,
        scope,
    }))
}

fn timestamp(inner: &Document) -> Option<Bson> {
    let part = |name| u32::try_from(integer(inner.get(name)?)?).ok();
    let (time, increment) = (part("t")?, part("i")?);
    Some(Bson::Timestamp(Timestamp { time, increment }))
}

fn date(value: &Bson) -> Option<DateTime> {
    match value {
        Bson::String(text) => iso_8601(text.trim()),
        number => integer(number).map(DateTime::from_millis),
    }
}

fn regular_expression(pattern: &Bson, options: Option<&Bson>) -> Option<Bson> {
    let options = match options {
        None => "",
        Some(options) => options.as_str()?,
    };
    // BSON stores the options in alphabetical order.
    let mut options: Vec<char> = options.chars().collect();
    options.sort_unstable();
    let pattern = CString::try_from(pattern.as_str()?).ok()?;
    let options = CString::try_from(String::from_iter(options)).ok()?;
    Some(Bson::RegularExpression(Regex { pattern, options }))
}

/// Builds a DBPointer. The `bson` crate can construct one only from canonical Extended JSON.
fn pointer(inner: &Document) -> Option<Bson> {
    let (namespace, id) = (
        inner.get_str("$ref").ok()?,
        inner.get_object_id("$id").ok()?,
    );
    let form =
        serde_json::json!({ "$dbPointer": { "$ref": namespace, "$id": { "$oid": id.to_hex() } } });
    Bson::try_from(form).ok()
}
