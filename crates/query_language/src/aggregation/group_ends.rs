//! Describes a `$group` whose result depends only on the first and last document of each group, so
//! that a planner can skip the documents in between.

use document::key_encoding::Direction;

use super::accumulated_field::AccumulatedField;
use crate::accumulators::{Kind, Which};
use crate::expression::Expression;

/// The documents that a `$group` needs from each group. The result is the same if all other
/// documents are left out, or if the needed documents are followed by the whole input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEnds {
    /// Documents with equal values at these paths are in the same group.
    pub keys: Vec<String>,
    /// Whether a missing key and a null key are in different groups, as in a compound `_id`.
    pub separates_missing: bool,
    /// The document that each accumulator needs.
    pub ends: Vec<GroupEnd>,
}

/// The first or the last document of a group, in a given order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEnd {
    /// True for `$last`, `$bottom` and `$max`; false for `$first`, `$top` and `$min`.
    pub is_last: bool,
    /// The option `sortBy`; `None` for the order of the input.
    pub sort_by: Option<Vec<(String, Direction)>>,
    /// True for `$min` and `$max`, whose argument is the path in `sort_by`. Unlike a sort, they
    /// ignore null and compare an array as a whole.
    pub is_extreme: bool,
}

impl GroupEnds {
    /// Analyzes a `$group`; `None` if its key is not made of field paths and constants, or if an
    /// accumulator needs more than the first or last document.
    pub(super) fn of<'f>(
        id: &Expression,
        fields: impl Iterator<Item = &'f AccumulatedField>,
    ) -> Option<GroupEnds> {
        let parts = match id.as_object() {
            Some(members) => members.iter().map(|(_, value)| value).collect(),
            None => vec![id],
        };
        let variable = parts.iter().filter(|part| part.as_constant().is_none());
        let keys = variable.map(|part| Some(part.as_path()?.join(".")));
        Some(GroupEnds {
            keys: keys.collect::<Option<_>>()?,
            separates_missing: parts.len() > 1,
            ends: fields.map(GroupEnd::of).collect::<Option<_>>()?,
        })
    }
}

impl GroupEnd {
    fn of(field: &AccumulatedField) -> Option<GroupEnd> {
        if let name @ ("$min" | "$max") = field.name() {
            return Some(GroupEnd {
                is_last: name == "$max",
                sort_by: Some(vec![(
                    field.argument().as_path()?.join("."),
                    Direction::Ascending,
                )]),
                is_extreme: true,
            });
        }
        let is_last = match (field.name(), field.kind()) {
            ("$first", _) | (_, Kind::Top(Which::Least)) => false,
            ("$last", _) | (_, Kind::Top(Which::Greatest)) => true,
            _ => return None,
        };
        if field.sort().is_some_and(|sort| sort.is_by_score()) {
            return None;
        }
        let sort_by = field.sort().map(|sort| {
            let fields = sort.fields().iter();
            fields.map(|it| (it.path.clone(), it.direction)).collect()
        });
        Some(GroupEnd {
            is_last,
            sort_by,
            is_extreme: false,
        })
    }
}
