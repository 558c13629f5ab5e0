//! Finds the array element that a query matched, for log entries of the first edition.

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::Edition;
use document::raw::{self, DocumentWriter, elements};

use crate::context::Context;
use crate::filter::Filter;

/// The position of the matched array element under the first edition's rules, where an element that
/// a path names by position counts like any other. The last condition that yields a position wins.
/// Later editions use [`Filter::matched_element`].
pub fn matched_element_of_first_edition(
    query: &RawDocument,
    document: &RawDocument,
) -> Option<usize> {
    let mut last = None;
    for condition in elements(query) {
        match (condition.name, condition.value()) {
            ("$and", RawBsonRef::Array(conjuncts)) => {
                let conjuncts = raw::members(conjuncts).filter_map(RawBsonRef::as_document);
                for conjunct in conjuncts {
                    last = matched_element_of_first_edition(conjunct, document).or(last);
                }
            }
            (path, _) if path.starts_with('$') => {}
            (path, value) => last = first_match(path, value, document).or(last),
        }
    }
    last
}

/// Tests each element of the first array on `path`, as a single-element array at that path.
fn first_match(path: &str, condition: RawBsonRef<'_>, document: &RawDocument) -> Option<usize> {
    let (names, array) = first_array(path, document)?;
    let mut query = DocumentWriter::with_capacity(64);
    query.append(path, condition);
    let context = Context::none().in_edition(Edition::First);
    let filter = Filter::parse_in(&query.finish(), &context).ok()?;
    raw::members(array).position(|member| filter.matches(&wrap_member(&names, member)))
}

fn first_array<'a>(
    path: &'a str,
    document: &'a RawDocument,
) -> Option<(Vec<&'a str>, &'a RawArray)> {
    let mut names = Vec::new();
    let mut current = document;
    for name in path.split('.') {
        names.push(name);
        match current.get(name).ok().flatten()? {
            RawBsonRef::Array(array) => return Some((names, array)),
            RawBsonRef::Document(embedded) => current = embedded,
            _ => return None,
        }
    }
    None
}

/// A document with only a single-element array at the path.
fn wrap_member(names: &[&str], member: RawBsonRef<'_>) -> RawDocumentBuf {
    let (array, outer) = names
        .split_last()
        .expect("a path has one component at least");
    let mut writer = DocumentWriter::with_capacity(128);
    let begun: Vec<_> = outer
        .iter()
        .map(|name| writer.begin_document(name))
        .collect();
    let members = writer.begin_array(array);
    writer.append("0", member);
    writer.end(members);
    for document in begun.into_iter().rev() {
        writer.end(document);
    }
    writer.finish()
}
