//! Parses MongoDB's Extended JSON, in which wrapper objects denote BSON types. Accepts version 2,
//! canonical and relaxed, and the legacy forms: `{"$binary": "AQID", "$type": "00"}`, `{"$date":
//! "2017-09-02T08:07:00.069+0000"}`, `{"$regex": "^a", "$options": "i"}`, and numbers in place of
//! strings.

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Document, JavaScriptCodeWithScope, Timestamp};
use document::extended_json::{self, Dialect, Reader};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess};

use super::date_layout::iso_8601;

/// A JSON value converted to BSON. Errors in type wrappers include their position in the text.
pub(crate) struct Json(pub Bson);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Json, D::Error> {
        Reader::new(Lenient::<true>)
            .deserialize(deserializer)
            .map(Json)
    }
}

/// Like [`Json`], but as in mongoimport, `{"$regex": …}` and `{"$type": …, "$binary": …}` stay
/// documents. A stored query filter thus survives an export and import.
pub(super) struct JsonVersion2(Bson);

impl<'de> Deserialize<'de> for JsonVersion2 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<JsonVersion2, D::Error> {
        Reader::new(Lenient::<false>)
            .deserialize(deserializer)
            .map(JsonVersion2)
    }
}

impl From<Json> for Bson {
    fn from(json: Json) -> Bson {
        json.0
    }
}

impl From<JsonVersion2> for Bson {
    fn from(json: JsonVersion2) -> Bson {
        json.0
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

#[derive(Clone, Copy)]
struct Lenient<const ALL_LEGACY_FORMS: bool>;

impl<const ALL_LEGACY_FORMS: bool> Dialect for Lenient<ALL_LEGACY_FORMS> {
    fn beyond_i64(value: u64) -> Bson {
        Bson::Double(value as f64)
    }

    fn object<'de, A: MapAccess<'de>>(
        mut fields: A,
        values: Reader<Self>,
    ) -> Result<Bson, A::Error> {
        let mut document = Document::new();
        while let Some(name) = fields.next_key::<String>()? {
            if name.contains('\0') {
                let reason = format!("field name {name:?} contains a NUL byte");
                return Err(A::Error::custom(reason));
            }
            let value = fields.next_value_seed(values)?;
            if document.contains_key(&name) {
                let reason = format!("duplicate field {name:?} in one object");
                return Err(A::Error::custom(reason));
            }
            document.insert(name, value);
        }
        let is_operator = |name: &String| matches!(&**name, "$regex" | "$options" | "$type");
        if !ALL_LEGACY_FORMS && document.keys().next().is_some_and(is_operator) {
            return Ok(Bson::Document(document));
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
        [key @ ("$oid" | "$symbol" | "$code" | "$uuid")]
        | [key @ ("$numberInt" | "$numberLong" | "$numberDouble" | "$numberDecimal")] => {
            scalar(key, value(key))
        }
        ["$binary"] => value("$binary")
            .as_document()
            .and_then(|inner| binary(inner.get("base64")?, inner.get("subType")?)),
        ["$binary", "$type"] => binary(value("$binary"), value("$type")),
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

/// The value of a wrapper that holds a string, or in the legacy form a number.
fn scalar(key: &str, content: &Bson) -> Option<Bson> {
    Some(match (key, content) {
        ("$numberDecimal", Bson::String(text)) if !super::column_types::is_decimal(text) => {
            return None;
        }
        (_, Bson::String(text)) => extended_json::from_text(key, text)?.try_into().ok()?,
        ("$numberInt", _) => Bson::Int32(integer(content)?.try_into().ok()?),
        ("$numberLong", _) => Bson::Int64(integer(content)?),
        ("$numberDouble", _) => Bson::Double(double(content)?),
        ("$numberDecimal", _) => Bson::Decimal128(double(content)?.to_string().parse().ok()?),
        _ => return None,
    })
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
    extended_json::regex(pattern.as_str()?, options).map(Bson::RegularExpression)
}

fn pointer(inner: &Document) -> Option<Bson> {
    let namespace = inner.get_str("$ref").ok()?;
    let id = inner.get_object_id("$id").ok()?;
    extended_json::pointer(namespace, id)?.try_into().ok()
}
