//! The syntactic context of an operator in a query.

use bson::raw::{RawBsonRef, RawDocument};
use document::path::Path;
use document::{Collation, Edition};

use crate::context::Context;

/// An operator occurrence: `{path: {name: value, …siblings}}`.
pub(super) struct Operand<'a> {
    pub path: &'a Path,
    pub name: &'a str,
    pub value: RawBsonRef<'a>,
    /// The enclosing document of operators.
    pub siblings: &'a RawDocument,
    /// The collation of string comparisons.
    pub collation: Option<&'a Collation>,
    pub edition: Edition,
}

/// The nesting level of a document of conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    /// The conditions apply to the top-level document.
    Document,
    /// The conditions apply to documents inside an array.
    Member,
}

/// The level of a document of conditions, and the context of its expressions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place<'c> {
    pub level: Level,
    pub context: &'c Context,
}

impl<'c> Place<'c> {
    /// The place of a top-level query.
    pub fn document(context: &'c Context) -> Place<'c> {
        Place {
            level: Level::Document,
            context,
        }
    }
}

/// Whether the first field is an operator and the document is not a DBRef. A DBRef needs both
/// `$ref` and `$id`, or, with `partial_references`, any one of `$ref`, `$id` and `$db`.
pub(super) fn is_operator_document(document: &RawDocument, partial_references: bool) -> bool {
    if !first_name(document).is_some_and(|name| name.starts_with('$')) {
        return false;
    }
    let names = || {
        document
            .iter_elements()
            .map_while(Result::ok)
            .map(|element| element.key().as_str())
    };
    let is_reference = if partial_references {
        names().any(is_reference_part)
    } else {
        names().any(|name| name == "$ref") && names().any(|name| name == "$id")
    };
    !is_reference
}

pub(super) fn first_name(document: &RawDocument) -> Option<&str> {
    Some(document.iter_elements().next()?.ok()?.key().as_str())
}

pub(super) fn is_reference_part(name: &str) -> bool {
    matches!(name, "$ref" | "$id" | "$db")
}
