//! The filter of a vector search, and its evaluation on a document. Both forms of index evaluate
//! the same [`Condition`]s on the same keys, so they all agree.
//!
//! The syntax is a subset of MongoDB's query language. Comparisons match only values of the same
//! type, with all numbers as one type. Unlike in a query, null does not match a missing field.

mod key;
mod parse;

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bson::raw::{RawBson, RawDocument};
use document::DocumentError;
use fixedbitset::FixedBitSet;
use search_syntax::invalid;

use crate::definition::{Definition, FilterField, Level};
use key::key;
pub use key::{Key, RowKeys};

/// Logical operators over tests of single fields.
#[derive(Debug)]
pub enum Tree<T> {
    /// Matches everything if it is empty.
    And(Vec<Tree<T>>),
    /// Matches nothing if it is empty.
    Or(Vec<Tree<T>>),
    Not(Box<Tree<T>>),
    Test(T),
}

/// A filter as written, whose tests hold a path and BSON values. All operators on a field share one
/// copy of its path.
pub type ParsedFilter = Tree<(Arc<str>, Comparison)>;

/// A filter bound to a definition, whose tests hold an index into its filter fields and encoded
/// keys.
pub type Filter = Tree<(usize, Condition)>;

#[derive(Debug)]
pub enum Comparison {
    Exists,
    In(Vec<RawBson>),
    Above { value: RawBson, or_equal: bool },
    Below { value: RawBson, or_equal: bool },
}

/// A test on a field's encoded keys. It holds if any value of the field satisfies it.
#[derive(Debug)]
pub enum Condition {
    Exists,
    /// Equality with any of these keys, which are sorted and distinct.
    In(Vec<Key>),
    /// A range of keys, whose lower bound is less than its upper bound.
    Range((Bound<Key>, Bound<Key>)),
}

impl<T> Tree<T> {
    pub const EVERYTHING: Tree<T> = Tree::And(Vec::new());

    /// The conjunction, without the clauses that match everything.
    pub fn all_of(mut clauses: Vec<Tree<T>>) -> Tree<T> {
        clauses.retain(|clause| !clause.is_everything());
        match <[_; 1]>::try_from(clauses) {
            Ok([only]) => only,
            Err(clauses) => Tree::And(clauses),
        }
    }

    pub fn is_everything(&self) -> bool {
        matches!(self, Tree::And(clauses) if clauses.is_empty())
    }

    fn negated(self) -> Tree<T> {
        Tree::Not(Box::new(self))
    }
}

impl ParsedFilter {
    /// Resolves the paths, for evaluation on documents or on children.
    pub fn bind(&self, definition: &Definition, level: Level) -> Result<Filter, DocumentError> {
        let bind_all = |clauses: &[ParsedFilter]| -> Result<Vec<Filter>, DocumentError> {
            let bound = clauses.iter().map(|it| it.bind(definition, level));
            bound.collect()
        };
        Ok(match self {
            Tree::And(clauses) => Tree::And(bind_all(clauses)?),
            Tree::Or(clauses) => Tree::Or(bind_all(clauses)?),
            Tree::Not(clause) => clause.bind(definition, level)?.negated(),
            Tree::Test((path, comparison)) => {
                let mut fields = definition.filters.iter().enumerate();
                let Some((position, field)) = fields.find(|(_, it)| it.path.full == **path) else {
                    let message = format!("Path '{path}' needs to be indexed as filter");
                    return Err(invalid(message));
                };
                if field.path.level == level {
                    Tree::Test((position, comparison.bind(field)))
                } else {
                    // As in MongoDB, a child's field counts as missing in a filter on documents,
                    // and vice versa, so the test matches nothing.
                    Tree::Or(Vec::new())
                }
            }
        })
    }
}

impl Filter {
    /// Evaluates the filter on a document or child, according to the level that it was bound for.
    pub fn matches(&self, fields: &[FilterField], row: &RawDocument) -> bool {
        self.holds(fields, row, &mut BTreeMap::new())
    }

    /// The matching rows of an index, where `mark` adds those whose field satisfies a condition.
    /// `None` if `mark` returned it, or if `stop`, which is called before each operator, returned true.
    pub fn select(
        &self,
        row_count: u32,
        stop: &dyn Fn() -> bool,
        mark: &impl Fn(usize, &Condition, &mut FixedBitSet) -> Option<()>,
    ) -> Option<FixedBitSet> {
        if stop() {
            return None;
        }
        let mut rows = FixedBitSet::with_capacity(row_count as usize);
        match self {
            Tree::And(clauses) => {
                rows.insert_range(..);
                for clause in clauses {
                    rows.intersect_with(&clause.select(row_count, stop, mark)?);
                }
            }
            Tree::Or(clauses) => {
                for clause in clauses {
                    rows.union_with(&clause.select(row_count, stop, mark)?);
                }
            }
            Tree::Not(clause) => {
                rows.insert_range(..);
                rows.difference_with(&clause.select(row_count, stop, mark)?);
            }
            Tree::Test((field, condition)) => mark(*field, condition, &mut rows)?,
        }
        Some(rows)
    }

    /// Evaluates the filter. `read` caches each field's keys, so that a large array is read only
    /// once however many tests use it.
    fn holds(
        &self,
        fields: &[FilterField],
        row: &RawDocument,
        read: &mut BTreeMap<usize, Option<RowKeys>>,
    ) -> bool {
        match self {
            Tree::And(clauses) => clauses.iter().all(|it| it.holds(fields, row, read)),
            Tree::Or(clauses) => clauses.iter().any(|it| it.holds(fields, row, read)),
            Tree::Not(clause) => !clause.holds(fields, row, read),
            Tree::Test((field, condition)) => {
                let keys = read
                    .entry(*field)
                    .or_insert_with(|| RowKeys::read(row, &fields[*field]));
                keys.as_ref().is_some_and(|keys| condition.holds(&keys.0))
            }
        }
    }
}

impl Condition {
    /// Whether any of a row's `keys`, which must be sorted, satisfies the condition.
    fn holds(&self, keys: &[Key]) -> bool {
        match self {
            Condition::Exists => true,
            Condition::In(listed) => {
                let (few, many) = if listed.len() < keys.len() {
                    (&listed[..], keys)
                } else {
                    (keys, &listed[..])
                };
                few.iter().any(|key| many.binary_search(key).is_ok())
            }
            Condition::Range(range) => {
                let from_start = (range.0.as_ref(), Bound::Unbounded);
                let first = keys.partition_point(|key| !from_start.contains(&key));
                keys.get(first).is_some_and(|key| range.contains(key))
            }
        }
    }
}

impl Comparison {
    fn bind(&self, field: &FilterField) -> Condition {
        let key_of = |value: &RawBson| {
            key(value.as_raw_bson_ref(), field).expect("parsing accepts only types that have keys")
        };
        let bound = |key, or_equal: bool| {
            if or_equal {
                Bound::Included(key)
            } else {
                Bound::Excluded(key)
            }
        };
        match self {
            Comparison::Exists => Condition::Exists,
            Comparison::In(values) => {
                let mut keys: Vec<Key> = values.iter().map(key_of).collect();
                keys.sort_unstable();
                keys.dedup();
                Condition::In(keys)
            }
            Comparison::Above { value, or_equal } => {
                let key = key_of(value);
                let end = Bound::Excluded(key::above_class(&key));
                Condition::Range((bound(key, *or_equal), end))
            }
            Comparison::Below { value, or_equal } => {
                let key = key_of(value);
                let start = Bound::Excluded(key::below_class(&key));
                Condition::Range((start, bound(key, *or_equal)))
            }
        }
    }
}
