//! Computes an update's description for its change event: the dotted paths of updated fields,
//! removed fields and truncated arrays.
//!
//! For log entries before the third `Edition`, this module computes the description by comparing
//! the old and new documents. Later entries record what the update wrote, and readers derive the
//! same structure from that record.
//!
//! Time and output size are linear in the size of the two documents. Each dotted path repeats the
//! names of its parents, so the total size of the paths has a budget. If the budget is exceeded,
//! the changed top-level fields are reported whole.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bson::raw::CString;
use bson::{RawArray, RawArrayBuf, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};

use crate::{raw, steps, work};

/// The path budget grows by this many bytes for each byte of the two documents.
const PATH_BYTES_PER_DOCUMENT_BYTE: usize = 4;
/// The base path budget in bytes, regardless of document size.
const PATH_BYTES_MIN: usize = 4 << 10;
/// The BSON overhead of one part of an ambiguous path, rounded up.
const PART_BYTES: usize = 10;

/// The difference between a document before and after a change.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Difference {
    /// Paths and their new values.
    pub updated: RawDocumentBuf,
    /// Paths of removed fields.
    pub removed: Vec<String>,
    /// Truncated arrays: path and new length.
    pub truncated: Vec<(String, i32)>,
    /// Ambiguous paths and their components: field names as strings, array indexes as numbers.
    pub ambiguous: RawDocumentBuf,
}

impl Difference {
    /// Compares `before` with `after`; `None` if only the field order differs, which only the whole
    /// document can express.
    pub fn between(before: &RawDocument, after: &RawDocument) -> Option<Difference> {
        Difference::with_allowance(before, after, 0)
    }

    /// Like `between`, with `extra_bytes` added to the path budget.
    pub fn with_allowance(
        before: &RawDocument,
        after: &RawDocument,
        extra_bytes: usize,
    ) -> Option<Difference> {
        let document_bytes = before.as_bytes().len() + after.as_bytes().len();
        let budget = PATH_BYTES_MIN + PATH_BYTES_PER_DOCUMENT_BYTE * document_bytes + extra_bytes;
        let compare = |budget, descends| {
            let mut walk = Walk {
                found: Difference::default(),
                path: Vec::new(),
                budget,
                descends,
            };
            walk.documents(before, after).map(|()| walk.found)
        };
        let difference = compare(budget, true)
            .or_else(|OverBudget| compare(usize::MAX, false))
            .ok()?;
        let is_told = !difference.updated.is_empty()
            || !difference.removed.is_empty()
            || !difference.truncated.is_empty();
        (is_told || before.as_bytes() == after.as_bytes()).then_some(difference)
    }

    fn add(&mut self, members: Difference) {
        for (own, more) in [
            (&mut self.updated, &members.updated),
            (&mut self.ambiguous, &members.ambiguous),
        ] {
            for (name, value) in more.iter().flatten() {
                own.append(name, value);
            }
        }
        self.removed.extend(members.removed);
        self.truncated.extend(members.truncated);
    }
}

struct OverBudget;

/// One comparison of two documents.
struct Walk<'d> {
    found: Difference,
    path: Vec<Part<'d>>,
    /// Bytes left for paths, including those that are discarded later.
    budget: usize,
    /// Whether to recurse into embedded documents and arrays, rather than report them whole.
    descends: bool,
}

impl<'d> Walk<'d> {
    fn documents(
        &mut self,
        before: &'d RawDocument,
        after: &'d RawDocument,
    ) -> Result<(), OverBudget> {
        let old: Vec<_> = fields(before).collect();
        let mut is_left = vec![true; old.len()];
        let mut by_name = None;
        let mut next = 0;
        for (name, value) in fields(after) {
            // Updates preserve field order, so the next old field nearly always matches.
            let found = match old.get(next) {
                Some((expected, _)) if *expected == name => Some(next),
                _ => by_name
                    .get_or_insert_with(|| first_positions(&old))
                    .get(&name)
                    .copied(),
            };
            self.path.push(Part::Name(name.0));
            match found {
                Some(place) => {
                    // A duplicate field name compares the same old value again, so charge the
                    // budget for the repeated work.
                    if !is_left[place] && self.descends {
                        self.spend(work::value_bytes(old[place].1))?;
                    }
                    is_left[place] = false;
                    next = place + 1;
                    self.values(old[place].1, value)?;
                }
                None => self.set(value)?,
            }
            self.path.pop();
        }
        for ((name, _), _) in old.iter().zip(is_left).filter(|(_, is_left)| *is_left) {
            self.path.push(Part::Name(name.0));
            let removed = self.name()?;
            self.found.removed.push(removed);
            self.path.pop();
        }
        Ok(())
    }

