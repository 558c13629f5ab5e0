//! The grammar of filters, as typed views of their text.
//!
//! This serves code that needs a filter as the client wrote it, or has no context to parse it in:
//! [shapes](crate::shape), and restrictions on the operators of a statement. Code that depends on
//! what a filter matches uses the parsed [`Filter`](super::Filter).
//!
//! The text must be well-formed BSON, whose nesting limit bounds every recursion here. It need not
//! be a valid filter: a branch that is not a document is skipped.

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter, Element};

use super::place::{is_operator_document, is_reference_part};

/// One element of a filter.
#[derive(Debug, Clone, Copy)]
pub enum Clause<'a> {
    /// `$and`, `$or` or `$nor`.
    Logical(Connective, Filters<'a>),
    /// `$expr`, with its argument.
    Expression(RawBsonRef<'a>),
    /// `$comment`, with its argument.
    Comment(RawBsonRef<'a>),
    /// Any other top-level operator, with its argument.
    Operator(&'a str, RawBsonRef<'a>),
    /// A dotted path, and the tests of its value.
    Field(&'a str, Tests<'a>),
}

/// An operator that combines filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connective {
    /// `$and`.
    And,
    /// `$or`.
    Or,
    /// `$nor`.
    Nor,
}

/// The branches of a [`Connective`].
#[derive(Debug, Clone, Copy)]
pub struct Filters<'a>(&'a RawArray);

/// The condition on a path: a document of operators, a regular expression, or a value.
#[derive(Debug, Clone, Copy)]
pub struct Tests<'a>(pub RawBsonRef<'a>);

/// The elements of `filter`, in order.
pub fn clauses(filter: &RawDocument) -> impl Iterator<Item = Clause<'_>> {
    raw::elements(filter).map(|it| Clause::of(&it))
}

/// The clauses that must all hold, with each `$and` replaced by those of its branches.
pub fn conjuncts(filter: &RawDocument) -> Vec<Clause<'_>> {
    let mut found = Vec::new();
    add_conjuncts(filter, &mut found);
    found
}

/// Whether a clause other than a [`Clause::Logical`] passes `test`, in any branch.
pub fn any_clause(filter: &RawDocument, test: &dyn Fn(Clause<'_>) -> bool) -> bool {
    clauses(filter).any(|clause| match clause {
        Clause::Logical(_, branches) => branches.iter().any(|it| any_clause(it, test)),
        other => test(other),
    })
}

/// Whether a filter may read a top-level field that passes `test`.
pub fn may_read_any(filter: &RawDocument, test: &dyn Fn(&str) -> bool) -> bool {
    any_clause(filter, &|clause| match clause {
        Clause::Comment(_) => false,
        Clause::Field(path, _) => test(document::path::split_first(path).0),
        _ => true,
    })
}

/// Whether the condition on `_id` looks like a value or a list of values.
pub fn may_list_ids(filter: &RawDocument) -> bool {
    match raw::field(filter, "_id") {
        Some(RawBsonRef::Document(condition)) => raw::elements(condition)
            .any(|it| matches!(it.name, "$eq" | "$in") || !it.name.starts_with('$')),
        other => other.is_some(),
    }
}

/// Whether `filter` is written for an array at `path`. The parsed filter does not show all of that:
/// an `$all` of one value is an equality there.
pub fn expects_array(filter: &RawDocument, path: &str) -> bool {
    any_clause(filter, &|clause| match clause {
        Clause::Field(name, tests) => match path.strip_prefix(name) {
            Some("") => tests_expect_array(tests, None),
            Some(rest) if rest.starts_with('.') => tests_expect_array(tests, Some(&rest[1..])),
            _ => false,
        },
        _ => false,
    })
}

/// The text of a filter that requires all of `filters`. A single one stays as it is.
pub fn conjunction(filters: &[&RawDocument]) -> RawDocumentBuf {
    match filters {
        [] => RawDocumentBuf::new(),
        [single] => (*single).to_owned(),
        several => {
            let mut out = DocumentWriter::with_capacity(256);
            let begun = out.begin_array(Connective::And.name());
            for (index, filter) in several.iter().enumerate() {
                out.append(&index.to_string(), RawBsonRef::Document(filter));
            }
            out.end(begun);
            out.finish()
        }
    }
}

impl<'a> Clause<'a> {
    pub(super) fn of(element: &Element<'a>) -> Clause<'a> {
        let logical = |connective, branches| Clause::Logical(connective, Filters(branches));
        match (element.name, element.value()) {
            (path, value) if !path.starts_with('$') || is_reference_part(path) => {
                Clause::Field(path, Tests(value))
            }
            ("$and", RawBsonRef::Array(branches)) => logical(Connective::And, branches),
            ("$or", RawBsonRef::Array(branches)) => logical(Connective::Or, branches),
            ("$nor", RawBsonRef::Array(branches)) => logical(Connective::Nor, branches),
            ("$expr", argument) => Clause::Expression(argument),
            ("$comment", argument) => Clause::Comment(argument),
            (name, argument) => Clause::Operator(name, argument),
        }
    }

    /// The name and the value of the element.
    pub fn element(self) -> (&'a str, RawBsonRef<'a>) {
        match self {
            Clause::Logical(connective, Filters(branches)) => {
                (connective.name(), RawBsonRef::Array(branches))
            }
            Clause::Expression(argument) => ("$expr", argument),
            Clause::Comment(argument) => ("$comment", argument),
            Clause::Operator(name, value) | Clause::Field(name, Tests(value)) => (name, value),
        }
    }

    /// The text of a filter with this clause alone.
    pub fn to_filter(self) -> RawDocumentBuf {
        let (name, value) = self.element();
        let mut out = DocumentWriter::with_capacity(64);
        out.append(name, value);
        out.finish()
    }
}

impl Connective {
    /// The operator's name.
    pub fn name(self) -> &'static str {
        match self {
            Connective::And => "$and",
            Connective::Or => "$or",
            Connective::Nor => "$nor",
        }
    }
}

impl<'a> Filters<'a> {
    /// The branches, in order.
    pub fn iter(self) -> impl Iterator<Item = &'a RawDocument> {
        raw::members(self.0).filter_map(RawBsonRef::as_document)
    }
}

