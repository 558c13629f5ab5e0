//! `$serializeEJSON` and `$deserializeEJSON`: between BSON types and their Extended JSON wrappers,
//! such as `{$oid: "…"}`. Both sides are values; neither is text.

use bson::oid::ObjectId;
use bson::raw::{RawBson, RawBsonRef, RawDocument, RawJavaScriptCodeWithScope};
use bson::spec::BinarySubtype;
use bson::{DateTime, Timestamp, rawbson};
use document::extended_json::{WRAPPERS, from_text, pointer, pointer_parts};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, ErrorKind, display};

use super::binary_text::Format;
use super::named::{NamedParameters, Wording};
use super::{json_text, number_text};
use crate::expression::budget::{self, Growth};
use crate::expression::operands::{Operands, conversion_failure, null};
use crate::expression::value::Computation;

pub(super) const SERIALIZE: NamedParameters = NamedParameters {
    not_object: 9,
    unknown: 9,
    wording: Wording::Requires,
    parameters: &[("input", Some(9)), ("relaxed", None), ("onError", None)],
};

pub(super) const DESERIALIZE: NamedParameters = NamedParameters {
    parameters: &[("input", Some(9)), ("onError", None)],
    ..SERIALIZE
};

/// The relaxed format writes dates as text from 1970 until this time, the end of the year 3000.
const TEXT_DATE_MS_END: i64 = 32_535_215_999_000;

pub(super) fn serialize(operands: &Operands<'_>) -> Computation {
    let is_relaxed = match operands.value(1) {
        _ if !operands.given(1) => true,
        RawBsonRef::Boolean(is_relaxed) => is_relaxed,
        _ => {
            let message = format!("'relaxed' must be a Boolean, not {}", operands.type_name(1));
            return Err(DocumentError::bad_value(message));
        }
    };
    evaluate(operands, 2, &|value| wrap(value, is_relaxed))
}

pub(super) fn deserialize(operands: &Operands<'_>) -> Computation {
    evaluate(operands, 1, &unwrap)
}

