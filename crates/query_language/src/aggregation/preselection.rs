//! Lets a stage that computes fields test them with the next filter before it writes the row.
//!
//! Writing a row and searching it for its new fields both pass over all of its other fields. The
//! filter stays in place, so a preselection only has to keep every row that the filter needs.

use bson::raw::RawDocument;

use crate::assignments::{Assignment, Assignments};
use crate::filter::Filter;
use crate::filter::written::{Conjunct, Dependence, WrittenFilter};

/// A smaller row is written faster than it is tested twice.
const ROW_BYTES_MIN: usize = 1 << 10;
/// The computed fields are searched by name, which takes quadratic time.
const FIELDS_MAX: usize = 16;

/// The conditions of a filter that read only computed fields.
#[derive(Debug, Clone)]
pub(super) struct Preselection(Filter);

impl Preselection {
    /// `None` if there are no such conditions, or if a value of `computed` is nested, and so
    /// depends on the structure of the row.
    pub fn of<L>(filter: &WrittenFilter, computed: &Assignments<L>) -> Option<Preselection> {
        let is_flat = |(_, it): (&str, &Assignment<L>)| matches!(it, Assignment::Value(_));
        if computed.iter().count() > FIELDS_MAX || !computed.iter().all(is_flat) {
            return None;
        }
        let is_computed = |condition: &Conjunct| match condition.dependence() {
            Dependence::Paths(paths) | Dependence::Fields(paths) => {
                paths.iter().all(|it| !computed.spares(it))
            }
            Dependence::Anything => false,
        };
        let conditions = Vec::from_iter(filter.split().into_iter().filter(is_computed));
        let tested = WrittenFilter::of(&conditions, filter.edition());
        (!conditions.is_empty()).then(|| Preselection(tested.into_parts().0))
    }

    /// Whether the test pays for the row of `document`.
    pub fn applies_to(&self, document: &RawDocument) -> bool {
        document.as_bytes().len() >= ROW_BYTES_MIN
    }

    /// Whether the filter rejects every row with the fields of `computed`. An error is left to the
    /// filter, whose other conditions may reject the row first.
    pub fn rejects(&self, computed: &RawDocument) -> bool {
        matches!(self.0.try_matches(computed), Ok(false))
    }
}
