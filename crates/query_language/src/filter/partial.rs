//! Evaluates the leading filter of a pipeline on a document of which some fields are unknown, in
//! three-valued logic.

use std::collections::BTreeSet;

use bson::raw::{RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter, Element};

use super::needs::add_filtered;
use super::pipeline::Pipeline;
use crate::context::Context;
use crate::filter::Filter;
use crate::resources::outside_operation;

/// The conditions that an input document must satisfy to contribute to a pipeline's output.
#[derive(Debug)]
pub struct PartialFilter(Node);

#[derive(Debug)]
enum Node {
    And(Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// A condition and the top-level fields that it reads.
    Test(Filter, BTreeSet<String>),
    /// A condition that may read any field.
    Unknown,
}

impl Pipeline {
    /// The `$match` conditions that can run before all other stages.
    pub fn partial_filter(&self) -> PartialFilter {
        // A parse failure turns a condition into `Unknown`, so parse outside the operation's memory
        // limit: the result must not depend on memory pressure.
        PartialFilter(outside_operation(|| match self.split_leading() {
            Ok((leading, _)) => Node::of_filter(&leading.filter_document, &self.context),
            Err(_) => Node::Unknown,
        }))
    }
}

impl PartialFilter {
    /// Whether `document` fails the filter for all possible values of the top-level fields named in
    /// `unknown`.
    pub fn rejects(&self, document: &RawDocument, unknown: &[&str]) -> bool {
        self.0.evaluate(document, unknown) == Some(false)
    }
}

impl Node {
    fn of_filter(filter: &RawDocument, context: &Context) -> Node {
        let conditions = raw::elements(filter).map(|it| Node::of_condition(&it, context));
        Node::And(conditions.collect())
    }

    fn of_condition(condition: &Element<'_>, context: &Context) -> Node {
        let clauses = |clauses| {
            let clauses = raw::members(clauses).filter_map(|it| it.as_document());
            clauses.map(|it| Node::of_filter(it, context)).collect()
        };
        match (condition.name, condition.value()) {
            ("$and", RawBsonRef::Array(all)) => Node::And(clauses(all)),
            ("$or", RawBsonRef::Array(any)) => Node::Or(clauses(any)),
            ("$nor", RawBsonRef::Array(none)) => Node::Not(Box::new(Node::Or(clauses(none)))),
            ("$expr", expression) => Node::of_expression(expression, context),
            (name, value) => Node::test(name, value, context),
        }
    }

    fn of_expression(expression: RawBsonRef<'_>, context: &Context) -> Node {
        let operands = |argument| match argument {
            RawBsonRef::Array(list) => raw::members(list)
                .map(|it| Node::of_expression(it, context))
                .collect(),
            single => vec![Node::of_expression(single, context)],
        };
        let operator = expression.as_document();
        let operator = operator.and_then(|it| raw::elements(it).next());
        match operator.map(|it| (it.name, it.value())) {
            Some(("$and", all)) => Node::And(operands(all)),
            Some(("$or", any)) => Node::Or(operands(any)),
            Some(("$not", one)) => Node::Not(Box::new(Node::And(operands(one)))),
            _ => Node::test("$expr", expression, context),
        }
    }

    fn test(name: &str, value: RawBsonRef<'_>, context: &Context) -> Node {
        let mut condition = DocumentWriter::with_capacity(64);
        condition.append(name, value);
        let (condition, mut fields) = (condition.finish(), BTreeSet::new());
        match Filter::parse_in(&condition, context) {
            Ok(filter) if add_filtered(&condition, context, &mut fields) => {
                Node::Test(filter, fields)
            }
            _ => Node::Unknown,
        }
    }

    /// `None` if the result depends on an unknown field, or the evaluation fails.
    fn evaluate(&self, document: &RawDocument, unknown: &[&str]) -> Option<bool> {
        // Short-circuits on an operand that equals `decisive`: false for AND, true for OR.
        let combine = |operands: &[Node], decisive: bool| {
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
            Node::And(operands) => combine(operands, false),
            Node::Or(operands) => combine(operands, true),
            Node::Not(operand) => operand.evaluate(document, unknown).map(|value| !value),
            Node::Test(_, fields) if unknown.iter().any(|it| fields.contains(*it)) => None,
            Node::Test(filter, _) => filter.try_matches(document).ok(),
            Node::Unknown => None,
        }
    }
}
