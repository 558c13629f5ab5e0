//! `$regex` with `$options`, and regular expressions as values.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::Edition;
use document::error::DocumentError;
use document::path::{self, Path};

use crate::filter::node::{Node, Operands, Predicate};
use crate::filter::path_bounds::KeyPattern;
use crate::filter::place::Operand;
use crate::filter::rank::Rank;
use crate::intervals::IndexBounds;
use crate::pattern::Pattern;

#[derive(Debug)]
struct Matches(Pattern);

/// Parses `{path: /pattern/options}`; `value` must be a regular expression.
pub(crate) fn regular_expression(
    path: &Path,
    value: RawBsonRef<'_>,
    edition: Edition,
) -> Result<Node, DocumentError> {
    let RawBsonRef::RegularExpression(regex) = value else {
        return Err(DocumentError::bad_value("not a regex"));
    };
    let pattern = Pattern::compile(regex.pattern.as_str(), regex.options.as_str(), edition)?;
    Ok(Node::Test(path.clone(), Arc::new(Matches(pattern))))
}

pub(super) fn parse(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    let (pattern, own_options) = match operand.value {
        RawBsonRef::String(pattern) => (pattern, ""),
        RawBsonRef::RegularExpression(regex) => (regex.pattern.as_str(), regex.options.as_str()),
        _ => return Err(DocumentError::bad_value("$regex has to be a string")),
    };
    let options = match path::field(operand.siblings, "$options") {
        None => own_options,
        Some(RawBsonRef::String(_)) if !own_options.is_empty() => {
            return Err(DocumentError::location(
                51075,
                "options set in both $regex and $options",
            ));
        }
        Some(RawBsonRef::String(options)) => options,
        Some(_) => return Err(DocumentError::bad_value("$options has to be a string")),
    };
    let pattern = Pattern::compile(pattern, options, operand.edition)?;
    Ok(Node::Test(operand.path.clone(), Arc::new(Matches(pattern))))
}

/// `$options` is not a condition itself; `$regex` reads it.
pub(super) fn parse_options(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    match path::field(operand.siblings, "$regex") {
        Some(_) => Ok(Node::Always(true)),
        None => Err(DocumentError::bad_value("$options needs a $regex")),
    }
}

impl Predicate for Matches {
    fn rank(&self) -> Rank {
        Rank::Regex
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        value.is_some_and(|value| self.0.matches(value))
    }

    fn index_bounds(&self) -> Option<IndexBounds> {
        Some(self.0.index_bounds())
    }

    fn requires_value(&self, allowed: Operands) -> bool {
        allowed == Operands::ScalarsAndPatterns
    }

    fn key_pattern(&self) -> Option<KeyPattern> {
        Some(KeyPattern::new(&self.0))
    }
}
