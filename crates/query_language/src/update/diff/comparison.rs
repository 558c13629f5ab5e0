//! The diff of two documents, for pipeline updates.
//!
//! Fields are matched in order: from the first field that is out of place, all later ones count as
//! appended, so that applying the diff restores the order. A value is reported whole unless its
//! diff is smaller.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::raw::{Element, array_as_document, elements};

use super::sections::{Sections, begin_array_diff, is_identical, name_and_value};

/// The overhead of an oplog entry around a diff, as MongoDB counts it.
const ENVELOPE_BYTES: usize = 15;

/// The diff from `before` to `after`; `None` unless an oplog entry with the diff is smaller than
/// one with the whole of `after`.
pub(super) fn diff(before: &RawDocument, after: &RawDocument) -> Option<RawDocumentBuf> {
    let diff = of_documents(before, after);
    (diff.as_bytes().len() + ENVELOPE_BYTES < after.as_bytes().len()).then_some(diff)
}

fn of_documents(before: &RawDocument, after: &RawDocument) -> RawDocumentBuf {
    let mut sections = Sections::default();
    let mut skipped = BTreeSet::new();
    let mut new_fields = elements(after).peekable();
    for old in elements(before) {
        if new_fields.peek().is_none() {
            sections.removed.push(old.name);
            continue;
        }
        let Some(new) = new_fields.next_if(|new| new.name == old.name) else {
            skipped.insert(old.name);
            continue;
        };
        if is_identical(&old, &new) {
            continue;
        }
        match nested(&old, &new) {
            Some(diff) => sections.nested.push((new.name, diff)),
            None => sections.updated.push(name_and_value(new)),
        }
    }
    for new in new_fields {
        skipped.remove(new.name);
        sections.inserted.push(name_and_value(new));
    }
    sections.removed.extend(skipped);
    sections.encode()
}

fn of_arrays(before: &RawArray, after: &RawArray) -> RawDocumentBuf {
    let mut out = begin_array_diff();
    let [before, after] = [before, after].map(array_as_document);
    let length = elements(after).count();
    if elements(before).nth(length).is_some() {
        out.i32("l", i32::try_from(length).unwrap_or(i32::MAX));
    }
    let mut old_elements = elements(before).fuse();
    for (index, new) in elements(after).enumerate() {
        let old = old_elements.next();
        if old.as_ref().is_some_and(|old| is_identical(old, &new)) {
            continue;
        }
        match old.and_then(|old| nested(&old, &new)) {
            Some(diff) => out.document(&format!("s{index}"), &diff),
            None => out.append(&format!("u{index}"), new.value()),
        }
    }
    out.finish()
}

/// The diff of two containers of the same type, if it is smaller than the new one.
fn nested(old: &Element<'_>, new: &Element<'_>) -> Option<RawDocumentBuf> {
    let diff = match (old.value(), new.value()) {
        (RawBsonRef::Document(old), RawBsonRef::Document(new)) => of_documents(old, new),
        (RawBsonRef::Array(old), RawBsonRef::Array(new)) => of_arrays(old, new),
        _ => return None,
    };
    (diff.as_bytes().len() < new.value_bytes().len()).then_some(diff)
}
