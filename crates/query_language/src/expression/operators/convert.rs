//! `$convert`, its shorthands, and string coercion.

use bson::oid::ObjectId;
use bson::raw::{RawBson, RawBsonRef};
use bson::spec::{BinarySubtype, ElementType};
use document::number::{Numeric, decimal};
use document::order::Decimal;
use document::types::element_type;
use document::{DocumentError, Edition, ErrorKind, display, raw};

use super::binary_numbers::ByteOrder;
use super::binary_text::Format;
use super::date::zone::UTC;
use super::date::{format, parse};
use super::named::{NamedParameters, Wording};
use super::{number_text, recent_conversions};
use crate::expression::environment::Environment;
use crate::expression::operands::{Operands, conversion_failure as failure, fail, null};
use crate::expression::operators::date::instant::instant_of;
use crate::expression::parse::list;
use crate::expression::scope::Scope;
use crate::expression::tree::{Evaluate, Expression, Node};
use crate::expression::value::{Computation, Evaluation, Value, is_nullish};

/// Coerces a number, date, timestamp, string or code to a string; null becomes the empty string.
pub(super) fn coerce_to_text(
    operands: &Operands<'_>,
    index: usize,
) -> Result<String, DocumentError> {
    let value = operands.value(index);
    match value {
        _ if operands.nullish(index) => Ok(String::new()),
        RawBsonRef::String(text) | RawBsonRef::Symbol(text) | RawBsonRef::JavaScriptCode(text) => {
            Ok(text.to_owned())
        }
        RawBsonRef::Double(double) if !operands.is_legacy() => Ok(if double.is_finite() {
            document::number::general_format(double, Some(6))
        } else {
            double.to_string().to_ascii_lowercase()
        }),
        RawBsonRef::Timestamp(timestamp) if !operands.is_legacy() => {
            Ok(format::timestamp(timestamp))
        }
        RawBsonRef::Timestamp(timestamp) => Ok(format!(
            "Timestamp({}, {})",
            timestamp.time, timestamp.increment
        )),
        _ => match text_of(value, operands.edition())? {
            Some(text) if !matches!(value, RawBsonRef::Boolean(_) | RawBsonRef::ObjectId(_)) => {
                Ok(text)
            }
            _ => fail(
                16007,
                format!(
                    "can't convert from BSON type {} to String",
                    operands.type_name(index)
                ),
            ),
        },
    }
}

/// The string form of a scalar that `$toString` supports.
pub(super) fn text_of(
    value: RawBsonRef<'_>,
    edition: Edition,
) -> Result<Option<String>, DocumentError> {
    let is_legacy = edition < Edition::Third;
    Ok(Some(match value {
        RawBsonRef::String(text) => text.to_owned(),
        RawBsonRef::Boolean(boolean) => boolean.to_string(),
        RawBsonRef::Int32(integer) => integer.to_string(),
        RawBsonRef::Int64(integer) => integer.to_string(),
        RawBsonRef::Double(double) if double.is_finite() => {
            document::number::general_format(double, is_legacy.then_some(16))
        }
        RawBsonRef::Double(double) => double.to_string().replace("inf", "Infinity"),
        RawBsonRef::Decimal128(decimal) => decimal.to_string(),
        RawBsonRef::DateTime(date) if is_legacy => format::iso(date.timestamp_millis()),
        RawBsonRef::DateTime(date) => {
            format::format(format::ISO_UTC, date.timestamp_millis(), &UTC, edition)?
        }
        RawBsonRef::ObjectId(id) => id.to_hex(),
        _ => return Ok(None),
    }))
}

const MISSING_FORMAT: ErrorKind = ErrorKind::Location(4_341_115);

const CONVERT: NamedParameters = NamedParameters {
    not_object: 9,
    unknown: 9,
    wording: Wording::Requires,
    parameters: &[
        ("input", Some(9)),
        ("to", Some(9)),
        ("onError", None),
        ("onNull", None),
        ("format", None),
        ("base", None),
        ("byteOrder", None),
    ],
};

pub(super) fn parse_convert(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let operands = CONVERT.allowed_in(scope, 2).parse(name, argument, scope)?;
    let edition = scope.context().edition();
    let evaluate = if edition < Edition::Third {
        Evaluate::Lazily(|operands, environment| {
            convert(operands, environment, Edition::Second, false)
        })
    } else if edition >= Edition::Fourth && !scope.context().is_strict() {
        // A stored view or validator may predate the `format` parameter and rely on `onError` for
        // binary data, so let `onError` catch the error for a missing format.
        Evaluate::Lazily(|operands, environment| {
            convert(operands, environment, Edition::Third, true)
        })
    } else {
        Evaluate::Lazily(|operands, environment| {
            convert(operands, environment, Edition::Third, false)
        })
    };
    Ok(Node::operator("$convert", operands, evaluate, edition).into())
}

