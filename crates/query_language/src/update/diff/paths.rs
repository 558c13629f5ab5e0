//! A diff as the dotted paths of a change event's `updateDescription`.

use bson::raw::{RawBsonRef, RawDocument};
use document::difference::Difference;
use document::raw::{DocumentWriter, elements};
use document::validate::REQUEST_NESTING_MAX;

use crate::update::tree;

#[derive(Clone, Copy)]
struct Part<'d> {
    name: &'d str,
    in_array: bool,
}

/// The change at one path of a diff.
enum Leaf<'d> {
    Set(RawBsonRef<'d>),
    Removed,
    Truncated(i32),
}

/// The dotted paths, in the order of the diff.
pub(super) fn list(diff: &RawDocument) -> Difference {
    let (mut updated, mut ambiguous) = (DocumentWriter::new(), DocumentWriter::new());
    let (mut removed, mut truncated) = (Vec::new(), Vec::new());
    visit(diff, &mut Vec::new(), &mut |path, leaf| {
        let names: Vec<&str> = path.iter().map(|part| part.name).collect();
        let dotted = names.join(".");
        if is_ambiguous(path) {
            write_parts(&mut ambiguous, &dotted, path);
        }
        match leaf {
            Leaf::Set(value) => updated.append(&dotted, value),
            Leaf::Removed => removed.push(dotted),
            Leaf::Truncated(length) => truncated.push((dotted, length)),
        }
    });
    Difference {
        updated: updated.finish(),
        removed,
        truncated,
        ambiguous: ambiguous.finish(),
    }
}

/// The total length of the dotted paths, without building them.
pub(super) fn bytes(diff: &RawDocument) -> usize {
    let mut bytes = 0_usize;
    visit(diff, &mut Vec::new(), &mut |path, _| {
        bytes = bytes.saturating_add(path.iter().map(|part| part.name.len() + 1).sum());
    });
    bytes
}

fn visit<'d>(
    diff: &'d RawDocument,
    path: &mut Vec<Part<'d>>,
    on_leaf: &mut impl FnMut(&[Part<'d>], Leaf<'d>),
) {
    // No stored document is this deep, so only a corrupt record is cut short.
    if path.len() > REQUEST_NESTING_MAX {
        return;
    }
    let mut in_array = false;
    let mut sections: Vec<_> = elements(diff).collect();
    // `disambiguatedPaths` lists a document's removed fields after those that were set.
    if sections.first().is_some_and(|first| first.name == "d") {
        let end = sections
            .iter()
            .take_while(|it| !it.name.starts_with('s'))
            .count();
        sections[..end].rotate_left(1);
    }
    for section in sections {
        match (section.name.split_at_checked(1), section.value()) {
            (Some(("a", "")), _) => in_array = true,
            (Some(("l", "")), RawBsonRef::Int32(length)) => on_leaf(path, Leaf::Truncated(length)),
            (Some(("s", name)), RawBsonRef::Document(nested)) => {
                path.push(Part { name, in_array });
                visit(nested, path, on_leaf);
                path.pop();
            }
            (Some(("u", name)), value) if in_array => {
                path.push(Part { name, in_array });
                on_leaf(path, Leaf::Set(value));
                path.pop();
            }
            (Some((letter, "")), RawBsonRef::Document(fields)) => {
                for field in elements(fields) {
                    let name = field.name;
                    path.push(Part { name, in_array });
                    match letter {
                        "d" => on_leaf(path, Leaf::Removed),
                        _ => on_leaf(path, Leaf::Set(field.value())),
                    }
                    path.pop();
                }
            }
            _ => {}
        }
    }
}

/// Whether a field's name contains a dot or could be taken for an array index.
fn is_ambiguous(path: &[Part<'_>]) -> bool {
    let is_index = |name: &str| name == "0" || tree::is_numeric(name) && !name.starts_with('0');
    path.iter().enumerate().any(|(depth, part)| {
        !part.in_array && (part.name.contains('.') || depth > 0 && is_index(part.name))
    })
}

/// Writes one field of `disambiguatedPaths`, with names as strings and array indexes as numbers.
fn write_parts(out: &mut DocumentWriter, dotted: &str, path: &[Part<'_>]) {
    out.open_array(dotted);
    for part in path {
        match part.name.parse() {
            Ok(index) if part.in_array => out.push_i32(index),
            _ => out.push_string(part.name),
        }
    }
    out.close();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrupt_diff_cannot_overflow_the_stack() {
        let mut diff = DocumentWriter::new();
        (0..100_000).for_each(|_| diff.open_document("sa"));
        (0..100_000).for_each(|_| diff.close());
        assert!(list(&diff.finish()).updated.is_empty());
    }
}
