//! The candidate sort keys of a document when a path has a numeric component, such as `a.0`.
//!
//! They differ from the document's index keys, whose stored form cannot change, in two ways. An
//! array that a path selects by position counts as one value. And an array counts as parallel to
//! another even if only one of its elements is selected.

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::path::{array_position, field, member, split_first};
use document::{DocumentError, raw, work};

/// Visits each combination of values, one value per path.
pub(super) fn each_tuple<'a>(
    document: &'a RawDocument,
    paths: impl Iterator<Item = &'a str>,
    visit: &mut dyn FnMut(Vec<RawBsonRef<'a>>),
) -> Result<(), DocumentError> {
    let root = Some(RawBsonRef::Document(document));
    let slots: Vec<_> = paths.map(|path| follow(root, Some(path))).collect();
    expand(&slots, visit)
}

pub(super) fn parallel_arrays() -> DocumentError {
    DocumentError::bad_value("cannot sort with keys that are parallel arrays")
}

#[derive(Clone, Copy)]
enum Slot<'a> {
    Value(RawBsonRef<'a>),
    /// An array, and the rest of the path below it.
    Array(&'a RawArray, Option<&'a str>),
}

/// Follows `path` through documents, up to its end or the first array.
fn follow<'a>(mut value: Option<RawBsonRef<'a>>, mut path: Option<&'a str>) -> Slot<'a> {
    loop {
        match (value, path) {
            (Some(RawBsonRef::Array(array)), _) => return Slot::Array(array, path),
            (Some(value), None) => return Slot::Value(value),
            (Some(RawBsonRef::Document(document)), Some(rest)) => {
                let (name, below) = split_first(rest);
                (value, path) = (field(document, name), below);
            }
            _ => return Slot::Value(RawBsonRef::Null),
        }
    }
}

/// Visits each tuple of values that the slots expand to. The nesting of the document bounds the
/// recursion.
fn expand<'a>(
    slots: &[Slot<'a>],
    visit: &mut dyn FnMut(Vec<RawBsonRef<'a>>),
) -> Result<(), DocumentError> {
    let (mut values, mut arrays) = (Vec::new(), Vec::new());
    for slot in slots {
        match *slot {
            Slot::Value(value) => values.push(value),
            Slot::Array(array, _) => arrays.push(array),
        }
    }
    let Some(array) = arrays.pop() else {
        visit(values);
        return Ok(());
    };
    let is_same = |other: &&RawArray| std::ptr::eq(other.as_bytes(), array.as_bytes());
    if !arrays.iter().all(is_same) {
        return Err(parallel_arrays());
    }
    let fixed = slots.iter().map(|slot| fixed(*slot));
    let fixed = fixed.collect::<Result<Vec<_>, _>>()?;
    let mut elements = raw::members(array);
    let first = elements.next();
    let varies = fixed.iter().any(Option::is_none);
    for element in std::iter::once(first).chain(elements.take_while(|_| varies).map(Some)) {
        work::charge_steps(1)?;
        let entered = slots.iter().zip(&fixed);
        let entered = entered.map(|(slot, fixed)| fixed.unwrap_or_else(|| enter(*slot, element)));
        expand(&entered.collect::<Vec<_>>(), visit)?;
    }
    Ok(())
}

/// Resolves a slot that does not depend on the current array element: a plain value, or a path that
/// selects an element by position. `None` for other slots.
fn fixed(slot: Slot<'_>) -> Result<Option<Slot<'_>>, DocumentError> {
    let (array, (name, below)) = match slot {
        Slot::Value(_) => return Ok(Some(slot)),
        Slot::Array(_, None) => return Ok(None),
        Slot::Array(array, Some(rest)) => (array, split_first(rest)),
    };
    let Some(selected) = array_position(name).and_then(|position| member(array, position)) else {
        return Ok(None);
    };
    let mut documents = raw::members(array).filter_map(RawBsonRef::as_document);
    if documents.any(|document| field(document, name).is_some()) {
        let message = format!("Ambiguous field name found in array, field: '{name}'");
        return Err(DocumentError::location(16746, message));
    }
    Ok(Some(match (selected, below) {
        (RawBsonRef::Array(inner), None) if inner.is_empty() => Slot::Value(RawBsonRef::Undefined),
        (_, None) => Slot::Value(selected),
        (_, Some(_)) => follow(Some(selected), below),
    }))
}

/// Continues the slot's path in one `element` of its array; `element` is `None` if the array is
/// empty.
fn enter<'a>(slot: Slot<'a>, element: Option<RawBsonRef<'a>>) -> Slot<'a> {
    match (slot, element) {
        (Slot::Value(_), _) => slot,
        (Slot::Array(_, None), _) => Slot::Value(element.unwrap_or(RawBsonRef::Undefined)),
        (Slot::Array(_, rest), Some(RawBsonRef::Document(_))) => follow(element, rest),
        (Slot::Array(..), _) => Slot::Value(RawBsonRef::Null),
    }
}
