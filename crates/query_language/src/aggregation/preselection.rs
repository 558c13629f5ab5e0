//! Lets a stage that computes fields test them with the next filter before it writes the row.
//!
//! Writing a row and searching it for its new fields both pass over all of its other fields. The
//! filter stays in place, so a preselection only has to keep every row that the filter needs.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use bson::raw::RawDocument;

use crate::assignments::{Assignment, Assignments};
use crate::filter::Filter;
use crate::filter::written::{Conjunct, Dependence, WrittenFilter};

/// A smaller row is written faster than it is tested twice.
const ROW_BYTES_MIN: usize = 1 << 10;
/// The computed fields are searched by name, which takes quadratic time.
const FIELDS_MAX: usize = 16;
/// A row that passes is tested twice, so it takes this many rejected rows to make up for it.
const PASS_COST: i32 = 3;
const CREDIT_MAX: i32 = 32;
/// The number of rows that are not tested once the credit is used up.
const PAUSE_ROWS: i32 = 64;

/// The conditions of a filter that read only computed fields.
#[derive(Debug, Clone)]
pub(super) struct Preselection {
    filter: Filter,
    /// Rows are tested while this is positive. All runs of the stage share it, because a run may
    /// get only a few rows. An update that is lost between threads costs only time.
    credit: Arc<AtomicI32>,
}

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
        (!conditions.is_empty()).then(|| Preselection {
            filter: tested.into_parts().0,
            credit: Arc::new(AtomicI32::new(CREDIT_MAX)),
        })
    }

    /// Whether to test the row of `document`. Call it once for each row.
    pub fn applies_to(&self, document: &RawDocument) -> bool {
        if document.as_bytes().len() < ROW_BYTES_MIN {
            return false;
        }
        let credit = self.credit.load(Ordering::Relaxed);
        if credit <= 0 {
            self.credit.store(credit + 1, Ordering::Relaxed);
        }
        credit > 0
    }

    /// Whether the filter rejects every row with the fields of `computed`. An error is left to the
    /// filter, whose other conditions may reject the row first.
    pub fn rejects(&self, computed: &RawDocument) -> bool {
        let is_rejected = matches!(self.filter.try_matches(computed), Ok(false));
        let credit = match self.credit.load(Ordering::Relaxed) {
            credit if is_rejected => CREDIT_MAX.min(credit + 1),
            credit if credit > PASS_COST => credit - PASS_COST,
            _ => -PAUSE_ROWS,
        };
        self.credit.store(credit, Ordering::Relaxed);
        is_rejected
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;
    use crate::context::Context;

    #[test]
    fn rows_are_tested_only_while_most_are_rejected() {
        let filter = WrittenFilter::parse(rawdoc! { "x": true }, &Context::none()).expect("valid");
        let mut computed = Assignments::new();
        computed.insert("x", ()).expect("one path");
        let preselection = Preselection::of(&filter, &computed).expect("it reads only x");
        let large = rawdoc! { "padding": "x".repeat(ROW_BYTES_MIN) };
        let tested = |passes_every: usize| {
            let rows = (0..1_000).filter(|_| preselection.applies_to(&large));
            let outcomes =
                rows.map(|it| preselection.rejects(&rawdoc! { "x": it % passes_every == 0 }));
            Vec::from_iter(outcomes).len()
        };
        assert_eq!(tested(10), 1_000);
        assert!(tested(1) < 50);
        assert!(tested(2) < 100);
        assert!(tested(100) > 800);
    }
}
