//! `$covariancePop` and `$covarianceSamp`, from co-moments that can be merged (Chan's formula).

use bson::raw::RawBson;
use document::number::Numeric;
use document::order::Decimal;

use super::arithmetic::{add, multiply, subtract};
use super::sliding::Summary;

/// The partial aggregate of the pairs in a range of documents.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pairs {
    finite: Option<Moments>,
    /// The infinity or NaN that the non-finite pairs sum to.
    non_finite: Option<Numeric>,
}

#[derive(Debug, Clone, Copy)]
struct Moments {
    count: i64,
    sum_x: Numeric,
    sum_y: Numeric,
    /// The sum of the products of the deviations from the means.
    products: Numeric,
}

impl Summary for Pairs {}

impl Pairs {
    /// The aggregate of a single pair; empty unless both values are numbers.
    pub fn of(x: &RawBson, y: &RawBson) -> Pairs {
        let number = |value: &RawBson| Numeric::of(value.as_raw_bson_ref());
        let Some((x, y)) = number(x).zip(number(y)) else {
            return Pairs::default();
        };
        let finite = (is_finite(x) && is_finite(y)).then_some(Moments {
            count: 1,
            sum_x: x,
            sum_y: y,
            products: Numeric::Int32(0),
        });
        Pairs {
            finite,
            non_finite: finite.is_none().then(|| non_finite_product(x, y)),
        }
    }

    /// Merges this range with the one that follows it.
    pub fn joined(&self, later: &Pairs) -> Pairs {
        Pairs {
            finite: merge(self.finite, later.finite, Moments::joined),
            non_finite: merge(self.non_finite, later.non_finite, add),
        }
    }

    /// The population or sample covariance. As in MongoDB, infinities and NaNs affect the result
    /// only if there are at least two finite pairs.
    pub fn covariance(self, sample: bool) -> RawBson {
        match (self.finite, self.non_finite) {
            (None, _) => RawBson::Null,
            (Some(Moments { count: 1, .. }), _) if sample => RawBson::Null,
            (Some(Moments { count: 1, .. }), _) => RawBson::Double(0.0),
            (_, Some(value)) if value.as_double().is_nan() => RawBson::Double(f64::NAN),
            (_, Some(infinity)) => infinity.into(),
            (Some(moments), None) => {
                let divisor = Numeric::Double((moments.count - i64::from(sample)) as f64);
                moments.products.divide(divisor).into()
            }
        }
    }
}

impl Moments {
    fn joined(self, later: Moments) -> Moments {
        let mean = |sum: Numeric, count| sum.divide(Numeric::Int64(count));
        let count = self.count + later.count;
        let sum_y = add(self.sum_y, later.sum_y);
        let apart_x = subtract(mean(later.sum_x, later.count), mean(self.sum_x, self.count));
        let apart_y = subtract(mean(later.sum_y, later.count), mean(sum_y, count));
        let between = multiply(multiply(apart_x, apart_y), Numeric::Int64(later.count));
        Moments {
            count,
            sum_x: add(self.sum_x, later.sum_x),
            sum_y,
            products: add(add(self.products, between), later.products),
        }
    }
}

fn merge<T: Copy>(left: Option<T>, right: Option<T>, join: fn(T, T) -> T) -> Option<T> {
    let both = left.zip(right).map(|(left, right)| join(left, right));
    both.or(left).or(right)
}

fn is_finite(number: Numeric) -> bool {
    match number {
        Numeric::Decimal(decimal) => matches!(decimal, Decimal::Finite { .. }),
        _ => number.as_double().is_finite(),
    }
}

/// The product of a pair with an infinity or NaN, as in MongoDB: zero counts as positive, and
/// opposite infinities give NaN.
fn non_finite_product(x: Numeric, y: Numeric) -> Numeric {
    if !is_finite(x) && !is_finite(y) && add(x, y).as_double().is_nan() {
        return Numeric::Double(f64::NAN);
    }
    let factor = |it: Numeric| if it.is_zero() { Numeric::Int32(1) } else { it };
    multiply(factor(x), factor(y))
}
