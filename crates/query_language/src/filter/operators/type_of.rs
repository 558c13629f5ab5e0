//! `$type`: a type number, a type name, or an array of them.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use bson::spec::ElementType;
use document::error::DocumentError;
use document::types::add_element_types;

use crate::filter::node::{Node, Predicate};
use crate::filter::place::Operand;
use crate::filter::rank::Rank;
use crate::intervals::{self, IndexBounds};

#[derive(Debug)]
struct TypeOf(Vec<ElementType>);

pub(super) fn parse(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    let mut types = Vec::new();
    match operand.value {
        RawBsonRef::Array(members) => {
            for member in members {
                add_element_types(member?, &mut types)?;
            }
            if types.is_empty() {
                return Err(DocumentError::failed_to_parse(format!(
                    "{} must match at least one type",
                    operand.path.as_str()
                )));
            }
        }
        value => add_element_types(value, &mut types)?,
    }
    Ok(Node::Test(operand.path.clone(), Arc::new(TypeOf(types))))
}

impl Predicate for TypeOf {
    fn rank(&self) -> Rank {
        Rank::Type
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        value.is_some_and(|value| self.0.contains(&value.element_type()))
    }

    fn index_bounds(&self) -> Option<IndexBounds> {
        intervals::of_types(&self.0)
    }

    fn types(&self) -> Option<&[ElementType]> {
        Some(&self.0)
    }
}
