//! `$near` in a filter: there is one at most, and every match satisfies it.
//!
//! As a condition it only bounds the distance. The order comes from the planner, so it is rejected
//! wherever a filter does not select the documents of a collection.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::{DocumentError, Edition};

use super::node::{Condition, Node};
use super::place::{Level, Place};
use crate::near::{self, Near};

impl Condition for Arc<Near> {
    fn holds(&self, document: &RawDocument) -> bool {
        self.nearest(document)
            .is_some_and(|nearest| self.distances().contains(&nearest.distance))
    }

    fn near(&self) -> Option<&Arc<Near>> {
        Some(self)
    }
}

/// `path: value` in a document of conditions, if that is a `$near`.
pub(super) fn parse(
    path: &str,
    value: RawBsonRef<'_>,
    place: Place<'_>,
) -> Result<Option<Node>, DocumentError> {
    let is_allowed = place.level == Level::Document && place.context.edition() >= Edition::Third;
    let Some(operators) = value.as_document().filter(|_| is_allowed) else {
        return Ok(None);
    };
    let near = Near::parse(path, operators, place.context.edition())?;
    Ok(near.map(|near| Node::Custom(Box::new(Arc::new(near)))))
}

/// The `$near` of a filter. Fails for several, and for one below `$or` or `$nor`.
pub(super) fn find(root: &Node) -> Result<Option<Arc<Near>>, DocumentError> {
    let mut found = Vec::new();
    collect(root, true, &mut found);
    match found[..] {
        [] => Ok(None),
        [(near, true)] => Ok(Some(Arc::clone(near))),
        [(_, false)] => Err(near::not_top_level()),
        _ => Err(DocumentError::bad_value("Too many geoNear expressions")),
    }
}

fn collect<'n>(node: &'n Node, is_top_level: bool, found: &mut Vec<(&'n Arc<Near>, bool)>) {
    match node {
        Node::Custom(condition) => found.extend(condition.near().map(|it| (it, is_top_level))),
        Node::And(nodes) => {
            for node in nodes {
                collect(node, is_top_level, found);
            }
        }
        Node::Or(branches) => {
            for node in branches.iter() {
                collect(node, is_top_level && branches.len() == 1, found);
            }
        }
        Node::Not(node) => collect(node, false, found),
        _ => {}
    }
}
