//! Which fields of a document an expression looks at, as far as that can be told without evaluating
//! it.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use bson::raw::RawBson;
use document::DocumentError;
use document::path::split_first;

use super::tree::{Expression, Node};
use super::value::Value;

impl Expression {
    /// The value of an expression that looks at no document, null where it has none; `None` for any
    /// other expression.
    pub(crate) fn value_of_all(&self) -> Result<Option<RawBson>, DocumentError> {
        let mut needed = BTreeSet::new();
        if !self.add_needs(&mut needed) || !needed.is_empty() {
            return Ok(None);
        }
        let nothing = RawDocumentBuf::new();
        let value = self.evaluate(&nothing)?;
        Ok(Some(value.map_or(RawBson::Null, Value::into_owned)))
    }

    /// Adds the top-level fields that the value depends on. False where it may depend on anything:
    /// the other fields may be left out only if this is true.
    pub(crate) fn add_needs(&self, fields: &mut BTreeSet<String>) -> bool {
        match &self.node {
            Node::Constant(_) | Node::Folded(_) | Node::Missing | Node::NotGiven => true,
            // The operator that binds the variable reports what its value depends on.
            Node::Variable { .. } => true,
            Node::Prepared(prepared) => prepared.add_needs(fields),
            Node::Path(names) | Node::RootPath(names) => match names.first() {
                Some(name) => {
                    fields.insert(name.clone());
                    true
                }
                None => false,
            },
            Node::Object(members) => members.iter().all(|(_, value)| value.add_needs(fields)),
            Node::Array(items) => items.iter().all(|item| item.add_needs(fields)),
            Node::Operator { operands, .. } => {
                operands.iter().all(|operand| operand.add_needs(fields))
            }
        }
    }

    /// The path in the document whose value stands at `path` of the value, which is a document;
    /// `None` where that is not sure.
    pub(crate) fn origin(&self, path: &str) -> Option<String> {
        let (name, below) = split_first(path);
        match &self.node {
            Node::Path(names) | Node::RootPath(names) if names.is_empty() => Some(path.to_owned()),
            Node::Object(members) => {
                let mut given = members.iter().filter(|(member, _)| member == name);
                match (given.next()?.1.as_path()?, below, given.next()) {
                    ([field], None, None) => Some(field.clone()),
                    ([field], Some(below), None) => Some(format!("{field}.{below}")),
                    _ => None,
                }
            }
            Node::Operator {
                name: "$mergeObjects",
                operands,
                ..
            } => {
                // The last object that has the field gives it.
                let has_not = |operand: &&Expression| match &operand.node {
                    Node::Object(members) => members.iter().all(|(member, _)| member != name),
                    _ => false,
                };
                let last = operands.iter().rev().find(|operand| !has_not(operand))?;
                match &last.node {
                    Node::Path(names) | Node::RootPath(names) if names.is_empty() => {
                        last.origin(path)
                    }
                    _ => None,
                }
            }
            _ => None,
        }
    }
}
