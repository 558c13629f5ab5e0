//! The tables of filter operators. To add an operator, write its parse function in a submodule and
//! add a row below.

mod array;
mod bits;
mod comparison;
mod existence;
mod expression;
mod geo;
mod json_schema;
mod logical;
mod membership;
mod modulo;
mod regular_expression;
mod text;
mod type_of;

use bson::raw::RawBsonRef;
use document::error::DocumentError;

use super::node::Node;
use super::place::{Level, Operand, Place};
pub(super) use comparison::equality;
pub(super) use regular_expression::regular_expression;

type ParseOperator = fn(&Operand<'_>) -> Result<Node, DocumentError>;
type ParseTopLevel = fn(RawBsonRef<'_>, Place<'_>) -> Result<Node, DocumentError>;

/// Operators on a path.
const OPERATORS: &[(&str, ParseOperator)] = &[
    ("$all", array::parse_all),
    ("$bitsAllClear", bits::parse_all_clear),
    ("$bitsAllSet", bits::parse_all_set),
    ("$bitsAnyClear", bits::parse_any_clear),
    ("$bitsAnySet", bits::parse_any_set),
    ("$elemMatch", array::parse_elem_match),
    ("$eq", comparison::parse_eq),
    ("$exists", existence::parse),
    ("$geoIntersects", geo::parse_intersects),
    ("$geoWithin", geo::parse_within),
    ("$gt", comparison::parse_gt),
    ("$gte", comparison::parse_gte),
    ("$in", membership::parse_in),
    ("$lt", comparison::parse_lt),
    ("$lte", comparison::parse_lte),
    ("$mod", modulo::parse),
    ("$ne", comparison::parse_ne),
    ("$nin", membership::parse_nin),
    ("$not", logical::parse_not),
    ("$options", regular_expression::parse_options),
    ("$regex", regular_expression::parse),
    ("$size", array::parse_size),
    ("$type", type_of::parse),
    ("$within", geo::parse_within),
];

/// Top-level operators, which take the place of a field name.
const TOP_LEVEL: &[(&str, ParseTopLevel)] = &[
    ("$alwaysFalse", |value, _| {
        logical::parse_always(value, "$alwaysFalse", false)
    }),
    ("$alwaysTrue", |value, _| {
        logical::parse_always(value, "$alwaysTrue", true)
    }),
    ("$and", logical::parse_and),
    ("$comment", |_, _| Ok(Node::Always(true))),
    ("$expr", expression::parse),
    ("$jsonSchema", json_schema::parse),
    ("$nor", logical::parse_nor),
    ("$or", logical::parse_or),
    ("$sampleRate", expression::parse_sample_rate),
    ("$text", text::parse),
    ("$where", |_, place| match place.level {
        Level::Document => refused(
            "$where",
            "server-side JavaScript is not available; use $expr",
        ),
        Level::Member => Err(DocumentError::bad_value(
            "$where can only be applied to the top-level document",
        )),
    }),
];

/// The names of all path operators.
pub(crate) fn operator_names() -> Vec<&'static str> {
    OPERATORS.iter().map(|(name, _)| *name).collect()
}

/// The names of all top-level operators.
pub(crate) fn clause_names() -> Vec<&'static str> {
    TOP_LEVEL.iter().map(|(name, _)| *name).collect()
}

pub(super) fn find(name: &str) -> Option<ParseOperator> {
    OPERATORS
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, parse)| *parse)
}

pub(super) fn find_top_level(name: &str) -> Option<ParseTopLevel> {
    TOP_LEVEL
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, parse)| *parse)
}

fn refused(name: &str, reason: &str) -> Result<Node, DocumentError> {
    Err(DocumentError::new(
        document::ErrorKind::CommandNotSupported,
        format!("{name} is not supported: {reason}"),
    ))
}
