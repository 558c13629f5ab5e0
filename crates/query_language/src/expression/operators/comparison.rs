//! `$eq $ne $gt $gte $lt $lte $cmp`: BSON order; a missing value is below null.

use std::cmp::Ordering;

use bson::raw::RawBson;

use crate::expression::operands::Operands;
use crate::expression::value::Computation;

fn ordering(operands: &Operands<'_>) -> Ordering {
    operands
        .order()
        .compare(operands.value(0), operands.value(1))
}

fn boolean(value: bool) -> Computation {
    Ok(Some(RawBson::Boolean(value)))
}

pub(super) fn equal(operands: &Operands<'_>) -> Computation {
    boolean(ordering(operands).is_eq())
}

pub(super) fn not_equal(operands: &Operands<'_>) -> Computation {
    boolean(ordering(operands).is_ne())
}

pub(super) fn greater(operands: &Operands<'_>) -> Computation {
    boolean(ordering(operands).is_gt())
}

pub(super) fn greater_or_equal(operands: &Operands<'_>) -> Computation {
    boolean(ordering(operands).is_ge())
}

pub(super) fn less(operands: &Operands<'_>) -> Computation {
    boolean(ordering(operands).is_lt())
}

pub(super) fn less_or_equal(operands: &Operands<'_>) -> Computation {
    boolean(ordering(operands).is_le())
}

pub(super) fn compare_operands(operands: &Operands<'_>) -> Computation {
    Ok(Some(RawBson::Int32(ordering(operands) as i32)))
}
