//! What an edit must preserve of a stored value: the types of its numbers, and unique field names.
//!
//! The elements of an array share one path, because an edit can insert, remove and reorder them.

use std::collections::BTreeMap;

use bson::RawBsonRef;
use bson::spec::ElementType;
use document::display::type_name;
use document::raw;

use super::constructors;

/// The paths of a value. The default has none, as for an insert.
#[derive(Default)]
pub(crate) struct Shape<'v> {
    /// The position in `paths` of each field, by its parent's position and its name.
    fields: BTreeMap<(usize, &'v str), usize>,
    paths: Vec<PathFacts>,
}

#[derive(Default)]
struct PathFacts {
    number_types: Vec<ElementType>,
    /// The most occurrences of the field in one object.
    occurrences: usize,
}

/// A path that a stored value has.
#[derive(Clone, Copy)]
pub(super) struct StoredPath<'s> {
    shape: &'s Shape<'s>,
    position: usize,
}

impl<'v> Shape<'v> {
    pub fn of(value: RawBsonRef<'v>) -> Self {
        let mut shape = Shape::default();
        shape.paths.push(PathFacts::default());
        shape.add(0, value);
        shape
    }

    /// The path of a field that `new` repeats more often than the stored value does. Filters see
    /// the first occurrence of such a field, and most drivers the last.
    pub fn newly_repeated(&self, new: RawBsonRef<'_>) -> Option<String> {
        newly_repeated(new, self.root())
    }

    pub(super) fn root(&self) -> Option<StoredPath<'_>> {
        (!self.paths.is_empty()).then_some(StoredPath {
            shape: self,
            position: 0,
        })
    }

    fn add(&mut self, position: usize, value: RawBsonRef<'v>) {
        match value {
            RawBsonRef::Array(array) => raw::members(array).for_each(|it| self.add(position, it)),
            RawBsonRef::Document(document) => {
                let mut counts = BTreeMap::new();
                for element in raw::elements(document) {
                    let child = *self
                        .fields
                        .entry((position, element.name))
                        .or_insert_with(|| {
                            self.paths.push(PathFacts::default());
                            self.paths.len() - 1
                        });
                    let count = counts.entry(child).or_insert(0);
                    *count += 1;
                    self.paths[child].occurrences = self.paths[child].occurrences.max(*count);
                    self.add(child, element.value());
                }
            }
            RawBsonRef::Int32(_)
            | RawBsonRef::Int64(_)
            | RawBsonRef::Double(_)
            | RawBsonRef::Decimal128(_) => {
                let types = &mut self.paths[position].number_types;
                if !types.contains(&value.element_type()) {
                    types.push(value.element_type());
                }
            }
            _ => {}
        }
    }
}

impl StoredPath<'_> {
    pub fn field(self, name: &str) -> Option<Self> {
        let position = *self.shape.fields.get(&(self.position, name))?;
        Some(StoredPath { position, ..self })
    }

    /// Like [`constructors::constant`], but a number takes the type at this path if it fits.
    pub fn constant(self, word: &str) -> Result<RawBsonRef<'static>, String> {
        let types = &self.shape.paths[self.position].number_types[..];
        let written = constructors::constant(word);
        // Every number that the edit has not touched is written in one of the stored types.
        if types.is_empty()
            || word.parse::<f64>().is_err()
            || written.is_ok_and(|it| types.contains(&it.element_type()))
        {
            return Ok(written?);
        }
        let converted = match types {
            [ElementType::Decimal128] => word.parse().ok().map(RawBsonRef::Decimal128),
            [ElementType::Int64] => word.parse().ok().map(RawBsonRef::Int64),
            [ElementType::Double] => {
                let exact = word
                    .parse::<i64>()
                    .ok()
                    .filter(|it| *it as f64 as i128 == i128::from(*it));
                exact.map(|it| RawBsonRef::Double(it as f64))
            }
            _ => None,
        };
        if let Some(converted) = converted {
            return Ok(converted);
        }
        // JavaScript drivers store whole numbers as ints, so 2.5 is an ordinary value for such a
        // field. Only the loss of a decimal's exactness needs confirmation.
        if !types.contains(&ElementType::Decimal128) {
            return Ok(written?);
        }
        let constructor = match written? {
            RawBsonRef::Int32(_) => "Int32",
            RawBsonRef::Int64(_) => "Long",
            _ => "Double",
        };
        let stored = Vec::from_iter(types.iter().map(|it| type_name(*it))).join(" or ");
        Err(format!(
            "the stored type is {stored}; to change it, write {constructor}({word:.60})"
        ))
    }
}

fn newly_repeated(value: RawBsonRef<'_>, stored: Option<StoredPath<'_>>) -> Option<String> {
    if let RawBsonRef::Array(array) = value {
        return raw::members(array).find_map(|member| newly_repeated(member, stored));
    }
    let mut counts = BTreeMap::new();
    raw::elements(value.as_document()?).find_map(|element| {
        let stored = stored.and_then(|parent| parent.field(element.name));
        let count = counts.entry(element.name).or_insert(0);
        *count += 1;
        if *count > stored.map_or(1, |it| it.shape.paths[it.position].occurrences) {
            return Some(element.name.to_owned());
        }
        newly_repeated(element.value(), stored).map(|rest| format!("{}.{rest}", element.name))
    })
}
