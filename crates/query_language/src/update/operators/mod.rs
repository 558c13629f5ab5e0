//! The registry of update modifiers. Each entry parses `{$modifier: {path: argument}}` for one path
//! into operators, each of which computes the change to one field.

mod add_to_set;
mod arithmetic;
mod bit;
mod current_date;
mod min_max;
mod pop;
mod pull;
mod push;
mod rename;
mod set;
mod unset;

use bson::raw::RawBsonRef;
use document::DocumentError;

use super::operator::{ParseResult, PathChange};
use crate::context::Comparison;

/// Parses the argument of a modifier for one path into changes (two for `$rename`). `comparison`
/// defines the order of values.
pub(super) type ParseModifier = fn(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult;

/// All update modifiers.
const REGISTRY: &[(&str, ParseModifier)] = &[
    ("$addToSet", add_to_set::parse),
    ("$bit", bit::parse),
    ("$currentDate", current_date::parse),
    ("$inc", arithmetic::parse_increment),
    ("$max", min_max::parse_max),
    ("$min", min_max::parse_min),
    ("$mul", arithmetic::parse_multiply),
    ("$pop", pop::parse),
    ("$pull", pull::parse),
    ("$pullAll", pull::parse_all),
    ("$push", push::parse),
    ("$rename", rename::parse),
    ("$set", set::parse),
    ("$setOnInsert", set::parse_on_insert),
    ("$unset", unset::parse),
];

/// The names of all modifiers.
pub(crate) fn modifier_names() -> Vec<&'static str> {
    REGISTRY.iter().map(|(name, _)| *name).collect()
}

/// The parser of the modifier called `name`.
pub(super) fn find(name: &str) -> Result<ParseModifier, DocumentError> {
    REGISTRY
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, parse)| *parse)
        .ok_or_else(|| {
            DocumentError::failed_to_parse(format!(
                "Unknown modifier: {name}. Expected a valid update modifier or pipeline-style update specified as \
                 an array"
            ))
        })
}
