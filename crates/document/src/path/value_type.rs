//! The type that an index entry stores for a path. The rules must never change.

use bson::raw::{RawBsonRef, RawDocument};

use super::{Path, field, split_first};
use crate::key_encoding::ValueType;
use crate::raw;

impl ValueType {
    /// The type of the value at `path`. With an array along the path the document has several
    /// values there; the result is then `Usual`, and says nothing about them.
    pub fn at(document: &RawDocument, path: &Path) -> ValueType {
        ValueType::of_only_value(document, path).unwrap_or(ValueType::Usual)
    }

    /// Like [`ValueType::at`], but `Opaque` if one of several values is a symbol.
    pub fn at_any_depth(document: &RawDocument, path: &Path) -> ValueType {
        match ValueType::of_only_value(document, path) {
            Some(value_type) => value_type,
            None if leads_to_symbol(document.into(), Some(path.as_str())) => ValueType::Opaque,
            None => ValueType::Usual,
        }
    }

    /// `None` if the path leads through or to an array.
    fn of_only_value(mut document: &RawDocument, path: &Path) -> Option<ValueType> {
        let mut names = path.components().enumerate().peekable();
        while let Some((parents, name)) = names.next() {
            match (field(document, name), names.peek()) {
                (Some(RawBsonRef::Array(_)), _) => return None,
                (Some(value), None) => return Some(ValueType::of(value)),
                (Some(RawBsonRef::Document(inner)), Some(_)) => document = inner,
                _ => return Some(ValueType::missing_below(parents)),
            }
        }
        None
    }
}

/// Does not follow array positions in `path`. The nesting of the document bounds the recursion.
fn leads_to_symbol(value: RawBsonRef<'_>, path: Option<&str>) -> bool {
    match (value, path) {
        (RawBsonRef::Symbol(_), None) => true,
        (RawBsonRef::Array(array), _) => {
            raw::sound_members(array).any(|member| leads_to_symbol(member, path))
        }
        (RawBsonRef::Document(document), Some(path)) => {
            let (name, rest) = split_first(path);
            field(document, name).is_some_and(|value| leads_to_symbol(value, rest))
        }
        _ => false,
    }
}