    fn values(&mut self, before: RawBsonRef<'d>, after: RawBsonRef<'d>) -> Result<(), OverBudget> {
        match (before, after) {
            _ if before == after => Ok(()),
            (RawBsonRef::Document(old), RawBsonRef::Document(new)) if self.descends => {
                self.documents(old, new)
            }
            (RawBsonRef::Array(old), RawBsonRef::Array(new)) if self.descends => {
                let outer = std::mem::take(&mut self.found);
                let is_shorter = self.members(old, new)?;
                let members = std::mem::replace(&mut self.found, outer);
                if !is_shorter {
                    return self.set(after);
                }
                self.found.add(members);
                Ok(())
            }
            _ => self.set(after),
        }
    }

    /// Compares two arrays by position. Returns false if the new array is better reported whole.
    fn members(&mut self, before: &'d RawArray, after: &'d RawArray) -> Result<bool, OverBudget> {
        let length = raw::members(after).count();
        let is_cut = raw::members(before).nth(length).is_some();
        let mut old_members = raw::members(before).fuse();
        for (place, new) in raw::members(after).enumerate() {
            let old = old_members.next();
            if old == Some(new) {
                continue;
            }
            // The array has shrunk and an element differs. A removal from the middle shifts all
            // later elements, so report the whole array.
            if is_cut {
                return Ok(false);
            }
            self.path.push(Part::Place(place));
            match old {
                Some(old) => self.values(old, new)?,
                None => self.set(new)?,
            }
            self.path.pop();
            if self.found.updated.as_bytes().len() > after.as_bytes().len() {
                return Ok(false);
            }
        }
        if is_cut {
            let name = self.name()?;
            self.found
                .truncated
                .push((name, i32::try_from(length).unwrap_or(i32::MAX)));
        }
        Ok(true)
    }

    fn set(&mut self, value: RawBsonRef<'_>) -> Result<(), OverBudget> {
        // Field names from documents contain no NUL bytes.
        if let Ok(name) = CString::try_from(self.name()?) {
            self.found.updated.append(name, value);
        }
        Ok(())
    }

    /// Returns the current dotted path. An ambiguous path is also recorded with its components.
    fn name(&mut self) -> Result<String, OverBudget> {
        let parts: Vec<String> = self.path.iter().map(Part::text).collect();
        let name = parts.join(".");
        self.spend(name.len())?;
        if self.path.iter().any(Part::is_ambiguous)
            && let Ok(key) = CString::try_from(name.as_str())
        {
            self.spend(name.len() + PART_BYTES * parts.len())?;
            let parts: RawArrayBuf = self.path.iter().map(Part::value).collect();
            self.found.ambiguous.append(key, parts);
        }
        Ok(name)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.budget = self.budget.checked_sub(bytes).ok_or(OverBudget)?;
        Ok(())
    }
}

/// The position of the first field of each name.
fn first_positions<'d>(fields: &[(Name<'d>, RawBsonRef<'d>)]) -> BTreeMap<Name<'d>, usize> {
    let mut positions = BTreeMap::new();
    for (position, (name, _)) in fields.iter().enumerate() {
        positions.entry(*name).or_insert(position);
    }
    positions
}

/// One component of a path.
enum Part<'d> {
    Name(&'d str),
    Place(usize),
}

impl Part<'_> {
    fn text(&self) -> String {
        match self {
            Part::Name(name) => (*name).to_owned(),
            Part::Place(place) => place.to_string(),
        }
    }

    fn value(&self) -> RawBson {
        match self {
            Part::Name(name) => RawBson::String((*name).to_owned()),
            Part::Place(place) => RawBson::Int32(i32::try_from(*place).unwrap_or(i32::MAX)),
        }
    }

    /// Whether this is a field name that contains a dot or looks like an array index.
    fn is_ambiguous(&self) -> bool {
        match self {
            Part::Name(name) => {
                name.contains('.')
                    || (!name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit()))
            }
            Part::Place(_) => false,
        }
    }
}

