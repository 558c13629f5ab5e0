//! Generates the index keys of a document.
//!
//! Each path is followed to a value or to the first array. All paths of a compound index that reach
//! an array must reach the same array, which is then expanded: every path continues inside each of
//! its elements. Parallel arrays are rejected, because they would need a cross product of keys.

use super::{KeySet, LongKeyBudget, Path, array_position, field, member, split_first};
use crate::collation::{Collation, collated};
use crate::error::{DocumentError, ErrorKind};
use crate::key_encoding::{self, Direction};
use crate::{Edition, raw};
use bson::raw::{RawArray, RawBsonRef, RawDocument};

/// Tuples of up to this many fields are expanded without allocating.
const STACK_SLOTS_MAX: usize = 4;
/// The initial capacity of a key's buffer, which is enough for most keys.
const KEY_BYTES_TYPICAL: usize = 32;

/// Returns the values to index or sort by at `path`, in document order, and whether an array was
/// expanded. An array yields each element, an empty array yields undefined and a missing field
/// yields null, so there is always at least one value.
pub fn index_values<'d>(
    document: &'d RawDocument,
    path: &Path,
) -> Result<(Vec<RawBsonRef<'d>>, bool), DocumentError> {
    let (tuples, multikey) = index_tuples(document, &[path])?;
    let values = tuples.into_iter().flatten().collect();
    Ok((values, multikey))
}

/// Tuples of values, one per index entry, and whether an array was expanded.
pub type IndexTuples<'d> = (Vec<Vec<RawBsonRef<'d>>>, bool);

/// Like [`index_values`] for several paths at once. Paths through the same array take their values
/// from the same element. There is always at least one tuple.
pub fn index_tuples<'d>(
    document: &'d RawDocument,
    paths: &[&Path],
) -> Result<IndexTuples<'d>, DocumentError> {
    let mut tuples = Vec::new();
    let multikey = each_index_tuple(document, paths, |tuple| tuples.push(tuple))?;
    Ok((tuples, multikey))
}

/// Visits the tuples of [`index_tuples`] without keeping them; returns whether an array was expanded.
pub fn each_index_tuple<'d>(
    document: &'d RawDocument,
    paths: &[&Path],
    mut visit: impl FnMut(Vec<RawBsonRef<'d>>),
) -> Result<bool, DocumentError> {
    let paths = paths.iter().map(|path| path.as_str());
    expand(document, paths, Edition::LAST_FROZEN, &mut |tuple| {
        visit(tuple.iter().copied().map(Slot::or_null).collect());
    })
}

/// The encoded keys of `document` in an index over `fields`, sorted and without duplicates, and
/// whether the document makes the index multikey. A sparse index has no key for a document that
/// lacks all fields.
pub fn index_keys(
    document: &RawDocument,
    fields: &[(Path, Direction)],
    sparse: bool,
) -> Result<(Vec<Vec<u8>>, bool), DocumentError> {
    index_keys_in(document, fields, sparse, None)
}

/// Like `index_keys`, with strings ordered by a collation.
pub fn index_keys_in(
    document: &RawDocument,
    fields: &[(Path, Direction)],
    sparse: bool,
    collation: Option<&Collation>,
) -> Result<(Vec<Vec<u8>>, bool), DocumentError> {
    let rules = KeyRules {
        sparse,
        collation,
        ..KeyRules::default()
    };
    index_keys_by(document, fields, &rules)
}

/// Options and limits of key generation.
#[derive(Debug, Clone, Copy)]
pub struct KeyRules<'c> {
    /// Whether a document that lacks all indexed fields has no key.
    pub sparse: bool,
    /// The collation of strings; `None` compares their bytes.
    pub collation: Option<&'c Collation>,
    /// Decides when a numeric path component is ambiguous: the first edition rejects more documents
    /// than later ones.
    pub edition: Edition,
    /// Keys longer than this are charged to `long_keys`. The first key that exceeds that budget
    /// stops key generation, and is returned as the only key.
    pub key_bytes_max: usize,
    /// The budget for keys longer than `key_bytes_max`; `None` allows no such key.
    pub long_keys: Option<&'c LongKeyBudget>,
    /// Key generation stops soon after the number of keys exceeds this.
    pub keys_max: usize,
    /// Key generation stops soon after the total size of the distinct keys exceeds this.
    pub total_bytes_max: usize,
}

