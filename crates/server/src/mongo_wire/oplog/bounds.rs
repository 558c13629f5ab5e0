//! Derives from a filter the range of `ts` that it can match. The range only narrows the scan; the
//! filter is still applied to each entry.

use bson::Timestamp;
use bson::raw::{RawBsonRef, RawDocument};

/// A range of `ts` values. Both ends are inclusive; `None` is unbounded.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct TimeBounds {
    pub first: Option<Timestamp>,
    pub last: Option<Timestamp>,
}

impl TimeBounds {
    pub(super) fn of(filter: &RawDocument) -> TimeBounds {
        let mut bounds = TimeBounds::default();
        bounds.narrow(filter);
        bounds
    }

    fn narrow(&mut self, filter: &RawDocument) {
        for (name, value) in filter.iter().flatten() {
            match (name.as_str(), value) {
                ("ts", RawBsonRef::Document(conditions)) => {
                    for (operator, operand) in conditions.iter().flatten() {
                        self.compare(operator.as_str(), operand);
                    }
                }
                ("ts", value) => self.compare("$eq", value),
                ("$and", RawBsonRef::Array(parts)) => {
                    let parts = parts.into_iter().flatten();
                    parts
                        .filter_map(RawBsonRef::as_document)
                        .for_each(|part| self.narrow(part));
                }
                _ => {}
            }
        }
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
