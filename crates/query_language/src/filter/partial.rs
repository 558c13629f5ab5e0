//! Evaluates a filter on a document of which some fields are unknown, in three-valued logic.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::raw::RawDocument;

use super::Filter;
use super::node::Node;
use crate::expression::Expression;
use crate::failure;

/// The conditions that a document must satisfy.
#[derive(Debug)]
pub struct PartialFilter(Term);

#[derive(Debug)]
enum Term {
    And(Vec<Term>),
    Or(Vec<Term>),
    Not(Box<Term>),
    /// A condition and the top-level fields that it reads.
    Test(Node, BTreeSet<String>),
    /// A condition that may read any field.
    Unknown,
}

impl PartialFilter {
    /// Without a filter, no document is rejected.
    pub(crate) fn of(filter: Option<&Filter>) -> PartialFilter {
        PartialFilter(filter.map_or(Term::Unknown, |it| Term::of(&it.root)))
    }

    /// Whether `document` fails the filter for all possible values of the top-level fields named in
    /// `unknown`.
    pub fn rejects(&self, document: &RawDocument, unknown: &[&str]) -> bool {
        self.0.evaluate(document, unknown) == Some(false)
    }
}

impl Term {
    fn of(node: &Node) -> Term {
        match node {
            Node::And(nodes) => Term::And(nodes.iter().map(Term::of).collect()),
            Node::Or(branches) => Term::Or(branches.iter().map(Term::of).collect()),
            Node::Not(negated) => Term::Not(Box::new(Term::of(negated))),
            Node::Expression(expression) => Term::of_expression(expression),
            leaf => Term::test(leaf.clone()),
        }
    }

    fn of_expression(expression: &Expression) -> Term {
        let all = |operands: &[Expression]| operands.iter().map(Term::of_expression).collect();
        match expression.as_operator() {
            Some(("$and", operands)) => Term::And(all(operands)),
            Some(("$or", operands)) => Term::Or(all(operands)),
            Some(("$not", [negated])) => Term::Not(Box::new(Term::of_expression(negated))),
            _ => Term::test(Node::Expression(Arc::new(expression.clone()))),
        }
    }

    fn test(node: Node) -> Term {
        let mut fields = BTreeSet::new();
        if node.add_needs(&mut fields) {
            Term::Test(node, fields)
        } else {
            Term::Unknown
        }
    }

    /// `None` if the result depends on an unknown field, or the evaluation fails.
    fn evaluate(&self, document: &RawDocument, unknown: &[&str]) -> Option<bool> {
        // Short-circuits on an operand that equals `decisive`: false for AND, true for OR.
        let combine = |operands: &[Term], decisive: bool| {
            let mut result = Some(!decisive);
            for operand in operands {
                match operand.evaluate(document, unknown) {
                    Some(value) if value == decisive => return Some(decisive),
                    Some(_) => {}
                    None => result = None,
                }
            }
            result
        };
        match self {
            Term::And(operands) => combine(operands, false),
            Term::Or(operands) => combine(operands, true),
            Term::Not(operand) => operand.evaluate(document, unknown).map(|value| !value),
            Term::Test(_, fields) if unknown.iter().any(|it| fields.contains(*it)) => None,
            Term::Test(node, _) => failure::checked(|| node.matches(document)).ok(),
            Term::Unknown => None,
        }
    }
}
