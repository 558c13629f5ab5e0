//! The names and numbers of BSON types, as used by `$type`, `$convert` and schemas.

use bson::raw::RawBsonRef;
use bson::spec::ElementType;

use crate::order::Number;
use crate::{DocumentError, number};

/// The name and number of each type. The number is the BSON type byte, except for MinKey.
const TYPES: &[(&str, i64, ElementType)] = &[
    ("double", 1, ElementType::Double),
    ("string", 2, ElementType::String),
    ("object", 3, ElementType::EmbeddedDocument),
    ("array", 4, ElementType::Array),
    ("binData", 5, ElementType::Binary),
    ("undefined", 6, ElementType::Undefined),
    ("objectId", 7, ElementType::ObjectId),
    ("bool", 8, ElementType::Boolean),
    ("date", 9, ElementType::DateTime),
    ("null", 10, ElementType::Null),
    ("regex", 11, ElementType::RegularExpression),
    ("dbPointer", 12, ElementType::DbPointer),
    ("javascript", 13, ElementType::JavaScriptCode),
    ("symbol", 14, ElementType::Symbol),
    (
        "javascriptWithScope",
        15,
        ElementType::JavaScriptCodeWithScope,
    ),
    ("int", 16, ElementType::Int32),
    ("timestamp", 17, ElementType::Timestamp),
    ("long", 18, ElementType::Int64),
    ("decimal", 19, ElementType::Decimal128),
    ("minKey", -1, ElementType::MinKey),
    ("maxKey", 127, ElementType::MaxKey),
];

const NUMBERS: [ElementType; 4] = [
    ElementType::Double,
    ElementType::Int32,
    ElementType::Int64,
    ElementType::Decimal128,
];

/// The types that a name or number denotes.
pub fn element_types(value: RawBsonRef<'_>) -> Result<Vec<ElementType>, DocumentError> {
    let mut types = Vec::new();
    add_element_types(value, &mut types)?;
    Ok(types)
}

/// The single type that a name or number denotes.
pub fn element_type(value: RawBsonRef<'_>) -> Result<ElementType, DocumentError> {
    let mut types = Vec::new();
    add_element_types(value, &mut types)?;
    match types[..] {
        [single] => Ok(single),
        _ => Err(DocumentError::bad_value("Unknown type name: number")),
    }
}

/// Adds the types that a name or number denotes.
pub fn add_element_types(
    value: RawBsonRef<'_>,
    types: &mut Vec<ElementType>,
) -> Result<(), DocumentError> {
    match value {
        RawBsonRef::String("number") => types.extend(NUMBERS),
        RawBsonRef::String(name) => {
            let known = TYPES.iter().find(|(known, _, _)| *known == name);
            let (_, _, element_type) = known.ok_or_else(|| {
                DocumentError::bad_value(format!("Unknown type name alias: {name}"))
            })?;
            types.push(*element_type);
        }
        _ if Number::of(value).is_some() => {
            let number = number::integer(value).ok();
            let known = TYPES.iter().find(|(_, code, _)| Some(*code) == number);
            let (_, _, element_type) = known.ok_or_else(|| {
                let given =
                    number.map_or_else(|| crate::display::computed(value), |it| it.to_string());
                DocumentError::bad_value(format!("Invalid numerical type code: {given}"))
            })?;
            types.push(*element_type);
        }
        _ => {
            return Err(DocumentError::type_mismatch(
                "type must be represented as a number or a string",
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bson::raw::RawBson;

    use super::*;
    use crate::display;

    #[test]
    fn every_type_parses_from_its_display_name_and_its_number() {
        for (name, number, kind) in TYPES {
            assert_eq!(display::type_name(*kind), *name);
            let by_name = element_type(RawBsonRef::String(name));
            assert_eq!(by_name.as_ref(), Ok(kind));
            assert_eq!(element_type(RawBsonRef::Int64(*number)), by_name);
            assert_eq!(element_type(RawBsonRef::Double(*number as f64)), by_name);
        }
        let numbers = element_types(RawBsonRef::String("number"));
        assert_eq!(numbers, Ok(NUMBERS.to_vec()));
    }

    #[test]
    fn invalid_type_names_and_numbers_are_rejected() {
        for (value, code) in [
            // "number" stands for several types, but a single type is required.
            (RawBson::from("number"), 2),
            (RawBson::from("Int"), 2),
            (RawBson::from(""), 2),
            (RawBson::from(20), 2),
            (RawBson::from(1.5), 2),
            (RawBson::from(f64::NAN), 2),
            (RawBson::Null, 14),
            (RawBson::from(true), 14),
        ] {
            let error = element_type(value.as_raw_bson_ref()).expect_err("names no type");
            assert_eq!(error.kind.code(), code, "{value:?}: {error}");
        }
    }
}
