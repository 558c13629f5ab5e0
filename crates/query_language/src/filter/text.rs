//! Placement rules of `$text` in a filter: at most one, and never negated.

use std::sync::Arc;

use bson::RawDocument;
use document::{DocumentError, ErrorKind};

use super::node::Node;
use super::text_condition::TextCondition;
use super::{Disjunct, Filter};
use crate::context::{Context, NearSource, TextScores};

/// Returns whether the filter has a `$text`. Like MongoDB, rejects a repeated or negated `$text`.
pub(super) fn check(root: &Node) -> Result<bool, DocumentError> {
    let mut found = Vec::new();
    collect(root, false, &mut found);
    if found.iter().any(|(_, negated)| *negated) {
        return Err(DocumentError::bad_value(
            "text expression not allowed in nor",
        ));
    }
    if found.len() > 1 {
        return Err(DocumentError::bad_value("Too many text expressions"));
    }
    Ok(!found.is_empty())
}

/// Whether `root` has a `$text`.
pub(super) fn occurs_in(root: &Node) -> bool {
    let mut found = Vec::new();
    collect(root, false, &mut found);
    !found.is_empty()
}

fn collect<'n>(node: &'n Node, negated: bool, found: &mut Vec<(&'n TextCondition, bool)>) {
    match node {
        Node::Text(condition) => found.push((condition, negated)),
        Node::And(nodes) => {
            for node in nodes {
                collect(node, negated, found);
            }
        }
        Node::Or(branches) => {
            for node in branches.iter() {
                collect(node, negated, found);
            }
        }
        Node::Not(node) => collect(node, true, found),
        Node::Test(..)
        | Node::EqualitySet(_)
        | Node::Always(_)
        | Node::Expression(_)
        | Node::Custom(_) => {}
    }
}

/// Like [`Node::matches`], for a document that was found in the text index under a search term.
pub(super) fn matches_indexed(node: &Node, document: &RawDocument) -> Result<bool, DocumentError> {
    match node {
        Node::And(nodes) => {
            let mut outcomes = nodes.iter().map(|node| matches_indexed(node, document));
            outcomes.find(|it| *it != Ok(true)).unwrap_or(Ok(true))
        }
        Node::Text(text) => match text.search() {
            Some(search) => Ok(search.matches_indexed(document)),
            None => node.matches(document),
        },
        _ => node.matches(document),
    }
}

impl Filter {
    /// Adapts the filter to documents that were found in the text index under a search term:
    /// [`Filter::try_matches`] then skips the check that a document contains a term.
    pub fn behind_text_index(mut self) -> Filter {
        self.is_behind_text_index = true;
        self
    }

    /// The `$text` condition, at any depth.
    pub fn text(&self) -> Option<&TextCondition> {
        if !self.has_text {
            return None;
        }
        let mut found = Vec::new();
        collect(&self.root, false, &mut found);
        found.first().map(|(condition, _)| *condition)
    }

    /// Rejects `$text` and `$near`, for filters that are evaluated without an index.
    pub fn check_no_text(&self) -> Result<(), DocumentError> {
        match self.text() {
            None => self.check_no_near(),
            Some(_) => Err(DocumentError::new(
                ErrorKind::QueryFeatureNotAllowed,
                "$text is not allowed in this context",
            )),
        }
    }

    /// Whether every match must satisfy `$text`.
    pub fn needs_text(&self) -> bool {
        self.conjuncts().into_iter().any(is_text)
    }
}

impl Context {
    /// The context for the results of `filter`: `$text` provides scores, and `$near` distances.
    pub fn scored_by(self, filter: &Filter) -> Context {
        let near = filter.near().cloned();
        self.with_near_source(near.map_or(NearSource::None, NearSource::Of))
            .with_scores(match filter.text() {
                None => TextScores::None,
                Some(text) => text.search().map_or(TextScores::NoIndex, |search| {
                    TextScores::Of(Arc::clone(search))
                }),
            })
    }
}

impl Disjunct<'_> {
    /// Whether every match of this branch must satisfy `$text`.
    pub fn needs_text(&self) -> bool {
        self.nodes().any(is_text)
    }
}

fn is_text(node: &Node) -> bool {
    matches!(node, Node::Text(_))
}
