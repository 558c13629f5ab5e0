//! `$similarityCosine $similarityDotProduct $similarityEuclidean`, on arrays and BSON vectors.

use bson::raw::{RawBson, RawBsonRef};
use bson::spec::BinarySubtype;
use document::number::Numeric;
use document::{DocumentError, raw};

use super::binary_numbers::{self, ByteOrder};
use super::named::{NamedParameters, Wording};
use crate::expression::operands::{Operands, fail, null};
use crate::expression::parse::list;
use crate::expression::scope::Scope;
use crate::expression::tree::Expression;
use crate::expression::value::Computation;
use crate::interruption;

const NOT_TWO_VECTORS: i32 = 10_413_209;

const SIMILARITY: NamedParameters = NamedParameters {
    not_object: 10_413_208,
    unknown: 10_413_207,
    wording: Wording::Requires,
    parameters: &[("vectors", Some(NOT_TWO_VECTORS)), ("score", None)],
};

/// Parses `[a, b]` or `{vectors: [a, b], score}` into these three operands.
pub(super) fn operands(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Vec<Expression>, DocumentError> {
    let arguments = match argument {
        RawBsonRef::Array(_) => vec![Some(argument), None],
        _ => SIMILARITY.arguments(name, argument)?,
    };
    let Some(vectors @ RawBsonRef::Array(_)) = arguments[0] else {
        return fail(10_413_205, format!("'vectors' of {name} must be an array"));
    };
    let score @ RawBsonRef::Boolean(_) = arguments[1].unwrap_or(false.into()) else {
        return fail(10_413_206, format!("'score' of {name} must be a Boolean"));
    };
    let mut operands = list(vectors, scope)?;
    if operands.len() != 2 {
        return fail(NOT_TWO_VECTORS, format!("{name} takes two vectors"));
    }
    operands.push(Expression::constant(score));
    Ok(operands)
}

pub(super) fn cosine(operands: &Operands<'_>) -> Computation {
    let finish = |[product, left, right]: [f64; 3]| {
        if left == 0.0 || right == 0.0 {
            0.0
        } else {
            product / (left.sqrt() * right.sqrt())
        }
    };
    measure(operands, |a, b| [a * b, a * a, b * b], finish, halfway)
}

pub(super) fn dot_product(operands: &Operands<'_>) -> Computation {
    measure(operands, |a, b| [a * b], |[sum]| sum, halfway)
}

pub(super) fn euclidean(operands: &Operands<'_>) -> Computation {
    let terms = |a, b| [(a - b) * (a - b)];
    measure(operands, terms, |[sum]| sum.sqrt(), |it| 1.0 / (1.0 + it))
}

/// Maps [-1, 1] to [0, 1].
fn halfway(similarity: f64) -> f64 {
    (1.0 + similarity) / 2.0
}

/// Sums the `terms` of all pairs of elements, in order, and passes the sums to `finish`.
fn measure<const N: usize>(
    operands: &Operands<'_>,
    terms: impl Fn(f64, f64) -> [f64; N],
    finish: impl Fn([f64; N]) -> f64,
    score: fn(f64) -> f64,
) -> Computation {
    if operands.any_nullish() {
        return null();
    }
    let name = operands.name;
    let (left, right) = (vector(operands, 0)?.count(), vector(operands, 1)?.count());
    if left != right {
        let message = format!("the vectors of {name} differ in length: {left} and {right}");
        return fail(10_413_202, message);
    }
    let number = |element: RawBsonRef<'_>, code| match (element, Numeric::of(element)) {
        (_, Some(number)) => Ok(number.as_double()),
        (RawBsonRef::Boolean(bit), _) => Ok(f64::from(u8::from(bit))),
        _ => fail(code, format!("{name} takes vectors of numbers or Booleans")),
    };
    let mut sums = [0.0; N];
    for (a, b) in vector(operands, 0)?.zip(vector(operands, 1)?) {
        interruption::count(1)?;
        let terms = terms(number(a, 10_413_203)?, number(b, 10_413_204)?);
        sums.iter_mut().zip(terms).for_each(|(sum, it)| *sum += it);
    }
    let similarity = finish(sums);
    let is_score = operands.value(2) == RawBsonRef::Boolean(true);
    Ok(Some(RawBson::Double(if is_score {
        score(similarity)
    } else {
        similarity
    })))
}

fn vector<'a>(
    operands: &'a Operands<'_>,
    index: usize,
) -> Result<Box<dyn Iterator<Item = RawBsonRef<'a>> + 'a>, DocumentError> {
    match operands.value(index) {
        RawBsonRef::Array(array) => Ok(Box::new(raw::members(array))),
        RawBsonRef::Binary(binary) if binary.subtype == BinarySubtype::Vector => Ok(Box::new(
            binary_numbers::elements(binary.bytes, ByteOrder::Little)?,
        )),
        _ => {
            let (name, found) = (operands.name, operands.type_name(index));
            fail(
                10_413_200,
                format!("{name} takes arrays or vectors, not {found}"),
            )
        }
    }
}
