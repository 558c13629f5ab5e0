//! `$and $or $nor $not`, and the constants `$alwaysTrue $alwaysFalse`.

use bson::raw::RawBsonRef;
use document::error::DocumentError;
use document::{Edition, number};

use super::regular_expression;
use crate::filter::node::Node;
use crate::filter::parse;
use crate::filter::place::{Operand, Place};

pub(super) fn parse_and(value: RawBsonRef<'_>, place: Place<'_>) -> Result<Node, DocumentError> {
    clauses("$and", value, place).map(Node::all)
}

pub(super) fn parse_or(value: RawBsonRef<'_>, place: Place<'_>) -> Result<Node, DocumentError> {
    clauses("$or", value, place).map(|clauses| Node::Or(clauses.into()))
}

pub(super) fn parse_nor(value: RawBsonRef<'_>, place: Place<'_>) -> Result<Node, DocumentError> {
    clauses("$nor", value, place).map(|clauses| Node::not(Node::Or(clauses.into())))
}

fn clauses(
    name: &str,
    value: RawBsonRef<'_>,
    place: Place<'_>,
) -> Result<Vec<Node>, DocumentError> {
    let edition = place.context.edition();
    let RawBsonRef::Array(array) = value else {
        let frozen = format!("{name} must be an array");
        let current = format!("{name} argument must be an array");
        return Err(malformed(edition, &frozen, &current));
    };
    let mut clauses = Vec::new();
    for clause in array {
        let RawBsonRef::Document(clause) = clause? else {
            let frozen = "$or/$and/$nor entries need to be full objects";
            let current = format!("{name} argument's entries must be objects");
            return Err(malformed(edition, frozen, &current));
        };
        clauses.push(parse::document(clause, place)?);
    }
    if clauses.is_empty() {
        let frozen = "$and/$or/$nor must be a nonempty array";
        let current = format!("{name} argument must be a non-empty array");
        return Err(malformed(edition, frozen, &current));
    }
    Ok(clauses)
}

pub(super) fn parse_not(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    match operand.value {
        RawBsonRef::RegularExpression(_) => {
            regular_expression(operand.path, operand.value, operand.edition).map(Node::not)
        }
        RawBsonRef::Document(conditions) if conditions.is_empty() => Err(malformed(
            operand.edition,
            "$not cannot be empty",
            "$not argument must be a non-empty object",
        )),
        RawBsonRef::Document(conditions) => {
            parse::field_operators(operand.path, conditions, operand.collation, operand.edition)
                .map(Node::not)
        }
        _ => Err(malformed(
            operand.edition,
            "$not needs a regex or a document",
            "$not argument must be a regex or an object",
        )),
    }
}

pub(super) fn parse_always(
    value: RawBsonRef<'_>,
    name: &str,
    answer: bool,
) -> Result<Node, DocumentError> {
    if number::integer(value) == Ok(1) {
        Ok(Node::Always(answer))
    } else {
        Err(DocumentError::failed_to_parse(format!(
            "{name} must be an integer value of 1"
        )))
    }
}

/// A syntax error. The frozen editions (see `document::Edition`) keep their original message; the
/// current edition uses that of MongoDB 8.0.
fn malformed(edition: Edition, frozen: &str, current: &str) -> DocumentError {
    let is_frozen = edition <= Edition::LAST_FROZEN;
    DocumentError::bad_value(if is_frozen { frozen } else { current })
}