/// Returns the replacement for a value, or `None` to keep a scalar and to descend into a container.
type Replace<'f> = &'f dyn Fn(RawBsonRef<'_>) -> Computation;

fn evaluate(operands: &Operands<'_>, on_error: usize, replace: Replace<'_>) -> Computation {
    let Some(input) = &operands[0] else {
        return null();
    };
    match replaced(input.as_ref(), replace) {
        Err(error) if error.kind == ErrorKind::ConversionFailure && operands.given(on_error) => {
            operands.deferred(on_error)
        }
        result => result.map(Some),
    }
}

fn replaced(value: RawBsonRef<'_>, replace: Replace<'_>) -> Result<RawBson, DocumentError> {
    let mut holder = DocumentWriter::with_capacity(64);
    append("", value, replace, &mut holder, &mut Growth::default())?;
    let holder = holder.finish();
    let result = raw::field(&holder, "").expect("it was appended");
    budget::check_depth(result)?;
    Ok(raw::owned(result))
}

fn append(
    name: &str,
    value: RawBsonRef<'_>,
    replace: Replace<'_>,
    out: &mut DocumentWriter,
    growth: &mut Growth,
) -> Result<(), DocumentError> {
    match (replace(value)?, raw::as_container(value)) {
        (Some(replacement), _) => out.append(name, replacement.as_raw_bson_ref()),
        (None, None) => out.append(name, value),
        (None, Some(container)) => {
            let begun = out.begin(value.element_type(), name);
            for element in raw::elements(container) {
                append(element.name, element.value(), replace, out, growth)?;
            }
            out.end(begun);
        }
    }
    growth.reach(out.len())
}

fn wrap(value: RawBsonRef<'_>, is_relaxed: bool) -> Computation {
    use RawBsonRef as Of;
    let text = || json_text::text(value);
    Ok(Some(match value {
        Of::Null | Of::Boolean(_) | Of::String(_) | Of::Document(_) | Of::Array(_) => {
            return Ok(None);
        }
        Of::Int32(_) | Of::Int64(_) if is_relaxed => return Ok(None),
        Of::Double(double) if is_relaxed && double.is_finite() => return Ok(None),
        Of::Int32(_) => rawbson!({ "$numberInt": text()? }),
        Of::Int64(_) => rawbson!({ "$numberLong": text()? }),
        Of::Double(_) => rawbson!({ "$numberDouble": text()? }),
        Of::Decimal128(_) => rawbson!({ "$numberDecimal": text()? }),
        Of::ObjectId(_) => rawbson!({ "$oid": text()? }),
        Of::Symbol(symbol) => rawbson!({ "$symbol": symbol }),
        Of::JavaScriptCode(code) => rawbson!({ "$code": code }),
        Of::JavaScriptCodeWithScope(it) => {
            let scope = replaced(it.scope.into(), &|value| wrap(value, false))?;
            rawbson!({ "$code": it.code, "$scope": scope })
        }
        Of::DateTime(date) => match date.timestamp_millis() {
            0..TEXT_DATE_MS_END if is_relaxed => rawbson!({ "$date": text()? }),
            millis => rawbson!({ "$date": { "$numberLong": millis.to_string() } }),
        },
        Of::Binary(binary) => match Format::Uuid.encode(binary) {
            Ok(uuid) => rawbson!({ "$uuid": uuid }),
            Err(_) => {
                let subtype = format!("{:x}", u8::from(binary.subtype));
                rawbson!({ "$binary": { "base64": text()?, "subType": subtype } })
            }
        },
        Of::RegularExpression(it) => {
            let (pattern, options) = (it.pattern.as_str(), it.options.as_str());
            rawbson!({ "$regularExpression": { "pattern": pattern, "options": options } })
        }
        Of::Timestamp(it) => {
            rawbson!({ "$timestamp": { "t": i64::from(it.time), "i": i64::from(it.increment) } })
        }
        Of::DbPointer(_) => {
            let (namespace, id) = pointer_parts(value);
            rawbson!({ "$dbPointer": { "$ref": namespace, "$id": id.to_hex() } })
        }
        Of::Undefined => rawbson!({ "$undefined": true }),
        Of::MinKey => rawbson!({ "$minKey": 1 }),
        Of::MaxKey => rawbson!({ "$maxKey": 1 }),
    }))
}

fn unwrap(value: RawBsonRef<'_>) -> Computation {
    use RawBsonRef as Of;
    let document = match value {
        Of::Document(document) => document,
        Of::Null | Of::Boolean(_) | Of::String(_) | Of::Array(_) => return Ok(None),
        Of::Int32(_) | Of::Int64(_) | Of::Double(_) => return Ok(None),
        _ => {
            let found = display::type_name(value.element_type());
            return conversion_failure(format!("Extended JSON has no values of type {found}"));
        }
    };
    let is_key = |name: &str| name == "$scope" || WRAPPERS.contains(&name);
    let Some(key) = raw::elements(document).find(|it| is_key(it.name)) else {
        return Ok(None);
    };
    if let Some([Of::String(code), scope]) = exactly(document, ["$code", "$scope"])
        && let RawBson::Document(scope) = replaced(scope, &unwrap)?
    {
        let code = code.to_owned();
        return Ok(Some(RawJavaScriptCodeWithScope { code, scope }.into()));
    }
    match exactly(document, [key.name]).and_then(|[content]| unwrapped(key.name, content)) {
        Some(value) => Ok(Some(value)),
        None => conversion_failure(format!(
            "invalid {} in Extended JSON: {}",
            key.name,
            display::excerpt(value)
        )),
    }
}

/// The value that `{key: content}` stands for; `None` if the content is invalid.
fn unwrapped(key: &str, content: RawBsonRef<'_>) -> Option<RawBson> {
    use RawBsonRef as Of;
    Some(match (key, content) {
        ("$numberInt" | "$numberLong" | "$oid" | "$symbol" | "$code", Of::String(text)) => {
            from_text(key, text)?
        }
        ("$numberDouble", Of::String(text)) => {
            let is_named = matches!(text, "NaN" | "Infinity" | "-Infinity");
            RawBson::Double(
                text.parse()
                    .ok()
                    .filter(|it: &f64| is_named || it.is_finite())?,
            )
        }
        ("$numberDecimal", Of::String(text)) => number_text::parse_decimal(text).ok()?.into(),
        ("$uuid", Of::String(text)) => Format::Uuid.decode(text, BinarySubtype::Uuid).ok()?.into(),
        ("$date", Of::String(text)) if text >= "1970" => {
            // The library's timestamps end a day before the year 9999 does.
            let time = text
                .parse()
                .map(|it| DateTime::from_millis(jiff::Timestamp::as_millisecond(it)));
            time.or_else(|_| DateTime::parse_rfc3339_str(text))
                .ok()?
                .into()
        }
        ("$date", Of::Document(fields)) => {
            let [millis] = exactly(fields, ["$numberLong"])?;
            DateTime::from_millis(millis.as_str()?.parse().ok()?).into()
        }
        ("$binary", Of::Document(fields)) => {
            let [data, subtype] = exactly(fields, ["base64", "subType"])?.map(Of::as_str);
            let mut binary = Format::Base64.decode(data?, BinarySubtype::Generic).ok()?;
            binary.subtype = u8::from_str_radix(subtype?, 16).ok()?.into();
            if binary.subtype == BinarySubtype::BinaryOld {
                // The data includes the inner length, which encoding adds again.
                let length = u32::try_from(binary.bytes.len().checked_sub(4)?).ok()?;
                binary.bytes = binary.bytes.strip_prefix(&length.to_le_bytes())?.to_vec();
            }
            binary.into()
        }
        ("$regularExpression", Of::Document(fields)) => {
            let [pattern, options] = exactly(fields, ["pattern", "options"])?.map(Of::as_str);
            let (pattern, options) = (pattern?.try_into().ok()?, options?.try_into().ok()?);
            bson::Regex { pattern, options }.into()
        }
        ("$timestamp", Of::Document(fields)) => {
            let part = |it: Of<'_>| Some(it.as_i64().or(it.as_i32().map(i64::from))? as u32);
            let [time, increment] = exactly(fields, ["t", "i"])?.map(part);
            RawBson::Timestamp(Timestamp {
                time: time?,
                increment: increment?,
            })
        }
        ("$dbPointer", Of::Document(fields)) => {
            let [namespace, id] = exactly(fields, ["$ref", "$id"])?.map(Of::as_str);
            pointer(namespace?, ObjectId::parse_str(id?).ok()?)?
        }
        ("$undefined", Of::Boolean(true)) => RawBson::Undefined,
        ("$minKey", Of::Int32(1)) => RawBson::MinKey,
        ("$maxKey", Of::Int32(1)) => RawBson::MaxKey,
        _ => return None,
    })
}

/// The values of these fields, if the document has them in any order, and no others.
fn exactly<'a, const N: usize>(
    document: &'a RawDocument,
    names: [&str; N],
) -> Option<[RawBsonRef<'a>; N]> {
    let mut values = [RawBsonRef::Null; N];
    for (value, name) in values.iter_mut().zip(names) {
        *value = raw::field(document, name)?;
    }
    raw::elements(document).nth(N).is_none().then_some(values)
}
