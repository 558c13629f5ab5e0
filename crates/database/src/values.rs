//! Parses option values as leniently as MongoDB does, and with its error messages.

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::number::Numeric;
use document::raw::DocumentWriter;
use document::{DocumentError, ErrorKind};
use query_language::coercion;

/// MongoDB's name of a value's type.
pub fn type_name(value: RawBsonRef<'_>) -> &'static str {
    match value {
        RawBsonRef::Double(_) => "double",
        RawBsonRef::String(_) => "string",
        RawBsonRef::Document(_) => "object",
        RawBsonRef::Array(_) => "array",
        RawBsonRef::Binary(_) => "binData",
        RawBsonRef::Undefined => "undefined",
        RawBsonRef::ObjectId(_) => "objectId",
        RawBsonRef::Boolean(_) => "bool",
        RawBsonRef::DateTime(_) => "date",
        RawBsonRef::Null => "null",
        RawBsonRef::RegularExpression(_) => "regex",
        RawBsonRef::DbPointer(_) => "dbPointer",
        RawBsonRef::JavaScriptCode(_) => "javascript",
        RawBsonRef::Symbol(_) => "symbol",
        RawBsonRef::JavaScriptCodeWithScope(_) => "javascriptWithScope",
        RawBsonRef::Int32(_) => "int",
        RawBsonRef::Timestamp(_) => "timestamp",
        RawBsonRef::Int64(_) => "long",
        RawBsonRef::Decimal128(_) => "decimal",
        RawBsonRef::MinKey => "minKey",
        RawBsonRef::MaxKey => "maxKey",
    }
}

/// The error for a value that is not of the `expected` type.
pub fn wrong_type(field: &str, value: RawBsonRef<'_>, expected: &str) -> DocumentError {
    DocumentError::type_mismatch(format!(
        "BSON field '{field}' is the wrong type '{}', expected type '{expected}'",
        type_name(value)
    ))
}

/// Whether this value counts as an omitted argument. This applies to every command and to the
/// options of its statements; a required argument is then reported as missing.
pub fn is_absent(value: RawBsonRef<'_>) -> bool {
    matches!(value, RawBsonRef::Null | RawBsonRef::Undefined)
}

/// Iterates over the fields of an options document, skipping the fields named in `optional` whose
/// value is null or undefined.
pub fn given<'a>(
    document: &'a RawDocument,
    optional: &'static [&'static str],
) -> impl Iterator<Item = Result<(&'a str, RawBsonRef<'a>), DocumentError>> {
    document.iter().filter_map(|element| match element {
        Ok((name, value)) if is_absent(value) && optional.contains(&name.as_str()) => None,
        Ok((name, value)) => Some(Ok((name.as_str(), value))),
        Err(error) => Some(Err(error.into())),
    })
}

/// A number of any type.
pub fn number(field: &str, value: RawBsonRef<'_>) -> Result<Numeric, DocumentError> {
    Numeric::of(value).ok_or_else(|| {
        DocumentError::type_mismatch(format!(
            "BSON field '{field}' is the wrong type '{}', expected types '[long, int, decimal, double]'",
            type_name(value)
        ))
    })
}

/// A whole number of any numeric type.
pub fn integer(field: &str, value: RawBsonRef<'_>) -> Result<i64, DocumentError> {
    number(field, value)?.as_whole().ok_or_else(|| {
        DocumentError::bad_value(format!("BSON field '{field}' must be a whole number"))
    })
}

/// Any number, converted as MongoDB converts most options: a double is truncated, a decimal is
/// rounded half to even, NaN is 0, and the result saturates.
pub fn coerced(field: &str, value: RawBsonRef<'_>) -> Result<i64, DocumentError> {
    Ok(coercion::to_integer(number(field, value)?))
}

/// A [`coerced`] number that is not negative.
pub fn count(field: &str, value: RawBsonRef<'_>) -> Result<u64, DocumentError> {
    at_least(0, field, value)
}

/// A [`coerced`] number that is greater than 0.
pub fn positive(field: &str, value: RawBsonRef<'_>) -> Result<u64, DocumentError> {
    at_least(1, field, value)
}

fn at_least(min: i64, field: &str, value: RawBsonRef<'_>) -> Result<u64, DocumentError> {
    let number = coerced(field, value)?;
    if number < min {
        return Err(DocumentError::bad_value(format!(
            "BSON field '{field}' value must be >= {min}, actual value '{number}'"
        )));
    }
    Ok(number.unsigned_abs())
}

/// A boolean, or a number standing for one.
pub fn boolean(field: &str, value: RawBsonRef<'_>) -> Result<bool, DocumentError> {
    match (value, Numeric::of(value)) {
        (RawBsonRef::Boolean(value), _) => Ok(value),
        (RawBsonRef::Null | RawBsonRef::Undefined, _) => Ok(false),
        (_, Some(number)) => Ok(!number.is_zero()),
        (other, None) => Err(DocumentError::type_mismatch(format!(
            "BSON field '{field}' is the wrong type '{}', expected types '[bool, long, int, decimal, double]'",
            type_name(other)
        ))),
    }
}

/// A boolean, for the options for which MongoDB does not accept a number.
pub fn strict_boolean(field: &str, value: RawBsonRef<'_>) -> Result<bool, DocumentError> {
    value
        .as_bool()
        .ok_or_else(|| wrong_type(field, value, "bool"))
}

/// A string or symbol.
pub fn string<'a>(field: &str, value: RawBsonRef<'a>) -> Result<&'a str, DocumentError> {
    match value {
        RawBsonRef::String(value) | RawBsonRef::Symbol(value) => Ok(value),
        other => Err(wrong_type(field, other, "string")),
    }
}

/// An embedded document.
pub fn document<'a>(field: &str, value: RawBsonRef<'a>) -> Result<&'a RawDocument, DocumentError> {
    value
        .as_document()
        .ok_or_else(|| wrong_type(field, value, "object"))
}

/// An array.
pub fn array<'a>(field: &str, value: RawBsonRef<'a>) -> Result<&'a RawArray, DocumentError> {
    value
        .as_array()
        .ok_or_else(|| wrong_type(field, value, "array"))
}

/// An array of documents.
pub fn documents<'a>(
    field: &str,
    value: RawBsonRef<'a>,
) -> Result<Vec<&'a RawDocument>, DocumentError> {
    let mut found = Vec::new();
    for (position, element) in array(field, value)?.into_iter().enumerate() {
        found.push(document(&format!("{field}.{position}"), element?)?);
    }
    Ok(found)
}

/// Writes an owned value.
pub fn write_bson(
    fields: &mut DocumentWriter,
    key: &str,
    value: &bson::Bson,
) -> Result<(), DocumentError> {
    let raw: bson::RawBson = value.clone().try_into()?;
    fields.value(key, raw.as_raw_bson_ref());
    Ok(())
}

/// The error for a field that `parent` does not have.
pub fn unknown_field(parent: &str, field: &str) -> DocumentError {
    DocumentError::location(
        40415,
        format!("BSON field '{parent}.{field}' is an unknown field."),
    )
}

/// The error for a required field that is absent.
pub fn missing_field(parent: &str, field: &str) -> DocumentError {
    let message = format!("BSON field '{parent}.{field}' is missing but a required field");
    DocumentError::location(40414, message)
}

/// The error for an option or feature that only MongoDB has.
pub fn not_supported(what: impl std::fmt::Display) -> DocumentError {
    DocumentError::new(
        ErrorKind::CommandNotSupported,
        format!("{what} is not supported"),
    )
}