/// The target type of a conversion.
#[derive(Clone, Copy)]
struct Target {
    /// The BSON type; `None` stands for the type "missing", to which nothing converts.
    kind: Option<ElementType>,
    subtype: BinarySubtype,
    format: Option<Format>,
    /// The byte order for the [`recent_conversions`]; `None` if they do not apply.
    recent: Option<ByteOrder>,
}

impl Target {
    fn of(kind: ElementType) -> Target {
        Target {
            kind: Some(kind),
            subtype: BinarySubtype::Generic,
            format: None,
            recent: None,
        }
    }

    /// The parameter `to`: a type or `{type, subtype}`. `None` if it is null.
    fn parse(
        to: RawBsonRef<'_>,
        edition: Edition,
        reads_subtype: bool,
    ) -> Result<Option<Target>, DocumentError> {
        let is_legacy = edition < Edition::Third;
        let (kind, subtype) = match to {
            RawBsonRef::Null | RawBsonRef::Undefined => return Ok(None),
            RawBsonRef::Document(named) => {
                (raw::field(named, "type"), raw::field(named, "subtype"))
            }
            other => (Some(other), None),
        };
        let number = kind.and_then(Numeric::of);
        let kind = match kind {
            None | Some(RawBsonRef::Null | RawBsonRef::Undefined) if is_legacy => return Ok(None),
            Some(RawBsonRef::String("missing")) if !is_legacy => None,
            Some(name @ RawBsonRef::String(_)) => Some(element_type(name)?),
            _ if number.is_some_and(Numeric::is_zero) && !is_legacy => None,
            Some(code) if number.is_some() => Some(
                element_type(code)
                    .map_err(|error| DocumentError::failed_to_parse(error.message))?,
            ),
            other => {
                return Err(DocumentError::failed_to_parse(format!(
                    "$convert's 'to' argument must be a string or number, but is {}",
                    other.map_or("missing", |other| display::type_name(other.element_type()))
                )));
            }
        };
        let subtype = match subtype.filter(|_| reads_subtype) {
            Some(subtype) if kind == Some(ElementType::Binary) && !is_legacy => {
                parse_subtype(subtype)?
            }
            _ => BinarySubtype::Generic,
        };
        Ok(Some(Target {
            kind,
            subtype,
            format: None,
            recent: None,
        }))
    }

    fn format(self) -> Result<Format, DocumentError> {
        self.format.ok_or_else(|| {
            DocumentError::new(
                MISSING_FORMAT,
                "Format must be specified when converting between 'string' and 'binData'",
            )
        })
    }
}

fn parse_subtype(value: RawBsonRef<'_>) -> Result<BinarySubtype, DocumentError> {
    let (code, problem) = match Numeric::of(value).map(Numeric::as_whole) {
        Some(Some(subtype @ (0..=9 | 128..=255))) => return Ok(BinarySubtype::from(subtype as u8)),
        Some(Some(_)) => (4_341_107, "does not correspond to a BinData type"),
        Some(None) => (4_341_106, "is not an integer"),
        None => (4_341_108, "must be a number"),
    };
    fail(
        code,
        format!(
            "In $convert, 'subtype' {problem}: {}",
            display::computed(value)
        ),
    )
}

