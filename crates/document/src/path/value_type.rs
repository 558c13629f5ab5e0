//! The type that an index entry stores for a path. The rules must never change.

use bson::raw::{RawBsonRef, RawDocument};

use super::{Path, field};
use crate::key_encoding::ValueType;

impl ValueType {
    /// The type of the value at `path`. With an array along the path the document has several
    /// values there; the result is then `Usual`, and says nothing about them.
    pub fn at(mut document: &RawDocument, path: &Path) -> ValueType {
        let mut names = path.components().enumerate().peekable();
        while let Some((parents, name)) = names.next() {
            match (field(document, name), names.peek()) {
                (Some(value), None) => return ValueType::of(value),
                (Some(RawBsonRef::Document(inner)), Some(_)) => document = inner,
                (Some(RawBsonRef::Array(_)), Some(_)) => break,
                _ => return ValueType::missing_below(parents),
            }
        }
        ValueType::Usual
    }
}
