//! `$min` and `$max`: keep the lower or the higher of the field and the argument, in BSON order.

use std::cmp::Ordering;

use bson::raw::{RawBson, RawBsonRef};
use document::value_order::ValueOrder;
use document::{DocumentError, raw};

use crate::context::Comparison;
use crate::update::operator::{Change, Operator, ParseResult, PathChange, Target};

#[derive(Debug)]
struct MinMax {
    value: RawBson,
    /// The ordering of the argument against the field at which the argument replaces it.
    replaces_when: Ordering,
    order: ValueOrder,
}

pub(super) fn parse_min(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    push(path, argument, comparison, changes, Ordering::Less)
}

pub(super) fn parse_max(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    push(path, argument, comparison, changes, Ordering::Greater)
}

fn push(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
    replaces_when: Ordering,
) -> ParseResult {
    let value = raw::owned(argument);
    changes.push(PathChange::new(
        path,
        MinMax {
            value,
            replaces_when,
            order: comparison.value_order(),
        },
    ));
    Ok(())
}

impl Operator for MinMax {
    fn update<'a>(
        &'a self,
        existing: RawBsonRef<'a>,
        _target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError> {
        let value = self.value.as_raw_bson_ref();
        Ok(
            if self.order.compare(value, existing) == self.replaces_when {
                Change::Borrowed(value)
            } else {
                Change::Keep
            },
        )
    }

    fn create<'a>(&'a self, _target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        Ok(Change::Borrowed(self.value.as_raw_bson_ref()))
    }
}
