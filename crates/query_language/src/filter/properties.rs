//! The paths on which a parsed filter depends.

use std::collections::BTreeSet;

use super::Filter;
use super::node::Node;

impl Filter {
    /// Adds the dotted paths that the filter reads to `paths`. Returns false if it may read any.
    pub fn add_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        add_paths(&self.root, paths)
    }
}

/// The parser limits the depth of the recursion.
fn add_paths(node: &Node, paths: &mut BTreeSet<String>) -> bool {
    match node {
        Node::And(nodes) => nodes.iter().all(|it| add_paths(it, paths)),
        Node::EqualitySet(set) => set.tests.iter().all(|it| add_paths(it, paths)),
        Node::Or(branches) => branches.iter().all(|it| add_paths(it, paths)),
        Node::Not(negated) => add_paths(negated, paths),
        Node::Test(path, _) => {
            if !paths.contains(path.as_str()) {
                paths.insert(path.as_str().to_owned());
            }
            true
        }
        Node::Always(_) => true,
        Node::Expression(expression) => expression.add_paths(paths),
        Node::Text(_) | Node::Custom(_) => false,
    }
}
