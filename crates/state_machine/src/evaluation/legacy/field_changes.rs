//! Static analysis of an update: the fields that it writes, and their values where these do not
//! depend on the document.

use bson::raw::RawArray;
use bson::{RawBson, RawBsonRef, RawDocument};
use document::raw::elements;

/// The effect of an update on a document.
#[derive(Debug)]
pub enum FieldChanges<'u> {
    /// A replacement, which keeps the old `_id`.
    Document(&'u RawDocument),
    /// The paths that are written, each with its new value if that does not depend on the document.
    Fields(Vec<(&'u str, Option<RawBsonRef<'u>>)>),
    /// Any field may change.
    Anything,
}

/// The value at a path after an update.
pub enum Value<'u> {
    /// The previous value.
    Unchanged,
    /// The value at that path in this replacement.
    In(&'u RawDocument),
    /// A constant.
    Is(RawBsonRef<'u>),
    /// Unknown, because it depends on the document.
    Any,
}

impl<'u> FieldChanges<'u> {
    /// Analyzes an update that has been validated.
    pub fn by(update: &'u RawBson) -> Self {
        let fields = match update {
            RawBson::Document(update) => match first_name(update) {
                Some(name) if name.starts_with('$') => by_modifiers(update),
                _ => return FieldChanges::Document(update),
            },
            RawBson::Array(stages) => by_stages(stages),
            _ => None,
        };
        fields.map_or(FieldChanges::Anything, FieldChanges::Fields)
    }

    /// The value at `path` after the update.
    pub fn value_at(&self, path: &str) -> Value<'u> {
        let fields = match self {
            _ if top_level(path) == "_id" => return Value::Unchanged,
            FieldChanges::Document(document) => return Value::In(document),
            FieldChanges::Anything => return Value::Any,
            FieldChanges::Fields(fields) => fields,
        };
        let mut touching = fields
            .iter()
            .filter(|(written, _)| top_level(written) == top_level(path));
        match (touching.next(), touching.next()) {
            (None, _) => Value::Unchanged,
            (Some((written, Some(value))), None) if *written == path && !has_position(path) => {
                Value::Is(*value)
            }
            _ => Value::Any,
        }
    }

    /// The top-level fields that may change; `None` for all.
    pub fn top_level_fields(&self) -> Option<impl Iterator<Item = &'u str>> {
        match self {
            FieldChanges::Fields(fields) => Some(fields.iter().map(|(path, _)| top_level(path))),
            FieldChanges::Document(_) | FieldChanges::Anything => None,
        }
    }
}

/// Whether the top-level field `name` may differ each time that a validated update is applied.
pub fn may_vary(update: &RawBson, name: &str) -> bool {
    match update {
        RawBson::Document(update) => (update.get_document("$currentDate"))
            .is_ok_and(|paths| elements(paths).any(|it| top_level(it.name) == name)),
        RawBson::Array(stages) if stages.as_bytes().windows(6).any(|it| it == b"$rand\0") => {
            by_stages(stages).is_none_or(|it| it.iter().any(|(path, _)| top_level(path) == name))
        }
        _ => false,
    }
}

fn first_name(document: &RawDocument) -> Option<&str> {
    let (name, _) = document.iter().next()?.ok()?;
    Some(name.as_str())
}

/// The first component of a dotted path.
pub fn top_level(path: &str) -> &str {
    path.split('.').next().unwrap_or(path)
}

/// Whether the path may contain an array index.
fn has_position(path: &str) -> bool {
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    path.split('.').any(is_number)
}

type Fields<'u> = Vec<(&'u str, Option<RawBsonRef<'u>>)>;

fn by_modifiers(update: &RawDocument) -> Option<Fields<'_>> {
    let mut fields = Vec::new();
    for modifier in update {
        let (modifier, operands) = modifier.ok()?;
        for field in operands.as_document()? {
            let (path, operand) = field.ok()?;
            match (modifier.as_str(), operand) {
                ("$setOnInsert", _) => {}
                ("$set", value) => fields.push((path.as_str(), Some(value))),
                ("$rename", RawBsonRef::String(to)) => {
                    fields.push((path.as_str(), None));
                    fields.push((to, None));
                }
                _ => fields.push((path.as_str(), None)),
            }
        }
    }
    Some(fields)
}

/// The fields that an update pipeline writes; `None` unless every stage names them.
fn by_stages(stages: &RawArray) -> Option<Fields<'_>> {
    let mut fields = Vec::new();
    for stage in stages {
        let stage = stage.ok()?.as_document()?;
        let (name, operand) = stage.iter().next()?.ok()?;
        match (name.as_str(), operand) {
            ("$set" | "$addFields", RawBsonRef::Document(added)) => {
                for field in added {
                    fields.push((field.ok()?.0.as_str(), None));
                }
            }
            ("$unset", RawBsonRef::String(path)) => fields.push((path, None)),
            ("$unset", RawBsonRef::Array(paths)) => {
                for path in paths {
                    fields.push((path.ok()?.as_str()?, None));
                }
            }
            _ => return None,
        }
    }
    Some(fields)
}
