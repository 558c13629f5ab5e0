//! How a write to one document is described, before and after it is recorded.

use std::borrow::Cow;

use bson::RawDocument;
use document::difference::Difference;
use query_language::update::Diff;

/// The fields of a recorded update.
#[derive(Debug, Clone, PartialEq)]
pub enum UpdateDescription {
    /// The diff of the fields that the update wrote.
    Diff(Diff),
    /// How the old and new documents differ, as recorded before the third edition.
    Paths(Box<Difference>),
}

impl UpdateDescription {
    /// The dotted paths that a change event lists.
    pub fn paths(&self) -> Cow<'_, Difference> {
        match self {
            UpdateDescription::Diff(diff) => Cow::Owned(diff.paths()),
            UpdateDescription::Paths(paths) => Cow::Borrowed(paths),
        }
    }
}

/// A write that has passed all checks.
pub(crate) enum DocumentWrite<'d> {
    Insert(&'d RawDocument),
    /// The document before and after.
    Update(&'d RawDocument, &'d RawDocument, UpdateForm),
    Delete(&'d RawDocument),
}

/// How a change of an existing document is reported.
pub(crate) enum UpdateForm {
    Replacement,
    Diff(Diff),
    /// The changed paths are found by comparing the two documents, as before the third edition.
    Compared,
}
