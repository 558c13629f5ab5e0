//! `$text`: a search with the collection's text index.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::DocumentError;
use document::text::{TextExpression, TextSearch};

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
    let search = rules.map(|rules| Arc::new(TextSearch::new(&expression, rules)));
    Ok(Node::Text(Box::new(TextCondition { search })))
}
