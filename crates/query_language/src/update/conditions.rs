//! Filters inside updates, and their restrictions.

use bson::raw::RawDocument;
use document::{DocumentError, Edition, ErrorKind};

use crate::context::{Comparison, Context};
use crate::filter::Filter;
use crate::filter::syntax::{Clause, any_clause};

/// The comparison rules for conditions on array elements and other comparisons in an update. They
/// carry no time and no variables, and in `Edition::First` no collation.
pub(super) fn comparing(context: &Context) -> Comparison {
    let edition = context.edition();
    let collation = context.collation().cloned();
    Comparison::default()
        .in_edition(edition)
        .with_collation(collation.filter(|_| edition > Edition::First))
}

/// Parses a condition on array elements, which cannot refer to the enclosing document.
pub(super) fn condition_on_members(
    condition: &RawDocument,
    comparison: &Comparison,
) -> Result<Filter, DocumentError> {
    refuse_expression(condition, comparison)?;
    let filter = Filter::parse_in(condition, &Context::comparing(comparison.clone()))?;
    filter.check_no_text()?;
    Ok(filter)
}

pub(super) fn refuse_expression(
    condition: &RawDocument,
    comparison: &Comparison,
) -> Result<(), DocumentError> {
    match comparison.edition() > Edition::First && holds_expression(condition) {
        true => Err(DocumentError::new(
            ErrorKind::QueryFeatureNotAllowed,
            "$expr is not allowed in this context",
        )),
        false => Ok(()),
    }
}

/// Rejects `$expr` in the filter of an upsert, because the new document's fields cannot be derived
/// from it.
pub fn check_upsert_filter(filter: &RawDocument) -> Result<(), DocumentError> {
    match holds_expression(filter) {
        true => Err(DocumentError::new(
            ErrorKind::QueryFeatureNotAllowed,
            "$expr is not allowed in the query predicate for an upsert",
        )),
        false => Ok(()),
    }
}

fn holds_expression(filter: &RawDocument) -> bool {
    any_clause(filter, &|it| matches!(it, Clause::Expression(_)))
}
