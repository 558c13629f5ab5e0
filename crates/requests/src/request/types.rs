//! The BSON types that a command declares for its fields.
//!
//! A handler checks the type of a field when it reads the field. A declared type covers the
//! remaining cases: fields that accept fewer types than the handler's accessor does, and fields
//! that the handler never reads because they have no effect or are unsupported.

use bson::raw::RawBsonRef;
use bson::spec::BinarySubtype;
use database::values;

use super::Request;
use crate::failure::Failure;

/// The values that a field accepts.
#[derive(Debug, Clone, Copy)]
pub enum Type {
    /// A boolean.
    Bool,
    /// A boolean or a number.
    Flag,
    /// An int32.
    Int,
    /// An int64.
    Long,
    /// Any of the four numeric types.
    Number,
    /// A string.
    String,
    /// A document.
    Object,
    /// An array.
    Array,
    /// Binary data that holds a UUID.
    Uuid,
}

impl Type {
    /// Returns `TypeMismatch` for a value of another type.
    pub fn check(self, field: &str, value: RawBsonRef<'_>) -> Result<(), Failure> {
        let wrong = |expected| Err(values::wrong_type(field, value, expected));
        Ok(match (self, value) {
            (Type::Bool, _) => values::strict_boolean(field, value).map(drop),
            (Type::Flag, _) => values::boolean(field, value).map(drop),
            (Type::Number, _) => values::number(field, value).map(drop),
            (Type::String, _) => values::string(field, value).map(drop),
            (Type::Object, _) => values::document(field, value).map(drop),
            (Type::Array, _) => values::array(field, value).map(drop),
            (Type::Int, RawBsonRef::Int32(_)) | (Type::Long, RawBsonRef::Int64(_)) => Ok(()),
            (Type::Int, _) => wrong("int"),
            (Type::Long, _) => wrong("long"),
            (Type::Uuid, RawBsonRef::Binary(id)) if id.subtype == BinarySubtype::Uuid => Ok(()),
            (Type::Uuid, _) => wrong("uuid"),
        }?)
    }
}

impl Request<'_> {
    /// Checks the type of each declared field that is present. If the command's first field is
    /// declared, its value must not be null or undefined.
    pub(super) fn check_types(&self, command: &str, types: &[(&str, Type)]) -> Result<(), Failure> {
        for (name, expected) in types {
            let value = if *name != command {
                self.field(name)?
            } else if values::is_absent(self.target) {
                return Err(self.missing(name));
            } else {
                Some(self.target)
            };
            if let Some(value) = value {
                expected.check(name, value)?;
            }
        }
        Ok(())
    }
}
