//! Parses a query document into nodes.

use bson::raw::{RawBsonRef, RawDocument};
use document::Edition;
use document::collation::Collation;
use document::error::DocumentError;
use document::path::Path;

use super::node::{Node, ValueForm};
use super::operators;
use super::place::{Level, Operand, Place, first_name, is_operator_document, is_reference_part};
use super::proximity;
use crate::context::Context;
use crate::interruption;
use crate::near;

/// Parses a document of field conditions and top-level operators, into one node for each element.
/// `written` relies on that.
pub(super) fn document(query: &RawDocument, place: Place<'_>) -> Result<Node, DocumentError> {
    let mut conjuncts = Vec::new();
    for element in query.iter() {
        let (name, value) = element?;
        let name = name.as_str();
        interruption::count(1)?;
        if name.starts_with('$') && !is_reference_part(name) {
            let Some(parse) = operators::find_top_level(name) else {
                return Err(unknown_top_level(name));
            };
            conjuncts.push(parse(value, place)?);
        } else if let Some(near) = proximity::parse(name, value, place)? {
            conjuncts.push(near);
        } else {
            conjuncts.push(field(
                name,
                value,
                place.context.collation(),
                place.context.edition(),
            )?);
        }
    }
    Ok(Node::all(conjuncts))
}

fn unknown_top_level(name: &str) -> DocumentError {
    DocumentError::bad_value(format!(
        "unknown top level operator: {name}. If you have a field name that starts with a '$' symbol, consider using \
         $getField or $setField."
    ))
}

/// Parses one `name: value` entry of a document of conditions.
fn field(
    name: &str,
    value: RawBsonRef<'_>,
    collation: Option<&Collation>,
    edition: Edition,
) -> Result<Node, DocumentError> {
    let path = Path::parse(name);
    match value {
        RawBsonRef::Document(conditions) if is_operator_document(conditions, false) => {
            field_operators(&path, conditions, collation, edition)
        }
        RawBsonRef::RegularExpression(_) => operators::regular_expression(&path, value, edition),
        _ => operators::equality(&path, value, collation),
    }
}

fn unknown_operator(name: &str, edition: Edition) -> DocumentError {
    if !near::is_operator(name) {
        DocumentError::bad_value(format!("unknown operator: {name}"))
    } else if edition >= Edition::Third {
        near::not_top_level()
    } else {
        DocumentError::new(
            document::ErrorKind::CommandNotSupported,
            format!("{name} needs feature level 7; finish upgrading the cluster"),
        )
    }
}

/// Parses a document of operators on one path.
pub(super) fn field_operators(
    path: &Path,
    conditions: &RawDocument,
    collation: Option<&Collation>,
    edition: Edition,
) -> Result<Node, DocumentError> {
    let mut conjuncts = Vec::new();
    for element in conditions.iter() {
        let (name, value) = element?;
        let name = name.as_str();
        let parse = operators::find(name).ok_or_else(|| unknown_operator(name, edition))?;
        conjuncts.push(parse(&Operand {
            path,
            name,
            value,
            siblings: conditions,
            collation,
            edition,
        })?);
    }
    Ok(Node::all(conjuncts))
}

/// Parses a condition on a single value, as in `$pull` and `$elemMatch`.
pub(super) fn value_condition(
    condition: RawBsonRef<'_>,
    collation: Option<&Collation>,
    edition: Edition,
) -> Result<(Node, ValueForm), DocumentError> {
    let path = Path::parse("");
    match condition {
        RawBsonRef::Document(conditions) if is_value_form(conditions) => Ok((
            field_operators(&path, conditions, collation, edition)?,
            ValueForm::Operators,
        )),
        RawBsonRef::Document(conditions) => {
            let place = Place {
                level: Level::Member,
                // Conditions on members follow the rules of `Edition::Second` even in the first
                // edition.
                context: &Context::none()
                    .with_collation(collation.cloned())
                    .in_edition(edition.max(Edition::Second)),
            };
            Ok((document(conditions, place)?, ValueForm::Fields))
        }
        RawBsonRef::RegularExpression(_) => Ok((
            operators::regular_expression(&path, condition, edition)?,
            ValueForm::Operators,
        )),
        _ => Ok((
            operators::equality(&path, condition, collation)?,
            ValueForm::Operators,
        )),
    }
}

/// Whether the conditions are on the value itself rather than on its fields.
pub(super) fn is_value_form(conditions: &RawDocument) -> bool {
    is_operator_document(conditions, true)
        && first_name(conditions).is_some_and(|name| operators::find_top_level(name).is_none())
}
