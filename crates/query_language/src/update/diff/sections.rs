//! Encodes the sections of a diff in the order that MongoDB requires.

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use document::raw::{DocumentWriter, Element};

/// The diff of one document, before it is encoded.
#[derive(Default)]
pub(super) struct Sections<'a> {
    pub removed: Vec<&'a str>,
    pub updated: Vec<(&'a str, RawBsonRef<'a>)>,
    pub inserted: Vec<(&'a str, RawBsonRef<'a>)>,
    pub nested: Vec<(&'a str, RawDocumentBuf)>,
}

impl Sections<'_> {
    pub(super) fn encode(self) -> RawDocumentBuf {
        let mut out = DocumentWriter::with_capacity(64);
        if !self.removed.is_empty() {
            let section = out.begin_document("d");
            for name in self.removed {
                out.bool(name, false);
            }
            out.end(section);
        }
        for (letter, fields) in [("u", self.updated), ("i", self.inserted)] {
            if !fields.is_empty() {
                let section = out.begin_document(letter);
                for (name, value) in fields {
                    out.append(name, value);
                }
                out.end(section);
            }
        }
        for (name, diff) in self.nested {
            out.document(&format!("s{name}"), &diff);
        }
        out.finish()
    }
}

pub(super) fn begin_array_diff() -> DocumentWriter {
    let mut out = DocumentWriter::with_capacity(64);
    out.bool("a", true);
    out
}

pub(super) fn name_and_value(element: Element<'_>) -> (&str, RawBsonRef<'_>) {
    (element.name, element.value())
}

/// Compares type and bytes, so that a NaN equals itself and 1 differs from 1.0.
pub(super) fn is_identical(left: &Element<'_>, right: &Element<'_>) -> bool {
    left.kind() == right.kind() && left.value_bytes() == right.value_bytes()
}