impl<'a> Tests<'a> {
    /// The document of operators, unless the tests are implicit.
    pub fn operators(self) -> Option<&'a RawDocument> {
        let document = self.0.as_document()?;
        is_operator_document(document, false).then_some(document)
    }

    /// Each operator and its operand, with an implicit `$eq` or `$regex` made explicit.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, RawBsonRef<'a>)> {
        let operators = self.operators();
        let implicit = operators.is_none().then_some(match self.0 {
            RawBsonRef::RegularExpression(_) => ("$regex", self.0),
            value => ("$eq", value),
        });
        let explicit = operators.into_iter().flat_map(raw::elements);
        explicit.map(|it| (it.name, it.value())).chain(implicit)
    }
}

/// Writes the clauses of `filter`, with each path that has a `new_name` replaced by it.
pub(super) fn write_renamed(
    filter: &RawDocument,
    new_name: &dyn Fn(&str) -> Option<String>,
    out: &mut DocumentWriter,
) {
    for element in raw::elements(filter) {
        match Clause::of(&element) {
            Clause::Field(path, Tests(value)) if let Some(name) = new_name(path) => {
                out.append(&name, value);
            }
            Clause::Logical(connective, branches) => {
                let list = out.begin_array(connective.name());
                for (index, branch) in branches.iter().enumerate() {
                    let begun = out.begin_document(&index.to_string());
                    write_renamed(branch, new_name, out);
                    out.end(begun);
                }
                out.end(list);
            }
            _ => out.copy(&element),
        }
    }
}

fn add_conjuncts<'a>(filter: &'a RawDocument, found: &mut Vec<Clause<'a>>) {
    for clause in clauses(filter) {
        match clause {
            Clause::Logical(Connective::And, branches) => {
                branches.iter().for_each(|it| add_conjuncts(it, found));
            }
            other => found.push(other),
        }
    }
}

/// [`expects_array`] for the tests of a field. `below` is the rest of the path, if there is any.
fn tests_expect_array(tests: Tests<'_>, below: Option<&str>) -> bool {
    let is_array = |value| has_array(value, below);
    tests.iter().any(|test| match (test, below) {
        (("$all" | "$elemMatch" | "$size", _), None) => true,
        (("$elemMatch", RawBsonRef::Document(member)), Some(path)) => expects_array(member, path),
        (("$all", RawBsonRef::Array(all)), _) => {
            raw::members(all).any(|it| tests_expect_array(Tests(it), below))
        }
        (("$in" | "$nin", RawBsonRef::Array(all)), _) => raw::members(all).any(is_array),
        (("$not", negated), _) => tests_expect_array(Tests(negated), below),
        (("$eq" | "$ne", value), _) => is_array(value),
        _ => false,
    })
}

/// Whether `value` has an array at `path`, or is one if there is no path.
fn has_array(value: RawBsonRef<'_>, path: Option<&str>) -> bool {
    match (value, path.map(document::path::split_first)) {
        (_, None) => value.as_array().is_some(),
        (RawBsonRef::Array(members), _) => raw::members(members).any(|it| has_array(it, path)),
        (RawBsonRef::Document(fields), Some((name, rest))) => {
            raw::field(fields, name).is_some_and(|it| has_array(it, rest))
        }
        _ => false,
    }
}
