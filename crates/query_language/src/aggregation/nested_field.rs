//! Dotted paths as `$lookup`, `$graphLookup` and `$unwind` read and write them, which differs from
//! both filters and `$addFields`.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::path::{self, Path, array_position, split_first};
use document::raw::{self, DocumentWriter};

use crate::expression::bytes_of;

/// A copy of `document` with `value` at `path`, or without that field if `value` is `None`. An
/// intermediate value that is not a document, even an array, is replaced by a document.
pub(super) fn with_field(
    document: &RawDocument,
    path: &Path,
    value: Option<RawBsonRef<'_>>,
) -> RawDocumentBuf {
    // The capacity excludes the replaced value, which may be most of the document.
    let replaced = path.get(document).map_or(0, bytes_of);
    let kept = document.as_bytes().len().saturating_sub(replaced);
    let mut out = DocumentWriter::with_capacity(kept + value.map_or(0, bytes_of) + 64);
    write(Some(document), path.as_str(), value, &mut out);
    out.finish()
}

/// The values that a join reads from `path`. An intermediate array is traversed unless the next
/// path component is an array index, an array at the end of the path contributes its members, and a
/// missing field contributes nothing.
pub(super) fn join_values<'d>(document: &'d RawDocument, path: &Path) -> Vec<RawBsonRef<'d>> {
    let mut found = Vec::new();
    collect(document.into(), Some(path.as_str()), &mut found);
    found
}

fn write(
    document: Option<&RawDocument>,
    path: &str,
    value: Option<RawBsonRef<'_>>,
    out: &mut DocumentWriter,
) {
    let (name, below) = split_first(path);
    let mut rest = document.into_iter().flat_map(raw::elements);
    let mut existing = None;
    for element in rest.by_ref() {
        if element.name == name {
            existing = Some(element);
            break;
        }
        out.copy(&element);
    }
    match (below, value) {
        (Some(below), _) => {
            let begun = out.begin_document(name);
            let inner = existing.and_then(|element| element.value().as_document());
            write(inner, below, value, out);
            out.end(begun);
        }
        (None, Some(value)) => out.append(name, value),
        (None, None) => {}
    }
    for element in rest {
        out.copy(&element);
    }
}

fn collect<'d>(value: RawBsonRef<'d>, path: Option<&str>, found: &mut Vec<RawBsonRef<'d>>) {
    let Some((name, below)) = path.map(split_first) else {
        match value {
            RawBsonRef::Array(array) => found.extend(raw::members(array)),
            single => found.push(single),
        }
        return;
    };
    let next = match (value, array_position(name)) {
        (RawBsonRef::Document(document), _) => raw::field(document, name),
        (RawBsonRef::Array(array), Some(position)) => path::member(array, position),
        (RawBsonRef::Array(array), None) => {
            for member in raw::members(array).filter(|member| member.as_document().is_some()) {
                collect(member, path, found);
            }
            None
        }
        _ => None,
    };
    if let Some(next) = next {
        collect(next, below, found);
    }
}
