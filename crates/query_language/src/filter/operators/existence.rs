//! `$exists`.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::error::DocumentError;
use document::order::Number;

use crate::filter::node::{Node, Predicate};
use crate::filter::place::Operand;
use crate::filter::rank::Rank;

#[derive(Debug)]
struct Exists;

pub(super) fn parse(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    let exists = Node::Test(operand.path.clone(), Arc::new(Exists));
    Ok(if is_true(operand.value) {
        exists
    } else {
        Node::not(exists)
    })
}

/// MongoDB's truthiness for a flag that accepts any value.
fn is_true(value: RawBsonRef<'_>) -> bool {
    match value {
        RawBsonRef::Boolean(flag) => flag,
        RawBsonRef::Null | RawBsonRef::Undefined => false,
        _ => match Number::of(value) {
            Some(number) => number.compare(&Number::Integer(0)).is_ne(),
            None => true,
        },
    }
}

impl Predicate for Exists {
    fn rank(&self) -> Rank {
        Rank::Exists
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        value.is_some()
    }

    fn is_existence(&self) -> bool {
        true
    }
}
