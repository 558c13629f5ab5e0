//! `$all` with many values, evaluated in a single traversal of the document.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::path::{LeafArrays, Path};
use document::value_order::ValueOrder;

use super::node::Node;

/// The minimum number of values for which a set is used instead of one traversal per value.
const SET_VALUES_MIN: usize = 8;

/// Equalities on one path that must all hold.
#[derive(Debug)]
pub(super) struct EqualitySet {
    path: Path,
    order: ValueOrder,
    /// The encoded operands, ascending and distinct.
    keys: Vec<Vec<u8>>,
    /// One test per value, for the planner and for upserts.
    pub tests: Vec<Node>,
}

impl EqualitySet {
    /// Builds the conjunction of `tests`, which are equalities on `path`. `order` compares their
    /// operands.
    pub fn of(path: &Path, order: ValueOrder, tests: Vec<Node>) -> Node {
        if tests.len() < SET_VALUES_MIN {
            return Node::all(tests);
        }
        let operand = |test: &Node| match test {
            Node::Test(_, test) => test.equality().map(|value| order.key(value)),
            _ => None,
        };
        let keys: Option<Vec<Vec<u8>>> = tests.iter().map(operand).collect();
        let Some(mut keys) = keys else {
            return Node::all(tests);
        };
        keys.sort_unstable();
        keys.dedup();
        Node::EqualitySet(Arc::new(EqualitySet {
            path: path.clone(),
            order,
            keys,
            tests,
        }))
    }

    /// The same set with `tests`, which are its own on another path.
    pub fn with_tests(&self, tests: Vec<Node>) -> Node {
        match tests.first() {
            Some(Node::Test(path, _)) => EqualitySet::of(&path.clone(), self.order.clone(), tests),
            _ => Node::all(tests),
        }
    }

    pub fn matches(&self, document: &RawDocument) -> bool {
        let mut found = vec![false; self.keys.len()];
        let mut left = found.len();
        let mut key = Vec::new();
        self.path.any(document, LeafArrays::Traverse, &mut |value| {
            let value = match value {
                // Equality treats missing and undefined as null.
                None | Some(RawBsonRef::Undefined) => RawBsonRef::Null,
                Some(value) => value,
            };
            key.clear();
            self.order.encode(value, &mut key);
            if let Ok(place) = self.keys.binary_search(&key)
                && !found[place]
            {
                found[place] = true;
                left -= 1;
            }
            left == 0
        })
    }
}