/// A field name. Comparisons count as [`steps`], so that the growth tests see a quadratic search.
#[derive(Clone, Copy)]
struct Name<'d>(&'d str);

impl Ord for Name<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        steps::add(1);
        self.0.cmp(other.0)
    }
}

impl PartialOrd for Name<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Name<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Name<'_> {}

fn fields(document: &RawDocument) -> impl Iterator<Item = (Name<'_>, RawBsonRef<'_>)> {
    raw::elements(document).map(|element| (Name(element.name), element.value()))
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;

    fn raw(document: &Document) -> RawDocumentBuf {
        RawDocumentBuf::try_from(document).unwrap()
    }

    fn between(before: Document, after: Document) -> (Document, Vec<String>, Vec<(String, i32)>) {
        let difference = Difference::between(&raw(&before), &raw(&after)).unwrap();
        let updated = Document::try_from(&difference.updated).unwrap();
        (updated, difference.removed, difference.truncated)
    }

    #[test]
    fn reports_updated_and_removed_fields() {
        let before = doc! {"_id": 1, "a": 1, "b": {"c": 1, "d": 2}, "e": 5};
        let after = doc! {"_id": 1, "a": 1, "b": {"c": 3}, "f": {"g": 1}};
        let told = between(before, after);
        let expected = (
            doc! {"b.c": 3, "f": {"g": 1}},
            vec!["b.d".to_owned(), "e".to_owned()],
            vec![],
        );
        assert_eq!(told, expected);
    }

    #[test]
    fn arrays_are_reported_by_element_where_that_is_shorter() {
        let told = |old: Vec<i32>, new: Vec<i32>| between(doc! {"a": old}, doc! {"a": new});
        let pushed = told(vec![1, 2], vec![1, 2, 3]);
        assert_eq!(pushed, (doc! {"a.2": 3}, vec![], vec![]));
        let one = told(vec![1, 2, 3], vec![1, 5, 3]);
        assert_eq!(one, (doc! {"a.1": 5}, vec![], vec![]));
        let popped = told(vec![1, 2, 3], vec![1, 2]);
        assert_eq!(popped, (doc! {}, vec![], vec![("a".to_owned(), 2)]));
        let rewritten = told(vec![1, 2, 3], vec![4, 5, 6]);
        assert_eq!(rewritten, (doc! {"a": [4, 5, 6]}, vec![], vec![]));
        let pulled = told(vec![1, 2, 3], vec![2, 3]);
        assert_eq!(pulled, (doc! {"a": [2, 3]}, vec![], vec![]));
    }

    #[test]
    fn ambiguous_paths_are_reported_with_their_components() {
        let (before, after) = (
            doc! {"a": {"0": 1}, "b": [1], "c": [{"1": 1}]},
            doc! {"a": {"0": 2}, "b": [1, 2], "c": [{"1": 2}]},
        );
        let difference = Difference::between(&raw(&before), &raw(&after)).unwrap();
        let ambiguous = Document::try_from(&difference.ambiguous).unwrap();
        let expected = doc! {"a.0": ["a", "0"], "c.0.1": ["c", 0, "1"]};
        assert_eq!(ambiguous, expected);
    }

    #[test]
    fn paths_over_budget_fall_back_to_whole_top_level_fields() {
        let name = "n".repeat(1_000);
        let map = |value: i32| -> Document {
            (0..100)
                .map(|key| (format!("k{key}"), value.into()))
                .collect()
        };
        let before = doc! {"same": 1, "gone": 1, &name: map(0)};
        let after = doc! {"same": 1, &name: map(1)};
        let detailed = Difference::with_allowance(&raw(&before), &raw(&after), 1 << 20).unwrap();
        assert_eq!(detailed.updated.iter().count(), 100);
        assert_eq!(
            between(before, after),
            (doc! {name: map(1)}, vec!["gone".to_owned()], vec![])
        );
    }

    #[test]
    fn reordered_fields_cannot_be_expressed_as_a_difference() {
        let (one, other) = (raw(&doc! {"a": 1, "b": 2}), raw(&doc! {"b": 2, "a": 1}));
        assert_eq!(Difference::between(&one, &other), None);
        assert_eq!(Difference::between(&one, &one), Some(Difference::default()));
    }
}
