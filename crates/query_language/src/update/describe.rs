//! Describes an applied update for the oplog and change events.

use std::borrow::Cow;

use bson::raw::RawDocument;

use super::diff::Diff;
use super::operator::UpdateContext;
use super::rewrite::Surroundings;
use super::{Body, Update, tree};

impl Update {
    /// Describes how [`Update::apply`] turned `before` into `after`, given the same `context`.
    /// Costs no more than that call. `None` if the write is to be reported as a replacement, or if
    /// the operators wrote nothing.
    ///
    /// `generated` names the collection's timestamp and auto-increment fields: top-level fields
    /// that may have been set in `after` once the update was applied.
    pub fn diff(
        &self,
        before: &RawDocument,
        after: &RawDocument,
        context: &UpdateContext<'_>,
        generated: &[&str],
    ) -> Option<Diff> {
        let modifiers = match &self.body {
            Body::Replacement(_) => return None,
            Body::Pipeline(_) if before == after => return None,
            Body::Pipeline(_) => return Diff::between(before, after),
            Body::Modifiers(modifiers) => modifiers,
        };
        let fields = match context.matched_element.filter(|_| modifiers.positional) {
            Some(index) => {
                let fields =
                    tree::build(&modifiers.changes, Some(&index.to_string()), self.edition);
                Cow::Owned(fields.ok()?)
            }
            None => Cow::Borrowed(&modifiers.fields[..]),
        };
        let surroundings = Surroundings {
            document: before,
            filters: &modifiers.filters,
            places: &modifiers.requested.find(before),
            // The new values are taken from `after`, so no timestamps are used up here.
            context: &UpdateContext {
                timestamps: None,
                ..*context
            },
            edition: self.edition,
        };
        Diff::of_operators(&fields, surroundings, after, generated)
    }

    /// Whether the operators count as modifying a document even though [`Update::apply`] changed
    /// none of its bytes. An example is `$push` with `$sort` that leaves a sorted array as it is.
    pub fn rewrites(&self, document: &RawDocument, context: &UpdateContext<'_>) -> bool {
        matches!(self.body, Body::Modifiers(_))
            && self.diff(document, document, context, &[]).is_some()
    }
}
