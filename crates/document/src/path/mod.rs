//! Dotted paths: the values of a document that a filter matches against, and that an index stores.
//!
//! Matching traverses arrays implicitly: each element that is a document is searched for the rest
//! of the path, and a numeric component also selects an element by position. Directly nested arrays
//! are entered only by position. [`index_keys`] and related functions implement the corresponding
//! traversal for indexes.

mod index;
mod key_set;
#[cfg(test)]
mod tests;
mod value_type;

pub use index::{
    KeyRules, each_index_tuple, index_keys, index_keys_by, index_keys_in, index_tuples,
    index_values,
};
pub use key_set::{KeySet, LongKeyBudget};

use bson::raw::{RawArray, RawBsonRef, RawDocument};

use crate::{raw, work};

/// A dotted path such as `a.b.0`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Path {
    text: String,
}

/// How matching treats an array at the end of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeafArrays {
    /// Visit each member, then the array itself.
    Traverse,
    /// Visit the array itself only.
    Whole,
}

impl Path {
    /// Every string is a valid path; empty components name fields with empty names.
    pub fn parse(text: impl Into<String>) -> Path {
        Path { text: text.into() }
    }

    /// The dotted path as text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The names between the dots.
    pub fn components(&self) -> impl DoubleEndedIterator<Item = &str> + Clone {
        self.text.split('.')
    }

    /// Whether a component after the first could name a member of an array by position.
    pub fn has_positions(&self) -> bool {
        self.components()
            .skip(1)
            .any(|component| array_position(component).is_some())
    }

    /// Calls `visit` with each value that a filter tests at this path (`None` for a missing field),
    /// and returns true as soon as `visit` does. An array in the middle of the path yields no value
    /// if it has no element in which the path can continue.
    pub fn any<'d>(
        &self,
        document: &'d RawDocument,
        leaf_arrays: LeafArrays,
        visit: &mut dyn FnMut(Option<RawBsonRef<'d>>) -> bool,
    ) -> bool {
        Traversal { leaf_arrays, visit }.document(document, &self.text)
    }

    /// All values that [`Path::any`] visits with leaf arrays traversed.
    pub fn values<'d>(&self, document: &'d RawDocument) -> Vec<Option<RawBsonRef<'d>>> {
        let mut values = Vec::new();
        self.any(document, LeafArrays::Traverse, &mut |value| {
            values.push(value);
            false
        });
        values
    }

    /// The value reached through embedded documents only, without entering arrays.
    pub fn get<'d>(&self, document: &'d RawDocument) -> Option<RawBsonRef<'d>> {
        let (mut document, mut path) = (document, self.as_str());
        loop {
            let (name, rest) = split_first(path);
            let value = field(document, name)?;
            let Some(rest) = rest else { return Some(value) };
            (document, path) = (value.as_document()?, rest);
        }
    }
}

/// The first field of `document` with this name; also `None` if the bytes before it are corrupt.
#[inline]
pub fn field<'d>(document: &'d RawDocument, name: &str) -> Option<RawBsonRef<'d>> {
    raw::field(document, name)
}

/// Like [`field`] for one component of a filter's path. Charges the [`work`] meter for the search and
/// for the value, unless the path only passes through an embedded document.
#[inline]
pub fn field_to_match<'d>(
    document: &'d RawDocument,
    name: &str,
    is_last: bool,
) -> Option<RawBsonRef<'d>> {
    let value = raw::metered_field(document, name)?;
    if is_last || !matches!(value, RawBsonRef::Document(_)) {
        work::charge_value(value).ok()?;
    }
    Some(value)
}

/// The member at `position`.
#[inline]
pub fn member(array: &RawArray, position: usize) -> Option<RawBsonRef<'_>> {
    array
        .iter_elements()
        .map_while(Result::ok)
        .nth(position)
        .and_then(|element| element.value().ok())
}

/// The position a path component names: decimal digits without a leading zero.
pub fn array_position(component: &str) -> Option<usize> {
    let canonical = component == "0" || !component.starts_with('0');
    if canonical && component.bytes().all(|byte| byte.is_ascii_digit()) {
        component.parse().ok()
    } else {
        None
    }
}

/// Splits a path into its first component and the rest.
#[inline]
pub fn split_first(path: &str) -> (&str, Option<&str>) {
    // Components are too short to amortize the setup cost of `split_once`.
    match path.bytes().position(|byte| byte == b'.') {
        Some(dot) => (&path[..dot], Some(&path[dot + 1..])),
        None => (path, None),
    }
}

/// One walk over a document. Recursion is bounded by the nesting of the document and by the path.
struct Traversal<'v, 'd> {
    leaf_arrays: LeafArrays,
    visit: &'v mut dyn FnMut(Option<RawBsonRef<'d>>) -> bool,
}

impl<'d> Traversal<'_, 'd> {
    fn document(&mut self, document: &'d RawDocument, path: &str) -> bool {
        let (mut document, mut path) = (document, path);
        loop {
            let (name, rest) = split_first(path);
            match (field_to_match(document, name, rest.is_none()), rest) {
                (Some(RawBsonRef::Array(array)), None) => return self.leaf(array),
                (Some(RawBsonRef::Array(array)), Some(rest)) => return self.members(array, rest),
                (Some(RawBsonRef::Document(inner)), Some(rest)) => (document, path) = (inner, rest),
                (Some(value), None) => return (self.visit)(Some(value)),
                (Some(_), Some(_)) | (None, _) => return (self.visit)(None),
            }
        }
    }

    fn leaf(&mut self, array: &'d RawArray) -> bool {
        let in_members = self.leaf_arrays == LeafArrays::Traverse
            && raw::sound_members(array).any(|member| (self.visit)(Some(member)));
        in_members || (self.visit)(Some(RawBsonRef::Array(array)))
    }

    /// Continues `path` in the elements of `array`.
    fn members(&mut self, array: &'d RawArray, path: &str) -> bool {
        let (name, rest) = split_first(path);
        let position = array_position(name);
        raw::sound_members(array)
            .enumerate()
            .any(|(index, member)| {
                if let RawBsonRef::Document(document) = member
                    && self.document(document, path)
                {
                    return true;
                }
                if position != Some(index) {
                    return false;
                }
                match (member, rest) {
                    // A member named by its position is not entered further, even if it is an
                    // array.
                    (_, None) => (self.visit)(Some(member)),
                    (RawBsonRef::Document(document), Some(rest)) => self.document(document, rest),
                    (RawBsonRef::Array(inner), Some(rest)) => self.members(inner, rest),
                    _ => false,
                }
            })
    }
}
