//! Implication between filters, which decides whether a query can use a partial or sparse index.
//!
//! The check is sound but not complete: false may only mean that no proof was found. Conjunctions
//! and disjunctions are decomposed into tests on one path, whose value sets are compared.

use bson::raw::RawBsonRef;
use document::path::LeafArrays;

use super::node::{Node, Predicate};
use super::{Disjunct, Filter, OnArrays, PathBounds};
use crate::intervals::{self, IndexBounds};

impl Filter {
    /// Whether every document that matches this filter provably matches `other`.
    pub fn implies(&self, other: &Filter) -> bool {
        implies(&self.root, &other.root)
    }

    /// Whether every document that matches this filter provably satisfies the condition from which
    /// `bounds` were derived.
    pub fn implies_condition(&self, bounds: &PathBounds<'_>) -> bool {
        let is_plain =
            |it: &PathBounds<'_>| matches!(it.on_arrays, OnArrays::Exact) && !it.collated;
        is_plain(bounds)
            && self.conjunct_bounds().iter().any(|own| {
                own.path == bounds.path
                    && is_plain(own)
                    && intervals::lie_in(&own.intervals, &bounds.intervals)
            })
    }

    /// Whether only documents that have a value at `path` can match.
    pub fn needs(&self, path: &str) -> bool {
        needs(&self.root, path)
    }
}

impl Disjunct<'_> {
    /// As [`Filter::implies`].
    pub fn implies(&self, other: &Filter) -> bool {
        self.implies_node(&other.root)
    }

    /// As [`Filter::needs`].
    pub fn needs(&self, path: &str) -> bool {
        self.nodes().any(|node| needs(node, path))
    }

    fn implies_node(&self, other: &Node) -> bool {
        match other.conjunction() {
            Some(parts) => parts.iter().all(|part| self.implies_node(part)),
            None => self.nodes().any(|node| implies(node, other)),
        }
    }
}

fn needs(node: &Node, path: &str) -> bool {
    if let Some(parts) = node.conjunction() {
        return parts.iter().any(|part| needs(part, path));
    }
    match node {
        Node::Always(false) => true,
        Node::Or(parts) => parts.iter().all(|part| needs(part, path)),
        Node::Test(tested, predicate) => tested.as_str() == path && !predicate.matches(None),
        Node::Not(negated) => is_null_test_on(negated, path),
        _ => false,
    }
}

/// Whether `left` provably implies `right`. The parser limits the depth of the recursion.
fn implies(left: &Node, right: &Node) -> bool {
    if matches!(right, Node::Always(true)) || matches!(left, Node::Always(false)) {
        return true;
    }
    if let Some(parts) = right.conjunction() {
        return parts.iter().all(|part| implies(left, part));
    }
    match left {
        Node::Or(parts) if parts.iter().all(|part| implies(part, right)) => return true,
        left => {
            let parts = left.conjunction().unwrap_or_default();
            if parts.iter().any(|part| implies(part, right)) {
                return true;
            }
        }
    }
    match (left, right) {
        (_, Node::Or(parts)) => parts.iter().any(|part| implies(left, part)),
        (Node::Test(path, narrow), Node::Test(other, wide)) => {
            path.as_str() == other.as_str() && test_implies(narrow.as_ref(), wide.as_ref())
        }
        (Node::Not(negated), Node::Test(path, wide)) => {
            wide.is_existence() && is_null_test_on(negated, path.as_str())
        }
        _ => false,
    }
}

/// Whether `node` is `{path: null}` on a top-level field, whose negation implies that the field
/// exists.
fn is_null_test_on(node: &Node, path: &str) -> bool {
    let Node::Test(tested, predicate) = node else {
        return false;
    };
    !path.contains('.') && tested.as_str() == path && predicate.equality() == Some(RawBsonRef::Null)
}

/// For two tests on the same path: whether the values of `narrow` are a subset of those of `wide`.
fn test_implies(narrow: &dyn Predicate, wide: &dyn Predicate) -> bool {
    if wide.is_existence() {
        return !narrow.matches(None);
    }
    if let (Some(narrow), Some(wide)) = (narrow.geo_condition(), wide.geo_condition()) {
        return narrow.relation == wide.relation
            && (narrow.operand == wide.operand || wide.region.encloses(&narrow.region));
    }
    if narrow.leaf_arrays() != LeafArrays::Traverse || wide.leaf_arrays() != LeafArrays::Traverse {
        return false;
    }
    if let (Some(narrow), Some(wide)) = (narrow.types(), wide.types()) {
        return narrow.iter().all(|one| wide.contains(one));
    }
    if narrow.collation() != wide.collation() {
        return false;
    }
    if narrow.matches(None) && !wide.matches(None) {
        return false;
    }
    let bounds = |predicate: &dyn Predicate| -> Option<IndexBounds> { predicate.index_bounds() };
    match (bounds(narrow), bounds(wide)) {
        (Some(narrow), Some(wide)) => {
            wide.exact && intervals::lie_in(&narrow.intervals, &wide.intervals)
        }
        _ => false,
    }
}