fn convert<'a>(
    operands: &'a [Expression],
    environment: Environment<'a, '_>,
    edition: Edition,
    catches_missing_format: bool,
) -> Evaluation<'a> {
    let [input, to, on_error, on_null, format, recent @ ..] = operands else {
        unreachable!("the parser gives at least five operands");
    };
    let input = input.evaluate_in(environment)?;
    let to = to.evaluate_in(environment)?;
    // Only the frozen editions, which lack the `recent` parameters, check the subtype for a null input.
    let reads_subtype = recent.is_empty() || !is_nullish(&input);
    let to = to.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
    let target = Target::parse(to, edition, reads_subtype)?;
    if is_nullish(&input) && !on_null.is_absent() {
        return on_null.evaluate_in(environment);
    }
    let (false, Some(input), Some(mut target)) = (is_nullish(&input), &input, target) else {
        return Ok(Some(Value::Owned(RawBson::Null)));
    };
    if edition >= Edition::Third {
        target.format = option(format, environment, Format::parse)?;
    }
    let mut radix = None;
    if let [base, byte_order] = recent {
        radix = option(base, environment, recent_conversions::parse_base)?;
        let order = option(byte_order, environment, ByteOrder::parse)?;
        // Where MongoDB 8.0 answers with `onError`, so does this, unless the request can only be
        // meant for a later version.
        let is_recent = on_error.is_absent() || !base.is_absent() || !byte_order.is_absent();
        target.recent = is_recent.then_some(order.unwrap_or(ByteOrder::Little));
    }
    let result = match radix.zip(target.kind) {
        Some((base, kind)) => {
            recent_conversions::in_base(input.as_ref(), kind, base).and_then(|it| {
                let value = it.as_ref().map_or(input.as_ref(), RawBson::as_raw_bson_ref);
                converted(value, target, edition)
            })
        }
        None => converted(input.as_ref(), target, edition),
    };
    let is_caught = |kind| {
        kind == ErrorKind::ConversionFailure || catches_missing_format && kind == MISSING_FORMAT
    };
    match result {
        Ok(value) => Ok(Some(Value::Owned(value))),
        Err(error) if is_caught(error.kind) && !on_error.is_absent() => {
            on_error.evaluate_in(environment)
        }
        Err(error) => Err(error),
    }
}

/// Evaluates and parses an optional parameter; `None` if it is null.
fn option<T>(
    parameter: &Expression,
    environment: Environment<'_, '_>,
    parse: fn(RawBsonRef<'_>) -> Result<T, DocumentError>,
) -> Result<Option<T>, DocumentError> {
    if parameter.is_absent() {
        return Ok(None);
    }
    let value = parameter.evaluate_in(environment)?;
    let given = value.as_ref().filter(|_| !is_nullish(&value));
    given.map(|it| parse(it.as_ref())).transpose()
}

fn shorthand(operands: &Operands<'_>, kind: ElementType) -> Computation {
    let target = Target {
        format: Some(Format::Auto),
        recent: (operands.edition() > Edition::LAST_FROZEN).then_some(ByteOrder::Little),
        ..Target::of(kind)
    };
    to_target(operands, target)
}

fn to_target(operands: &Operands<'_>, target: Target) -> Computation {
    if operands.nullish(0) {
        return null();
    }
    converted(operands.value(0), target, operands.edition()).map(Some)
}

pub(super) fn to_uuid(operands: &Operands<'_>) -> Computation {
    let target = Target {
        subtype: BinarySubtype::Uuid,
        format: Some(Format::Uuid),
        ..Target::of(ElementType::Binary)
    };
    to_target(operands, target)
}

pub(super) fn to_bool(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::Boolean)
}

pub(super) fn to_date(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::DateTime)
}

pub(super) fn to_decimal(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::Decimal128)
}

pub(super) fn to_double(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::Double)
}

pub(super) fn to_int(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::Int32)
}

pub(super) fn to_long(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::Int64)
}

pub(super) fn to_object_id(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::ObjectId)
}

pub(super) fn to_text(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::String)
}

pub(super) fn to_array(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::Array)
}

pub(super) fn to_object(operands: &Operands<'_>) -> Computation {
    shorthand(operands, ElementType::EmbeddedDocument)
}

