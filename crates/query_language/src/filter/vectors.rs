//! Tests all rows of a batch against a filter.
//!
//! No vector holds a path that crosses an array, so each test sees one value, or one array at the
//! end of its path.

use std::collections::BTreeSet;

use bson::raw::{RawBson, RawBsonRef};
use document::path::{LeafArrays, Path};
use document::raw;

use super::node::{Node, Predicate};
use crate::batch::{Declined, Inputs, Rows, Vector, kernels};

/// With more branches, the interpreter's index of their values is faster.
const BRANCHES_MAX: usize = 32;

impl Node {
    /// Adds the dotted paths that [`Node::test_rows`] reads. Returns false if it cannot test this
    /// condition.
    pub(super) fn add_vector_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        match self {
            Node::And(nodes) => nodes.iter().all(|it| it.add_vector_paths(paths)),
            Node::Or(nodes) => {
                nodes.len() <= BRANCHES_MAX && nodes.iter().all(|it| it.add_vector_paths(paths))
            }
            Node::Not(node) => node.add_vector_paths(paths),
            Node::Test(path, _) => {
                paths.insert(path.as_str().to_owned());
                true
            }
            Node::Always(_) => true,
            Node::Expression(expression) => expression.add_vector_paths(paths),
            Node::EqualitySet(_) | Node::Text(_) | Node::Custom(_) => false,
        }
    }

    /// Whether each of `rows` matches.
    pub(super) fn test_rows(
        &self,
        inputs: Inputs<'_>,
        rows: Rows<'_>,
    ) -> Result<Vec<bool>, Declined> {
        let test_node = |it: &Node, rows: Rows<'_>| it.test_rows(inputs, rows);
        match self {
            Node::And(nodes) => rows.short_circuit(nodes, false, test_node),
            Node::Or(nodes) => rows.short_circuit(nodes, true, test_node),
            Node::Not(node) => Ok(test_node(node, rows)?.into_iter().map(|it| !it).collect()),
            Node::Test(path, predicate) => test(path, &**predicate, inputs, rows),
            Node::Always(answer) => Ok(vec![*answer; rows.len()]),
            Node::Expression(expression) => expression.test_rows(inputs, rows),
            Node::EqualitySet(_) | Node::Text(_) | Node::Custom(_) => Err(Declined::Unsuitable),
        }
    }
}

fn test(
    path: &Path,
    predicate: &dyn Predicate,
    inputs: Inputs<'_>,
    rows: Rows<'_>,
) -> Result<Vec<bool>, Declined> {
    let values = inputs.read(path.as_str(), rows)?;
    let by_kernel = predicate
        .plain_comparison()
        .and_then(|(accepted, operand)| match operand {
            RawBson::String(text) => kernels::compare_strings(accepted, &values, text),
            RawBson::Int32(_) | RawBson::Int64(_) | RawBson::Double(_) | RawBson::DateTime(_) => {
                let operand = Vector::Constant(Some(operand.clone()));
                kernels::compare(accepted, &values, &operand, rows.len())
            }
            _ => None,
        });
    if let Some(flags) = by_kernel {
        return Ok(flags);
    }
    let traverses = predicate.leaf_arrays() == LeafArrays::Traverse;
    let flags = inputs.frame.map_rows(&[&values], rows.len(), |row, out| {
        let value = values.get(row);
        let in_members = match value {
            Some(RawBsonRef::Array(array)) if traverses => {
                raw::sound_members(array).any(|member| predicate.matches(Some(member)))
            }
            _ => false,
        };
        out.push(Some(RawBsonRef::Boolean(
            in_members || predicate.matches(value),
        )));
        Ok(())
    })?;
    Ok(match &*flags {
        Vector::Boolean(flags) => flags.clone(),
        same => vec![same.get(0) == Some(RawBsonRef::Boolean(true)); rows.len()],
    })
}
