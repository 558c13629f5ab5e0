//! Sines and their kin, in radians. A decimal operand gives a decimal with a double's precision.

use std::f64::consts::PI;

use super::logarithm::{in_type_of, single};
use crate::expression::operands::{Operands, fail, null, number};
use crate::expression::value::Computation;
use crate::math::Math;

/// Where a function is defined, ends included.
struct Domain {
    from: f64,
    to: f64,
    shown: &'static str,
}

const EVERYWHERE: Domain = Domain {
    from: f64::NEG_INFINITY,
    to: f64::INFINITY,
    shown: "(-inf,inf)",
};
const FINITE: Domain = Domain {
    from: f64::MIN,
    to: f64::MAX,
    shown: "(-inf,inf)",
};
const UNIT: Domain = Domain {
    from: -1.0,
    to: 1.0,
    shown: "[-1,1]",
};
const FROM_ONE: Domain = Domain {
    from: 1.0,
    to: f64::INFINITY,
    shown: "[1,inf]",
};

fn apply(operands: &Operands<'_>, domain: &Domain, function: fn(Math, f64) -> f64) -> Computation {
    let Some(value) = single(operands)? else {
        return null();
    };
    let double = value.as_double();
    if !double.is_nan() && !(domain.from..=domain.to).contains(&double) {
        return fail(
            50989,
            format!(
                "cannot apply {} to {}, value must be in {}",
                operands.name,
                operands.shown(0),
                domain.shown
            ),
        );
    }
    number(in_type_of(&[value], function(operands.math(), double)))
}

pub(super) fn sin(operands: &Operands<'_>) -> Computation {
    apply(operands, &FINITE, Math::sin)
}

pub(super) fn cos(operands: &Operands<'_>) -> Computation {
    apply(operands, &FINITE, Math::cos)
}

pub(super) fn tan(operands: &Operands<'_>) -> Computation {
    apply(operands, &FINITE, Math::tan)
}

pub(super) fn asin(operands: &Operands<'_>) -> Computation {
    apply(operands, &UNIT, Math::asin)
}

pub(super) fn acos(operands: &Operands<'_>) -> Computation {
    apply(operands, &UNIT, Math::acos)
}

pub(super) fn atan(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::atan)
}

pub(super) fn sinh(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::sinh)
}

pub(super) fn cosh(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::cosh)
}

pub(super) fn tanh(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::tanh)
}

pub(super) fn asinh(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::asinh)
}

pub(super) fn acosh(operands: &Operands<'_>) -> Computation {
    apply(operands, &FROM_ONE, Math::acosh)
}

pub(super) fn atanh(operands: &Operands<'_>) -> Computation {
    apply(operands, &UNIT, Math::atanh)
}

pub(super) fn degrees_to_radians(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, |_, degrees| degrees * (PI / 180.0))
}

pub(super) fn radians_to_degrees(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, |_, radians| radians * (180.0 / PI))
}

pub(super) fn atan2(operands: &Operands<'_>) -> Computation {
    if operands.any_nullish() {
        return null();
    }
    let (Some(y), Some(x)) = (operands.number(0), operands.number(1)) else {
        return fail(
            51044,
            format!(
                "$atan2 only supports numeric types, not {} and {}",
                operands.type_name(0),
                operands.type_name(1)
            ),
        );
    };
    number(in_type_of(
        &[y, x],
        Math::atan2(operands.math(), y.as_double(), x.as_double()),
    ))
}
