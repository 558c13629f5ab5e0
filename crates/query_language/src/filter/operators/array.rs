//! The array operators `$all`, `$size` and `$elemMatch`.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::error::DocumentError;
use document::path::LeafArrays;
use document::value_order::ValueOrder;
use document::{Edition, display, number, raw};

use super::{comparison, regular_expression};
use crate::filter::equality_set::EqualitySet;
use crate::filter::node::{MemberCondition, Node, Predicate, ValueForm, as_document};
use crate::filter::parse;
use crate::filter::place::{Operand, first_name, is_operator_document};
use crate::filter::rank::Rank;
use crate::near;

#[derive(Debug)]
struct Size(i64);

#[derive(Debug)]
struct ElemMatch {
    condition: Node,
    form: ValueForm,
}

pub(super) fn parse_size(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    let refused = |why: &str| {
        let mut message = format!("Failed to parse $size. {why}");
        if operand.edition >= Edition::Fourth {
            message += &format!(" in: $size: {}", display::excerpt(operand.value));
        }
        DocumentError::bad_value(message)
    };
    let size = number::integer(operand.value).map_err(refused)?;
    if size < 0 {
        return Err(refused("Expected a non-negative number"));
    }
    Ok(Node::Test(operand.path.clone(), Arc::new(Size(size))))
}

pub(super) fn parse_elem_match(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    let RawBsonRef::Document(_) = operand.value else {
        return Err(DocumentError::bad_value("$elemMatch needs an Object"));
    };
    let (condition, form) =
        parse::value_condition(operand.value, operand.collation, operand.edition)?;
    Ok(Node::Test(
        operand.path.clone(),
        Arc::new(ElemMatch { condition, form }),
    ))
}

/// Parses `$all` into a conjunction with one test for each listed member.
pub(super) fn parse_all(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    let RawBsonRef::Array(members) = operand.value else {
        return Err(DocumentError::bad_value("$all needs an array"));
    };
    let mut tests = Vec::new();
    let mut equalities = Vec::new();
    for member in members {
        let value = member?;
        tests.push(match value {
            RawBsonRef::Document(document) if is_condition(document, operand.edition) => {
                match document.iter().next() {
                    Some(Ok((name, value))) if name.as_str() == "$elemMatch" => {
                        parse_elem_match(&Operand {
                            path: operand.path,
                            name: "$elemMatch",
                            value,
                            siblings: document,
                            collation: operand.collation,
                            edition: operand.edition,
                        })?
                    }
                    _ => return Err(DocumentError::bad_value("no $ expressions in $all")),
                }
            }
            RawBsonRef::RegularExpression(_) => {
                regular_expression(operand.path, value, operand.edition)?
            }
            _ => {
                let equality = comparison::equality(operand.path, value, operand.collation)?;
                equalities.push(equality);
                continue;
            }
        });
    }
    if !equalities.is_empty() {
        let order = ValueOrder::new(operand.collation);
        tests.insert(0, EqualitySet::of(operand.path, order, equalities));
    }
    Ok(if tests.is_empty() {
        Node::Always(false)
    } else {
        Node::all(tests)
    })
}

/// Whether a member of `$all` is a condition rather than a value. Only a path operator other than
/// `$not` makes it one; in the frozen editions, any name with a `$` does.
fn is_condition(member: &RawDocument, edition: Edition) -> bool {
    let is_known =
        |name| name != "$not" && (super::find(name).is_some() || near::is_operator(name));
    is_operator_document(member, false)
        && (edition <= Edition::LAST_FROZEN || first_name(member).is_some_and(is_known))
}

impl Predicate for Size {
    fn rank(&self) -> Rank {
        Rank::Size
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        match value {
            Some(RawBsonRef::Array(array)) => raw::sound_members(array).count() as i64 == self.0,
            _ => false,
        }
    }

    fn leaf_arrays(&self) -> LeafArrays {
        LeafArrays::Whole
    }
}

impl Predicate for ElemMatch {
    fn rank(&self) -> Rank {
        match self.form {
            ValueForm::Fields => Rank::ElementFields,
            ValueForm::Operators => Rank::ElementValue,
        }
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        value.is_some_and(|value| self.member(value).is_some())
    }

    fn member_condition(&self) -> Option<MemberCondition<'_>> {
        Some(MemberCondition(&self.condition, self.form))
    }

    fn member(&self, value: RawBsonRef<'_>) -> Option<usize> {
        let RawBsonRef::Array(array) = value else {
            return None;
        };
        raw::sound_members(array).position(|member| match self.form {
            ValueForm::Operators => self.condition.matches_value(member),
            ValueForm::Fields => as_document(member)
                .is_some_and(|fields| self.condition.matches(fields).unwrap_or(false)),
        })
    }

    fn leaf_arrays(&self) -> LeafArrays {
        LeafArrays::Whole
    }
}
