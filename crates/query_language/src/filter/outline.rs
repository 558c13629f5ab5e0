//! The paths that a parsed filter tests, and how narrowly, for index advice. Unlike bounds, this
//! does not depend on the operands.

use super::Filter;
use super::node::{Node, Predicate, ValueForm};
use super::rank::Rank;
use crate::expression::Expression;

/// The conditions that can bound an index scan. Other conditions are an empty `All`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outline {
    /// All of these hold.
    All(Vec<Outline>),
    /// One of these holds.
    Any(Vec<Outline>),
    /// A test of the value at a dotted path.
    Test(Test, String),
}

/// The kinds of tests, the narrowest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Test {
    /// One value passes.
    Equal,
    /// The values of a list pass.
    OneOf,
    /// Ranges of values pass.
    Range,
}

const NOTHING: Outline = Outline::All(Vec::new());

impl Filter {
    /// The outline of this filter. The parser limits its depth.
    pub fn outline(&self) -> Outline {
        of_node(&self.root, &|path| path.to_owned())
    }
}

/// `whole` gives the path in the document of one in `node`, which may be inside an `$elemMatch`.
fn of_node(node: &Node, whole: &dyn Fn(&str) -> String) -> Outline {
    let each = |nodes: &[Node]| nodes.iter().map(|it| of_node(it, whole)).collect();
    match node {
        Node::And(nodes) => Outline::All(each(nodes)),
        Node::EqualitySet(set) => Outline::All(each(&set.tests)),
        Node::Or(branches) => Outline::Any(each(branches)),
        Node::Test(path, predicate) => of_test(whole(path.as_str()), predicate.as_ref()),
        Node::Not(negated) => match &**negated {
            Node::Test(path, it) if matches!(it.rank(), Rank::Equal | Rank::In | Rank::Exists) => {
                Outline::Test(Test::Range, whole(path.as_str()))
            }
            _ => NOTHING,
        },
        Node::Expression(expression) => of_expression(expression),
        Node::Always(_) | Node::Text(_) | Node::Custom(_) => NOTHING,
    }
}

fn of_test(path: String, predicate: &dyn Predicate) -> Outline {
    if let Some(member) = predicate.member_condition() {
        return match member.1 {
            ValueForm::Fields => of_node(member.0, &|below| format!("{path}.{below}")),
            ValueForm::Operators => of_node(member.0, &|_| path.clone()),
        };
    }
    let test = match predicate.rank() {
        Rank::Equal => Test::Equal,
        Rank::In => Test::OneOf,
        Rank::Less | Rank::LessOrEqual | Rank::Greater | Rank::GreaterOrEqual => Test::Range,
        Rank::Regex | Rank::Exists => Test::Range,
        _ => return NOTHING,
    };
    Outline::Test(test, path)
}

fn of_expression(expression: &Expression) -> Outline {
    let Some((operator, operands)) = expression.as_operator() else {
        return NOTHING;
    };
    let test = match operator {
        "$and" => return Outline::All(operands.iter().map(of_expression).collect()),
        "$or" => return Outline::Any(operands.iter().map(of_expression).collect()),
        "$eq" => Test::Equal,
        "$in" => Test::OneOf,
        "$gt" | "$gte" | "$lt" | "$lte" | "$ne" => Test::Range,
        _ => return NOTHING,
    };
    let paths = operands.iter().filter_map(Expression::as_path);
    match Vec::from_iter(paths.filter(|it| !it.is_empty()))[..] {
        [path] => Outline::Test(test, path.join(".")),
        _ => NOTHING,
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    fn text(outline: &Outline) -> String {
        let parts = |all: &[Outline]| {
            let mut parts = Vec::from_iter(all.iter().map(text).filter(|it| !it.is_empty()));
            parts.dedup();
            parts
        };
        match outline {
            Outline::All(all) => parts(all).join(" "),
            Outline::Any(any) => format!("({})", parts(any).join("|")),
            Outline::Test(test, path) => format!("{test:?}:{path}"),
        }
    }

    #[test]
    #[rustfmt::skip]
    fn each_spelling_of_a_test_has_its_kind_and_its_whole_path() {
        for (filter, expected) in [
            (rawdoc! { "a": 1, "b": { "$in": [1, 2] }, "c": { "$gt": 1 } }, "Equal:a OneOf:b Range:c"),
            (rawdoc! { "a": { "$ne": 1 }, "b": { "$nin": [1, 2] }, "c": { "$exists": false } }, "Range:a Range:b Range:c"),
            (rawdoc! { "a": { "$all": [1, 2, 3, 4, 5, 6, 7, 8, 9] }, "b": { "$regex": "^x" } }, "Equal:a Range:b"),
            (rawdoc! { "a": { "$elemMatch": { "b": 1, "c": { "$elemMatch": { "$lt": 1 } } } } }, "Equal:a.b Range:a.c"),
            (rawdoc! { "$or": [{ "a": 1 }, { "$and": [{ "b": 1 }, { "c": { "$lt": 1 } }] }] }, "(Equal:a|Equal:b Range:c)"),
            (rawdoc! { "$expr": { "$or": [{ "$lt": [1, "$a.b"] }, { "$in": ["$c", [1, 2]] }] } }, "(Range:a.b|OneOf:c)"),
            (rawdoc! { "$expr": { "$eq": ["$a", "$b"] }, "c": { "$size": 1 }, "$nor": [{ "d": 1 }, { "e": 1 }] }, ""),
        ] {
            assert_eq!(text(&Filter::parse(&filter).expect("valid").outline()), expected);
        }
    }
}
