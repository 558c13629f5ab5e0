//! Static analysis of a parsed filter, for the optimizer and the planner. The parser
//! limits the depth of every recursion here.

use std::collections::BTreeSet;

use super::Filter;
use super::node::Node;
use crate::expression::{Expression, ParameterRead};
use crate::wanted::ReadPaths;

/// A condition `{$expr: {$eq: ["$field", "$$parameter"]}}`, or the same with `$in`.
#[derive(Debug, Clone)]
pub(crate) struct ParameterTest {
    pub field: String,
    pub parameter: ParameterRead,
    /// Whether the parameter is a list of values.
    pub is_list: bool,
}

impl Filter {
    /// Adds the dotted paths that the filter reads to `paths`. Returns false if it may read any.
    pub fn add_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        self.root.add_paths(paths)
    }

    /// Like [`Filter::add_paths`], for the fields that a row must keep.
    pub(crate) fn add_needs(&self, paths: &mut dyn ReadPaths) -> bool {
        self.root.add_needs(paths)
    }

    /// Whether the filter can fail on some document, as by a division by zero.
    pub fn may_fail(&self) -> bool {
        !self
            .root
            .all_leaves(&mut |leaf| !matches!(leaf, Node::Expression(it) if it.may_fail()))
    }

    /// Whether every branch has a condition on a path that passes `is_wanted`, or matches nothing.
    pub fn tests_any(&self, is_wanted: &dyn Fn(&str) -> bool) -> bool {
        tests_any(&self.root, is_wanted)
    }

    /// Whether the result may depend on a [parameter](crate::context::Parameters).
    pub(crate) fn may_read_parameters(&self) -> bool {
        !self.root.all_leaves(
            &mut |leaf| !matches!(leaf, Node::Expression(it) if it.may_read_parameters()),
        )
    }

    /// The comparisons of a field with a parameter that every match passes.
    pub(crate) fn parameter_tests(&self) -> Vec<ParameterTest> {
        let mut found = Vec::new();
        for node in self.conjuncts() {
            if let Node::Expression(expression) = node {
                add_parameter_tests(expression, &mut found);
            }
        }
        found
    }
}

impl Node {
    /// Whether `test` holds for each node that combines no others. Stops at the first that fails.
    pub(super) fn all_leaves(&self, test: &mut dyn FnMut(&Node) -> bool) -> bool {
        match self {
            Node::And(nodes) => nodes.iter().all(|it| it.all_leaves(test)),
            Node::EqualitySet(set) => set.tests.iter().all(|it| it.all_leaves(test)),
            Node::Or(branches) => branches.iter().all(|it| it.all_leaves(test)),
            Node::Not(negated) => negated.all_leaves(test),
            leaf => test(leaf),
        }
    }

    /// See [`Filter::add_paths`].
    pub(super) fn add_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        match self {
            Node::And(nodes) => nodes.iter().all(|it| it.add_paths(paths)),
            Node::EqualitySet(set) => set.tests.iter().all(|it| it.add_paths(paths)),
            Node::Or(branches) => branches.add_paths(paths),
            Node::Not(negated) => negated.add_paths(paths),
            Node::Test(path, _) => {
                if !paths.contains(path.as_str()) {
                    paths.insert(path.as_str().to_owned());
                }
                true
            }
            Node::Expression(expression) => expression.add_paths(paths),
            Node::Always(_) => true,
            Node::Text(_) | Node::Custom(_) => false,
        }
    }

    /// See [`Filter::add_needs`].
    pub(super) fn add_needs(&self, paths: &mut dyn ReadPaths) -> bool {
        self.all_leaves(&mut |leaf| match (leaf, tested_path(leaf)) {
            (_, Some(path)) => {
                paths.add_dotted(path);
                true
            }
            (Node::Expression(expression), _) => expression.add_needs(paths),
            (other, _) => matches!(other, Node::Always(_)),
        })
    }
}

fn tested_path(leaf: &Node) -> Option<&str> {
    match leaf {
        Node::Test(path, _) => Some(path.as_str()),
        Node::Custom(condition) => Some(condition.near()?.path().as_str()),
        _ => None,
    }
}

fn tests_any(node: &Node, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    let any_of = |nodes: &[Node]| nodes.iter().any(|it| tests_any(it, is_wanted));
    match node {
        Node::And(nodes) => any_of(nodes),
        Node::EqualitySet(set) => any_of(&set.tests),
        Node::Or(branches) => branches.iter().all(|it| tests_any(it, is_wanted)),
        Node::Not(negated) => match &**negated {
            Node::Or(branches) => any_of(branches),
            other => tests_any(other, is_wanted),
        },
        Node::Always(answer) => !answer,
        leaf => tested_path(leaf).is_some_and(is_wanted),
    }
}

fn add_parameter_tests(expression: &Expression, found: &mut Vec<ParameterTest>) {
    let test = |field: &Expression, operand: &Expression, is_list| {
        Some(ParameterTest {
            field: field.as_path()?.join("."),
            parameter: operand.as_parameter()?.clone(),
            is_list,
        })
    };
    match expression.as_operator() {
        Some(("$and", operands)) => {
            for operand in operands {
                add_parameter_tests(operand, found);
            }
        }
        Some(("$eq", [left, right])) => {
            found.extend(test(left, right, false).or_else(|| test(right, left, false)));
        }
        Some(("$in", [field, list])) => found.extend(test(field, list, true)),
        _ => {}
    }
}
