//! Trigonometric and hyperbolic functions, in radians. A decimal operand gives a decimal.

use std::f64::consts::PI;

use document::number::Numeric;
use document::order::{Decimal, Number};

use super::logarithm::{as_decimals, in_type_of, single};
use crate::decimal_math;
use crate::expression::operands::{Operands, fail, null};
use crate::expression::value::Computation;
use crate::math::Math;

/// The domain of a function, as a closed interval.
struct Domain {
    from: f64,
    to: f64,
    shown: &'static str,
}

impl Domain {
    fn contains(&self, value: Decimal) -> bool {
        let compare = |bound: f64| Number::Decimal(value).compare(&Number::Double(bound));
        match value {
            Decimal::NaN { .. } => true,
            // A domain of all finite numbers includes the decimals beyond the largest double.
            Decimal::Finite { .. } if self.to == f64::MAX => true,
            _ => compare(self.from).is_ge() && compare(self.to).is_le(),
        }
    }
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

fn apply(
    operands: &Operands<'_>,
    domain: &Domain,
    doubles: fn(Math, f64) -> f64,
    decimals: fn(Decimal) -> Decimal,
) -> Computation {
    let Some(value) = single(operands)? else {
        return null();
    };
    let double = value.as_double();
    let exact = as_decimals(operands, [value])?;
    let is_defined = match exact {
        Some([value]) => domain.contains(value),
        None => double.is_nan() || (domain.from..=domain.to).contains(&double),
    };
    if !is_defined {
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
    operands.result(match exact {
        Some([value]) => Numeric::Decimal(decimals(value)),
        None => in_type_of(&[value], doubles(operands.math(), double)),
    })
}

pub(super) fn sin(operands: &Operands<'_>) -> Computation {
    apply(operands, &FINITE, Math::sin, decimal_math::sin)
}

pub(super) fn cos(operands: &Operands<'_>) -> Computation {
    apply(operands, &FINITE, Math::cos, decimal_math::cos)
}

pub(super) fn tan(operands: &Operands<'_>) -> Computation {
    apply(operands, &FINITE, Math::tan, decimal_math::tan)
}

pub(super) fn asin(operands: &Operands<'_>) -> Computation {
    apply(operands, &UNIT, Math::asin, decimal_math::asin)
}

pub(super) fn acos(operands: &Operands<'_>) -> Computation {
    apply(operands, &UNIT, Math::acos, decimal_math::acos)
}

pub(super) fn atan(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::atan, decimal_math::atan)
}

pub(super) fn sinh(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::sinh, decimal_math::sinh)
}

pub(super) fn cosh(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::cosh, decimal_math::cosh)
}

pub(super) fn tanh(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::tanh, decimal_math::tanh)
}

pub(super) fn asinh(operands: &Operands<'_>) -> Computation {
    apply(operands, &EVERYWHERE, Math::asinh, decimal_math::asinh)
}

pub(super) fn acosh(operands: &Operands<'_>) -> Computation {
    apply(operands, &FROM_ONE, Math::acosh, decimal_math::acosh)
}

pub(super) fn atanh(operands: &Operands<'_>) -> Computation {
    apply(operands, &UNIT, Math::atanh, decimal_math::atanh)
}

pub(super) fn degrees_to_radians(operands: &Operands<'_>) -> Computation {
    apply(
        operands,
        &EVERYWHERE,
        |_, degrees| degrees * (PI / 180.0),
        decimal_math::degrees_to_radians,
    )
}

pub(super) fn radians_to_degrees(operands: &Operands<'_>) -> Computation {
    apply(
        operands,
        &EVERYWHERE,
        |_, radians| radians * (180.0 / PI),
        decimal_math::radians_to_degrees,
    )
}

pub(super) fn atan2(operands: &Operands<'_>) -> Computation {
    if operands.any_nullish() {
        return null();
    }
    let (Some(y), Some(x)) = (operands.number(0), operands.number(1)) else {
        return fail(
            if operands.number(0).is_none() {
                51044
            } else {
                51045
            },
            format!(
                "$atan2 only supports numeric types, not {} and {}",
                operands.type_name(0),
                operands.type_name(1)
            ),
        );
    };
    if let Some([y, x]) = as_decimals(operands, [y, x])? {
        return operands.result(Numeric::Decimal(decimal_math::atan2(
            operands.edition(),
            y,
            x,
        )));
    }
    operands.result(in_type_of(
        &[y, x],
        Math::atan2(operands.math(), y.as_double(), x.as_double()),
    ))
}