/// Converts a non-null value.
fn converted(
    value: RawBsonRef<'_>,
    target: Target,
    edition: Edition,
) -> Result<RawBson, DocumentError> {
    let is_legacy = edition < Edition::Third;
    let is_same = Some(value.element_type()) == target.kind;
    let found = match (value, target.kind) {
        _ if is_same && is_legacy => Some(raw::owned(value)),
        (RawBsonRef::Binary(binary), Some(ElementType::Binary)) => {
            Some(RawBson::Binary(bson::Binary {
                subtype: target.subtype,
                bytes: binary.bytes.to_vec(),
            }))
        }
        (RawBsonRef::Binary(binary), Some(ElementType::String)) if !is_legacy => {
            let text = target.format()?.encode(binary).or_else(|why| {
                failure(format!(
                    "Failed to convert BinData to string in $convert with no onError value: {why}"
                ))
            });
            Some(RawBson::String(text?))
        }
        (RawBsonRef::String(text), Some(ElementType::Binary)) if !is_legacy => {
            let binary = target
                .format()?
                .decode(text, target.subtype)
                .or_else(|why| {
                    failure(format!(
                        "Failed to parse BinData '{text}' in $convert with no onError value: {why}"
                    ))
                });
            Some(RawBson::Binary(binary?))
        }
        (RawBsonRef::String(text), Some(ElementType::ObjectId)) => {
            Some(RawBson::ObjectId(object_id(text)?))
        }
        (RawBsonRef::ObjectId(_) | RawBsonRef::DateTime(_), _) if is_same => {
            Some(raw::owned(value))
        }
        _ if is_same && Numeric::of(value).is_some() => Some(raw::owned(value)),
        (_, Some(ElementType::Boolean)) => Some(RawBson::Boolean(Value::Borrowed(value).is_true())),
        (_, Some(ElementType::String)) => text_of(value, edition)?.map(RawBson::String),
        (_, Some(ElementType::DateTime)) => date(value, edition)?,
        (_, Some(kind @ (ElementType::Int32 | ElementType::Int64))) => integer(value, kind)?,
        (_, Some(ElementType::Double)) => double(value, is_legacy)?,
        (_, Some(ElementType::Decimal128)) => decimal(value, is_legacy)?,
        _ => None,
    };
    let found = match (found, target.kind, target.recent) {
        (None, Some(kind), Some(order)) => {
            recent_conversions::converted(value, kind, target.subtype, order)?
        }
        (found, ..) => found,
    };
    match found {
        Some(found) => Ok(found),
        None => failure(format!(
            "Unsupported conversion from {} to {} in $convert with no onError value",
            display::type_name(value.element_type()),
            target.kind.map_or("missing", display::type_name)
        )),
    }
}

fn object_id(text: &str) -> Result<ObjectId, DocumentError> {
    if text.len() != 24 {
        return failure(format!(
            "Failed to parse objectId '{text}' in $convert with no onError value: Invalid string length for parsing to \
             OID, expected 24 but found {}",
            text.len()
        ));
    }
    match ObjectId::parse_str(text) {
        Ok(id) => Ok(id),
        Err(_) => failure(format!(
            "Failed to parse objectId '{text}' in $convert with no onError value: Invalid character found in hex string"
        )),
    }
}

fn date(value: RawBsonRef<'_>, edition: Edition) -> Result<Option<RawBson>, DocumentError> {
    let millis = match value {
        RawBsonRef::String(text) => parse::parse(text, None, None, edition)?,
        RawBsonRef::Timestamp(_) | RawBsonRef::ObjectId(_) => {
            instant_of(value, edition).expect("these types have an instant")
        }
        RawBsonRef::Int64(_) | RawBsonRef::Double(_) | RawBsonRef::Decimal128(_) => {
            match integer(value, ElementType::Int64)? {
                Some(RawBson::Int64(millis)) => millis,
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    };
    Ok(Some(RawBson::DateTime(bson::DateTime::from_millis(millis))))
}

/// Converts to int or long, truncating fractions.
fn integer(value: RawBsonRef<'_>, target: ElementType) -> Result<Option<RawBson>, DocumentError> {
    let overflow = || {
        failure(format!(
            "Conversion would overflow target type in $convert with no onError value: {}",
            display::computed(value)
        ))
    };
    let whole = match (value, Numeric::of(value)) {
        (RawBsonRef::Boolean(boolean), _) => i64::from(boolean),
        (RawBsonRef::DateTime(date), _) if target == ElementType::Int64 => date.timestamp_millis(),
        (RawBsonRef::String(text), _) => return integer_from_text(text, target).map(Some),
        (_, Some(number)) => match number {
            Numeric::Decimal(Decimal::NaN { .. }) => return not_finite("NaN"),
            Numeric::Double(double) if double.is_nan() => return not_finite("NaN"),
            Numeric::Decimal(Decimal::Infinity { .. }) => return not_finite("infinity"),
            Numeric::Double(double) if double.is_infinite() => return not_finite("infinity"),
            Numeric::Double(double) => match Numeric::Double(double.trunc()).as_whole() {
                Some(whole) => whole,
                None => return overflow(),
            },
            Numeric::Decimal(exact) => match exact.truncate_to_i64() {
                Some(whole) => whole,
                None => return overflow(),
            },
            Numeric::Int32(integer) => i64::from(integer),
            Numeric::Int64(integer) => integer,
        },
        _ => return Ok(None),
    };
    match (target, i32::try_from(whole)) {
        (ElementType::Int32, Ok(narrow)) => Ok(Some(RawBson::Int32(narrow))),
        (ElementType::Int32, Err(_)) => overflow(),
        _ => Ok(Some(RawBson::Int64(whole))),
    }
}

fn not_finite<T>(what: &str) -> Result<T, DocumentError> {
    failure(format!(
        "Attempt to convert {what} value to integer type in $convert with no onError value"
    ))
}

fn unreadable<T>(text: &str, why: &str) -> Result<T, DocumentError> {
    failure(format!(
        "Failed to parse number '{text}' in $convert with no onError value: {why}"
    ))
}

fn integer_from_text(text: &str, target: ElementType) -> Result<RawBson, DocumentError> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() {
        return unreadable(text, "No digits");
    }
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let any = digits.starts_with(|c: char| c.is_ascii_digit());
        let why = if any {
            "Did not consume whole string."
        } else {
            "Did not consume any digits"
        };
        return unreadable(text, why);
    }
    let parsed = match target {
        ElementType::Int32 => text.parse().map(RawBson::Int32),
        _ => text.parse().map(RawBson::Int64),
    };
    parsed.or_else(|_| unreadable(text, "Overflow"))
}

