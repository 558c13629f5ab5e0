//! Derives from a filter the range of `ts` that it can match. The range only narrows the scan; the
//! filter is still applied to each entry.

use bson::Timestamp;
use bson::raw::{RawBsonRef, RawDocument};
use query_language::filter::syntax::{self, Clause};

/// A range of `ts` values. Both ends are inclusive; `None` is unbounded.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct TimeBounds {
    pub first: Option<Timestamp>,
    pub last: Option<Timestamp>,
}

impl TimeBounds {
    pub(super) fn of(filter: &RawDocument) -> TimeBounds {
        let mut bounds = TimeBounds::default();
        for clause in syntax::conjuncts(filter) {
            if let Clause::Field("ts", tests) = clause {
                for (operator, operand) in tests.iter() {
                    bounds.compare(operator, operand);
                }
            }
        }
        bounds
    }

    fn compare(&mut self, operator: &str, operand: RawBsonRef<'_>) {
        let RawBsonRef::Timestamp(mut time) = operand else {
            return;
        };
        if operator == "$gt" {
            time.increment = time.increment.saturating_add(1);
        }
        if matches!(operator, "$gt" | "$gte" | "$eq") {
            self.first = self.first.max(Some(time));
        }
        if matches!(operator, "$lt" | "$lte" | "$eq") {
            self.last = Some(self.last.map_or(time, |last| last.min(time)));
        }
    }
}
