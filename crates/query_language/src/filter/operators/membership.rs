//! `$in` and `$nin`. Listed values are found by binary search; regular expressions are tried in
//! turn.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef};
use document::collation::{CollatedValue, Collation, collated, holds_strings};
use document::error::DocumentError;
use document::order;

use crate::filter::node::{Node, Operands, Predicate, is_scalar, sort_distinct};
use crate::filter::place::{Operand, is_operator_document};
use crate::filter::rank::Rank;
use crate::intervals::{self, IndexBounds};
use crate::pattern::Pattern;

#[derive(Debug)]
struct In {
    /// The listed values other than regular expressions: collated, ascending and distinct.
    values: Vec<RawBson>,
    /// Set if any value contains strings.
    collation: Option<Collation>,
    /// The length of the longest string in `values`.
    string_bytes_max: usize,
    patterns: Vec<Pattern>,
    has_null: bool,
    /// The original operand, if there is only one value.
    only_value: Option<RawBson>,
}

pub(super) fn parse_in(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    let RawBsonRef::Array(members) = operand.value else {
        return Err(DocumentError::bad_value(format!(
            "{} needs an array",
            operand.name
        )));
    };
    let mut values = Vec::new();
    let mut patterns = Vec::new();
    let mut has_strings = false;
    let mut first_value = None;
    for member in members {
        match member? {
            RawBsonRef::Document(document) if is_operator_document(document, false) => {
                return Err(DocumentError::bad_value("cannot nest $ under $in"));
            }
            RawBsonRef::Undefined => {
                return Err(DocumentError::bad_value(
                    "InMatchExpression equality cannot be undefined",
                ));
            }
            RawBsonRef::RegularExpression(regex) => {
                patterns.push(Pattern::compile(
                    regex.pattern.as_str(),
                    regex.options.as_str(),
                    operand.edition,
                )?);
            }
            value => {
                first_value.get_or_insert(value);
                has_strings |= holds_strings(value);
                values.push(collated(operand.collation, value).into_owned());
            }
        }
    }
    sort_distinct(&mut values);
    let has_null = values.contains(&RawBson::Null);
    let is_only = values.len() == 1 && patterns.is_empty();
    Ok(Node::Test(
        operand.path.clone(),
        Arc::new(In {
            string_bytes_max: values
                .iter()
                .filter_map(RawBson::as_str)
                .map(str::len)
                .max()
                .unwrap_or(0),
            values,
            collation: operand.collation.filter(|_| has_strings).cloned(),
            patterns,
            has_null,
            only_value: first_value.filter(|_| is_only).map(RawBson::from),
        }),
    ))
}

pub(super) fn parse_nin(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    parse_in(operand).map(Node::not)
}

impl Predicate for In {
    fn rank(&self) -> Rank {
        match (self.values.len(), self.patterns.len()) {
            (1, 0) => Rank::Equal,
            (0, 1) => Rank::Regex,
            _ => Rank::In,
        }
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        match value {
            None | Some(RawBsonRef::Undefined) => self.has_null,
            Some(value) => {
                let seen = match &self.collation {
                    Some(collation) => collation.of_prefix(value, self.string_bytes_max),
                    None => CollatedValue::Same(value),
                };
                self.values
                    .binary_search_by(|member| {
                        order::compare(member.as_raw_bson_ref(), seen.as_ref())
                    })
                    .is_ok()
                    || self.patterns.iter().any(|pattern| pattern.matches(value))
            }
        }
    }

    fn index_bounds(&self) -> Option<IndexBounds> {
        if self.collation.is_some() && !self.patterns.is_empty() {
            return None; // patterns need the original strings, not collation keys
        }
        let of_values = self
            .values
            .iter()
            .map(|value| intervals::equal_to(value.as_raw_bson_ref()));
        let of_patterns = self.patterns.iter().map(Pattern::index_bounds);
        let mut exact = true;
        let mut intervals = Vec::new();
        for mut bounds in of_values.chain(of_patterns) {
            exact &= bounds.exact;
            intervals.append(&mut bounds.intervals);
        }
        Some(intervals::union(intervals, exact))
    }

    fn requires_value(&self, allowed: Operands) -> bool {
        (self.patterns.is_empty() || allowed == Operands::ScalarsAndPatterns)
            && self.values.iter().all(|it| is_scalar(it.as_raw_bson_ref()))
    }

    fn only_value(&self) -> Option<RawBsonRef<'_>> {
        self.only_value.as_ref().map(RawBson::as_raw_bson_ref)
    }

    fn one_of(&self) -> Option<Vec<RawBsonRef<'_>>> {
        (self.patterns.is_empty() && self.collation.is_none())
            .then(|| self.values.iter().map(RawBson::as_raw_bson_ref).collect())
    }

    fn collation(&self) -> Option<&Collation> {
        self.collation.as_ref()
    }
}