impl Default for KeyRules<'_> {
    fn default() -> Self {
        KeyRules {
            sparse: false,
            collation: None,
            edition: Edition::LAST_FROZEN,
            key_bytes_max: usize::MAX,
            long_keys: None,
            keys_max: usize::MAX,
            total_bytes_max: usize::MAX,
        }
    }
}

/// Like `index_keys`, under `rules`.
pub fn index_keys_by(
    document: &RawDocument,
    fields: &[(Path, Direction)],
    rules: &KeyRules<'_>,
) -> Result<(Vec<Vec<u8>>, bool), DocumentError> {
    let paths = fields.iter().map(|(path, _)| path.as_str());
    let mut keys = KeySet::new(rules.total_bytes_max);
    let mut keys_until_count = rules.keys_max.saturating_mul(2);
    let mut too_many = false;
    let mut too_long = None;
    // The traversal continues after a limit is exceeded, because an error such as parallel arrays
    // takes precedence over the limit.
    let multikey = expand(document, paths, rules.edition, &mut |tuple| {
        let is_omitted = rules.sparse && tuple.iter().all(|slot| matches!(slot, Slot::Missing));
        if is_omitted || too_many || too_long.is_some() || keys.is_full() {
            return;
        }
        let mut key = Vec::with_capacity(KEY_BYTES_TYPICAL);
        let mut charged = 0;
        for (slot, (_, direction)) in tuple.iter().zip(fields) {
            let value = collated(rules.collation, slot.or_null());
            key_encoding::encode(value.as_ref(), *direction, &mut key);
            if key.len() > rules.key_bytes_max {
                let added = key.len() - std::mem::replace(&mut charged, key.len());
                if !rules.long_keys.is_some_and(|budget| budget.spend(added)) {
                    too_long = Some(key);
                    return;
                }
            }
        }
        keys.insert(key);
        keys_until_count = keys_until_count.saturating_sub(1);
        if keys_until_count == 0 {
            too_many = keys.compact() > rules.keys_max;
            keys_until_count = rules.keys_max;
        }
    })?;
    Ok((
        too_long.map_or_else(|| keys.into_sorted(), |key| vec![key]),
        multikey,
    ))
}

/// The traversal state of one field of a tuple.
#[derive(Clone, Copy)]
enum Slot<'d, 'p> {
    /// The rest of the path continues in a document.
    Open(&'d RawDocument, &'p str),
    /// An array to expand, its path component (for the error message), and the rest of the path.
    Array(&'d RawArray, &'p str, Option<&'p str>),
    Value(RawBsonRef<'d>),
    Missing,
}

impl<'d> Slot<'d, '_> {
    fn or_null(self) -> RawBsonRef<'d> {
        match self {
            Slot::Value(value) => value,
            _ => RawBsonRef::Null,
        }
    }
}

struct Expansion<'v, 'd, 'p> {
    visit: &'v mut dyn FnMut(&[Slot<'d, 'p>]),
    multikey: bool,
    edition: Edition,
}

fn expand<'d, 'p>(
    document: &'d RawDocument,
    paths: impl ExactSizeIterator<Item = &'p str>,
    edition: Edition,
    visit: &mut dyn FnMut(&[Slot<'d, 'p>]),
) -> Result<bool, DocumentError> {
    let mut expansion = Expansion {
        visit,
        multikey: false,
        edition,
    };
    expansion.fill_from(paths.map(|path| Slot::Open(document, path)))?;
    Ok(expansion.multikey)
}

