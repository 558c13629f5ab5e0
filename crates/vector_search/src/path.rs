//! Finds the values at a dotted path. As in MongoDB's search indexes, and unlike in its queries, a
//! component is always a field name and never a position in an array.

use bson::raw::{RawBsonRef, RawDocument};
use document::raw;

/// The value at `path`, which must lead through documents only.
pub fn single_value<'d>(mut document: &'d RawDocument, mut path: &str) -> Option<RawBsonRef<'d>> {
    while let Some((name, rest)) = path.split_once('.') {
        document = raw::field(document, name)?.as_document()?;
        path = rest;
    }
    raw::field(document, path)
}

/// Visits every value at `path`. Arrays are traversed at any depth. An array at the end of the path
/// is visited itself, and so are its elements.
pub fn each_value<'d>(
    document: &'d RawDocument,
    path: &str,
    mut visit: impl FnMut(RawBsonRef<'d>),
) {
    each_below(RawBsonRef::Document(document), Some(path), &mut visit);
}

fn each_below<'d>(
    value: RawBsonRef<'d>,
    path: Option<&str>,
    visit: &mut impl FnMut(RawBsonRef<'d>),
) {
    if path.is_none() {
        visit(value);
    }
    match (value, path) {
        (RawBsonRef::Array(array), _) => {
            raw::sound_members(array).for_each(|member| each_below(member, path, visit));
        }
        (RawBsonRef::Document(document), Some(path)) => {
            let (name, rest) = path.split_once('.').unzip();
            if let Some(value) = raw::field(document, name.unwrap_or(path)) {
                each_below(value, rest, visit);
            }
        }
        _ => {}
    }
}
