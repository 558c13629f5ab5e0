//! The changes that an update made to a document, in the format of MongoDB's `$v: 2` oplog entries.
//!
//! A diff is nested like the document, so its size is linear in what was written:
//!
//! ```text
//! document   d: {name: false}   u: {name: value}   i: {name: value}   s<name>: diff
//!            removed            overwritten        appended           changed inside
//! array      a: true   l: new length   u<index>: value   s<index>: diff
//! ```
//!
//! Operators report the paths that they wrote (`operators`). Only pipelines are described by
//! comparing two documents (`comparison`). Change events list dotted paths instead (`paths`).

mod comparison;
mod operators;
mod paths;
mod sections;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use document::difference::Difference;
use document::raw::elements;
use document::validate::DOCUMENT_BYTES_MAX;

use super::rewrite::Surroundings;
use super::tree::Node;
use sections::{Sections, name_and_value};

/// The bytes of dotted paths allowed per byte of a diff. Each path repeats the names of its
/// parents, so the paths can be much larger than the diff.
const PATH_BYTES_PER_DIFF_BYTE: usize = 16;
/// Bytes of dotted paths that any diff may use in addition.
const PATH_BYTES_MIN: usize = 16 << 10;

/// The `diff` of an oplog entry.
#[derive(Debug, Clone, PartialEq)]
pub struct Diff(RawDocumentBuf);

impl Diff {
    /// Wraps a result of [`Diff::as_document`].
    pub fn from_document(document: RawDocumentBuf) -> Diff {
        Diff(document)
    }

    /// The nested form.
    pub fn as_document(&self) -> &RawDocument {
        &self.0
    }

    /// Compares two documents; `None` unless the diff is smaller than `after`.
    pub fn between(before: &RawDocument, after: &RawDocument) -> Option<Diff> {
        comparison::diff(before, after).map(|diff| Diff(diff).with_bounded_paths(after))
    }

    /// The dotted paths, in the order of the diff.
    pub fn paths(&self) -> Difference {
        paths::list(&self.0)
    }

    /// The diff of the operators in `fields`; `None` if they wrote nothing.
    pub(super) fn of_operators(
        fields: &[(String, Node)],
        of: Surroundings<'_>,
        after: &RawDocument,
        generated: &[&str],
    ) -> Option<Diff> {
        operators::diff(fields, of, after, generated).map(|it| Diff(it).with_bounded_paths(after))
    }

    /// Keeps the size of a change event linear, by reporting top-level fields whole if necessary.
    fn with_bounded_paths(self, after: &RawDocument) -> Diff {
        let budget = PATH_BYTES_MIN + PATH_BYTES_PER_DIFF_BYTE * self.0.as_bytes().len();
        if paths::bytes(&self.0) <= budget.min(DOCUMENT_BYTES_MAX) {
            return self;
        }
        let mut sections = Sections::default();
        let mut nested = BTreeSet::new();
        for section in elements(&self.0) {
            let fields = section.value().as_document().into_iter().flat_map(elements);
            match section.name {
                "d" => sections.removed.extend(fields.map(|field| field.name)),
                "u" => sections.updated.extend(fields.map(name_and_value)),
                "i" => sections.inserted.extend(fields.map(name_and_value)),
                name => nested.extend(name.strip_prefix('s')),
            }
        }
        let whole = elements(after).filter(|field| nested.remove(field.name));
        sections.updated.extend(whole.map(name_and_value));
        Diff(sections.encode())
    }
}
