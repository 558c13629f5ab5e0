//! `$text`: a search with the collection's text index.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::text::{TextExpression, TextSearch, check_search_cost};
use document::{DocumentError, Edition};

use crate::filter::node::Node;
use crate::filter::place::{Level, Place};
use crate::filter::text_condition::TextCondition;

pub(super) fn parse(value: RawBsonRef<'_>, place: Place<'_>) -> Result<Node, DocumentError> {
    if place.level != Level::Document {
        return Err(DocumentError::bad_value(
            "$text can only be applied to the top-level document",
        ));
    }
    let expression = TextExpression::parse(value)?;
    let rules = place.context.text();
    let stemming_cost = expression.stemming_cost(rules.map(Arc::as_ref));
    // A logged statement must replay at any cost, so the write planner checks the frozen editions.
    if rules.is_some() && place.context.edition() > Edition::LAST_FROZEN {
        check_search_cost(stemming_cost)?;
    }
    let search = rules.map(|rules| Arc::new(TextSearch::new(&expression, rules)));
    Ok(Node::Text(Arc::new(TextCondition {
        search,
        stemming_cost,
    })))
}
