//! `$near` in a filter. A filter may have at most one, and every match must satisfy it.
//!
//! As a condition, `$near` only bounds the distance; the planner orders the results. It is
//! therefore rejected in filters that do not select documents from a collection.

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

/// Parses the condition `path: value` if it is a `$near`; otherwise returns `None`.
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
    Ok(near.map(|near| Node::Custom(Arc::new(Arc::new(near)))))
}

/// Finds the `$near` of a filter. Fails if there are several, or if it is below `$or` or `$nor`.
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