fn double(value: RawBsonRef<'_>, is_legacy: bool) -> Result<Option<RawBson>, DocumentError> {
    Ok(Some(RawBson::Double(match value {
        RawBsonRef::Boolean(boolean) => f64::from(u8::from(boolean)),
        RawBsonRef::DateTime(date) => date.timestamp_millis() as f64,
        RawBsonRef::String(text) if !is_legacy => {
            number_text::parse_double(text).or_else(|why| unreadable(text, why))?
        }
        RawBsonRef::String(text) => match text.parse::<f64>() {
            Ok(double) if is_number_text(text) => double,
            _ => return unreadable(text, "Did not consume whole string."),
        },
        _ => match Numeric::of(value) {
            Some(number) => {
                let double = number.as_double();
                let was_finite = !matches!(number, Numeric::Decimal(Decimal::Infinity { .. }));
                let underflows = double.abs() < f64::MIN_POSITIVE && !number.is_zero();
                if double.is_infinite() && was_finite || underflows && !is_legacy {
                    return failure(format!(
                        "Conversion would overflow target type in $convert with no onError value: {}",
                        display::computed(value)
                    ));
                }
                double
            }
            None => return Ok(None),
        },
    })))
}

/// Whether `text` is non-empty and has no leading or trailing whitespace.
fn is_number_text(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with(char::is_whitespace)
        && !text.ends_with(char::is_whitespace)
}

fn decimal(value: RawBsonRef<'_>, is_legacy: bool) -> Result<Option<RawBson>, DocumentError> {
    let exact = match value {
        RawBsonRef::Boolean(boolean) => Decimal::from_integer(i64::from(boolean)),
        RawBsonRef::DateTime(date) => Decimal::from_integer(date.timestamp_millis()),
        RawBsonRef::String(text) if !is_legacy => {
            let parsed = number_text::parse_decimal(text).or_else(|why| unreadable(text, why))?;
            return Ok(Some(RawBson::Decimal128(parsed)));
        }
        RawBsonRef::String(text) => match text.parse::<bson::Decimal128>() {
            Ok(parsed) if is_number_text(text) => return Ok(Some(RawBson::Decimal128(parsed))),
            _ => return unreadable(text, "Failed to parse string to decimal"),
        },
        _ => match Numeric::of(value) {
            Some(number) => number.as_decimal(),
            None => return Ok(None),
        },
    };
    Ok(Some(RawBson::Decimal128(decimal::to_bits(exact))))
}

/// Parses `$toHashedIndexKey`. An array argument is itself the operand; before `Edition::Third` it
/// was a list of one operand.
pub(super) fn parse_hashed_index_key(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let edition = scope.context().edition();
    let operands = if edition < Edition::Third {
        list(argument, scope)?
    } else {
        vec![Expression::parse_in(argument, scope)?]
    };
    if operands.len() != 1 {
        return fail(16020, format!("Expression {name} takes exactly 1 argument"));
    }
    let evaluate = Evaluate::Values(to_hashed_index_key);
    Ok(Node::operator("$toHashedIndexKey", operands, evaluate, edition).into())
}

/// `$toHashedIndexKey`: the operand's key in a MongoDB hashed index. A missing operand is hashed as
/// null.
fn to_hashed_index_key(operands: &Operands<'_>) -> Computation {
    let operand = operands[0].as_ref().map_or(RawBsonRef::Null, Value::as_ref);
    let hash = if operands.edition() >= Edition::Fourth {
        document::hashing::hash_rounding_decimals(operand)
    } else {
        document::hashing::hash(operand)
    };
    Ok(Some(RawBson::Int64(hash)))
}