impl<'d, 'p> Expansion<'_, 'd, 'p> {
    fn fill_from(
        &mut self,
        slots: impl ExactSizeIterator<Item = Slot<'d, 'p>>,
    ) -> Result<(), DocumentError> {
        let mut on_stack = [Slot::Missing; STACK_SLOTS_MAX];
        let Some(places) = on_stack.get_mut(..slots.len()) else {
            return self.fill(&mut slots.collect::<Vec<_>>());
        };
        for (place, slot) in places.iter_mut().zip(slots) {
            *place = slot;
        }
        self.fill(places)
    }

    /// Resolves the open slots, expands the array that they reach, and visits each complete tuple.
    /// Recursion is bounded by the nesting of the document.
    fn fill(&mut self, slots: &mut [Slot<'d, 'p>]) -> Result<(), DocumentError> {
        for slot in &mut *slots {
            if let Slot::Open(document, path) = *slot {
                *slot = self.follow(document, path)?;
            }
        }
        let Some(array) = shared_array(slots)? else {
            (self.visit)(slots);
            return Ok(());
        };
        self.multikey = true;
        let mut members = array.into_iter().map_while(Result::ok).peekable();
        if members.peek().is_none() {
            return self.fill_from(enter(slots, None));
        }
        for member in members {
            crate::steps::add(1);
            self.fill_from(enter(slots, Some(member)))?;
        }
        Ok(())
    }

    /// Follows `path` from `document` to a value, a missing field, or an array to expand.
    fn follow(
        &mut self,
        document: &'d RawDocument,
        path: &'p str,
    ) -> Result<Slot<'d, 'p>, DocumentError> {
        let (name, mut rest) = split_first(path);
        let mut place = name;
        let mut value = field(document, name);
        loop {
            let Some(found) = value else {
                return Ok(Slot::Missing);
            };
            let Some(path_below) = rest else {
                return Ok(match found {
                    RawBsonRef::Array(array) => Slot::Array(array, place, None),
                    _ => Slot::Value(found),
                });
            };
            let (name, below) = split_first(path_below);
            value = match found {
                RawBsonRef::Document(inner) => field(inner, name),
                RawBsonRef::Array(array) => match array_position(name) {
                    Some(position) if self.is_position(array, position, name)? => {
                        self.multikey = true;
                        member(array, position)
                    }
                    _ => return Ok(Slot::Array(array, place, Some(path_below))),
                },
                _ => return Ok(Slot::Missing),
            };
            place = name;
            rest = below;
        }
    }

    /// Whether the numeric component `name` is an index into `array`, rather than a field of the
    /// array's documents. Fails if both the index and such a field exist. The first edition fails
    /// whenever the field exists.
    fn is_position(
        &self,
        array: &RawArray,
        position: usize,
        name: &str,
    ) -> Result<bool, DocumentError> {
        let mut documents = raw::members(array).filter_map(RawBsonRef::as_document);
        if !documents.any(|document| field(document, name).is_some()) {
            return Ok(true);
        }
        if self.edition > Edition::First && member(array, position).is_none() {
            return Ok(false);
        }
        Err(DocumentError::location(
            16746,
            format!(
                "Ambiguous field name found in array (do not use numeric field names in embedded elements in an \
                 array), field: '{name}' for array"
            ),
        ))
    }
}

/// Advances the slots into `member` of the array that is being expanded. `member` is `None` if the
/// array is empty.
fn enter<'d, 'p>(
    slots: &[Slot<'d, 'p>],
    member: Option<RawBsonRef<'d>>,
) -> impl ExactSizeIterator<Item = Slot<'d, 'p>> {
    slots.iter().map(move |slot| match (*slot, member) {
        (Slot::Array(_, _, None), Some(member)) => Slot::Value(member),
        (Slot::Array(_, _, None), None) => Slot::Value(RawBsonRef::Undefined),
        (Slot::Array(_, _, Some(rest)), Some(RawBsonRef::Document(inner))) => {
            Slot::Open(inner, rest)
        }
        (Slot::Array(_, _, Some(_)), _) => Slot::Missing,
        (settled, _) => settled,
    })
}

/// The array that the slots must expand next, if any. Fails on parallel arrays.
fn shared_array<'d, 'p>(slots: &[Slot<'d, 'p>]) -> Result<Option<&'d RawArray>, DocumentError> {
    let mut shared: Option<(&'d RawArray, &'p str)> = None;
    for slot in slots {
        let Slot::Array(array, place, _) = *slot else {
            continue;
        };
        match shared {
            Some((other, other_place)) if !std::ptr::eq(other.as_bytes(), array.as_bytes()) => {
                return Err(DocumentError::new(
                    ErrorKind::CannotIndexParallelArrays,
                    format!("cannot index parallel arrays [{place}] [{other_place}]"),
                ));
            }
            _ => shared = Some((array, place)),
        }
    }
    Ok(shared.map(|(array, _)| array))
}
