//! Comparisons and arithmetic on vectors of one type.
//!
//! The loops have no branches, and are compiled for each SIMD instruction set; the CPU's best is
//! chosen at run time. Each lane does what the interpreter does, with no reordering or fused
//! multiply-add, so all sets give the same bits. A kernel returns `None` for what needs the general
//! rules: mixed types, an overflow, or a NaN.

use std::borrow::Cow;
use std::cmp::Ordering;

use bson::raw::RawBson;
use bson::spec::ElementType;
use fearless_simd::{Level, Simd};

use super::vector::Vector;

/// Integers up to this magnitude are exact as doubles.
const EXACT_INTEGER_MAX: u64 = 1 << 53;
/// Flags are counted this many at a time, so that a selective filter skips most of them.
const FLAGS_PER_CHUNK: usize = 64;

/// The outcomes of a comparison that count as true.
#[derive(Debug, Clone, Copy)]
pub struct Accepted {
    pub(crate) less: bool,
    pub(crate) equal: bool,
    pub(crate) greater: bool,
}

impl Accepted {
    #[inline(always)]
    fn test<T: PartialOrd>(self, left: T, right: T) -> bool {
        (self.less & (left < right))
            | (self.equal & (left == right))
            | (self.greater & (left > right))
    }
}

/// An arithmetic operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
}

/// An operand in the type of a kernel.
enum Lanes<'v, T: Copy> {
    Each(Cow<'v, [T]>),
    Same(T),
}

/// Compares two vectors of numbers or of dates.
pub(crate) fn compare(
    accepted: Accepted,
    left: &Vector,
    right: &Vector,
    rows: usize,
) -> Option<Vec<bool>> {
    fn run<T: Copy + PartialOrd>(it: Accepted, l: Lanes<T>, r: Lanes<T>, rows: usize) -> Vec<bool> {
        zip(&l, &r, rows, move |l, r| (it.test(l, r), false)).0
    }
    if let (Some(left), Some(right)) = (int32s(left), int32s(right)) {
        return Some(run(accepted, left, right, rows));
    }
    if let (Some(left), Some(right)) = (dates(left), dates(right)) {
        return Some(run(accepted, left, right, rows));
    }
    if is_integer(left) && is_integer(right) {
        return Some(run(accepted, int64s(left)?, int64s(right)?, rows));
    }
    if !(is_exact_as_double(left) && is_exact_as_double(right)) {
        return None;
    }
    let test = move |l: f64, r: f64| (accepted.test(l, r), l.is_nan() | r.is_nan());
    let (results, has_nan) = zip(&doubles(left)?, &doubles(right)?, rows, test);
    (!has_nan).then_some(results)
}

/// Compares strings that rarely repeat with a constant, bytewise, without decoding them.
pub(crate) fn compare_strings(accepted: Accepted, left: &Vector, right: &str) -> Option<Vec<bool>> {
    let Vector::Mixed(values) = left else {
        return None;
    };
    let test = |row| {
        let value = values.encoded(row);
        let bytes = value.filter(|it| it.kind == ElementType::String)?.bytes;
        let text = bytes.get(4..bytes.len() - 1)?;
        Some(accepted.test(text.cmp(right.as_bytes()), Ordering::Equal))
    };
    (0..values.len()).map(test).collect()
}

/// Applies an operator to vectors of numbers, as `expression::operators::arithmetic` does.
pub(crate) fn calculate(operator: Arithmetic, operands: &[&Vector], rows: usize) -> Option<Vector> {
    let start = match operator {
        // The sum starts at 0, which turns -0.0 into 0.0.
        Arithmetic::Add if !is_integer(operands.first()?) => Some(RawBson::Int32(0)),
        // A product with a double in it is computed in doubles from its first factor on.
        Arithmetic::Multiply if !operands.iter().all(|it| is_integer(it)) => {
            Some(RawBson::Double(1.0))
        }
        _ => None,
    };
    let start = start.map(|it| Vector::Constant(Some(it)));
    let mut operands = start.iter().chain(operands.iter().copied());
    let first = combine(operator, operands.next()?, operands.next()?, rows)?;
    operands.try_fold(first, |result, it| combine(operator, &result, it, rows))
}

fn combine(operator: Arithmetic, left: &Vector, right: &Vector, rows: usize) -> Option<Vector> {
    if operator == Arithmetic::Divide || !(is_integer(left) && is_integer(right)) {
        let (l, r) = (doubles(left)?, doubles(right)?);
        let checked = |result: f64| (result, result.is_nan());
        let (results, is_unusual) = match operator {
            Arithmetic::Add => zip(&l, &r, rows, |l, r| checked(l + r)),
            Arithmetic::Subtract => zip(&l, &r, rows, |l, r| checked(l - r)),
            Arithmetic::Multiply => zip(&l, &r, rows, |l, r| checked(l * r)),
            Arithmetic::Divide => zip(&l, &r, rows, |l, r| (l / r, (l / r).is_nan() | (r == 0.0))),
        };
        return (!is_unusual).then_some(Vector::Double(results));
    }
    if let (Some(l), Some(r)) = (int32s(left), int32s(right)) {
        let narrow = |wide: i64| (wide as i32, wide != i64::from(wide as i32));
        let (results, overflows) = match operator {
            Arithmetic::Add => zip(&l, &r, rows, |l, r| narrow(i64::from(l) + i64::from(r))),
            Arithmetic::Subtract => zip(&l, &r, rows, |l, r| narrow(i64::from(l) - i64::from(r))),
            _ => zip(&l, &r, rows, |l, r| narrow(i64::from(l) * i64::from(r))),
        };
        return (!overflows).then_some(Vector::Int32(results));
    }
    let (l, r) = (int64s(left)?, int64s(right)?);
    let (results, overflows) = match operator {
        Arithmetic::Add => zip(&l, &r, rows, |l, r| {
            let sum = l.wrapping_add(r);
            (sum, (l ^ sum) & (r ^ sum) < 0)
        }),
        Arithmetic::Subtract => zip(&l, &r, rows, |l, r| {
            let difference = l.wrapping_sub(r);
            (difference, (l ^ r) & (l ^ difference) < 0)
        }),
        _ => zip(&l, &r, rows, i64::overflowing_mul),
    };
    (!overflows).then_some(Vector::Int64(results))
}

/// The positions at which `flags` has the value `wanted`.
pub(crate) fn positions(flags: &[bool], wanted: bool) -> Vec<u32> {
    let count_in = |flags: &[bool]| flags.iter().map(|it| u8::from(*it == wanted)).sum::<u8>();
    let chunks = || flags.chunks(FLAGS_PER_CHUNK);
    let total: usize = chunks().map(|it| usize::from(count_in(it))).sum();
    if total == 0 {
        return Vec::new();
    }
    let (mut found, mut count) = (vec![0; total + 1], 0);
    let starts = (0..).step_by(FLAGS_PER_CHUNK);
    for (start, chunk) in starts.zip(chunks()).filter(|it| count_in(it.1) > 0) {
        // Writing every position avoids a branch that the CPU could not predict.
        for (position, flag) in (start..).zip(chunk) {
            found[count] = position;
            count += usize::from(*flag == wanted);
        }
    }
    found.truncate(total);
    found
}

/// The results of `lane` for each row, and whether it flagged any.
#[inline(always)]
fn zip<T: Copy, U: Copy + Default>(
    left: &Lanes<'_, T>,
    right: &Lanes<'_, T>,
    rows: usize,
    lane: impl Fn(T, T) -> (U, bool),
) -> (Vec<U>, bool) {
    let mut results = vec![U::default(); rows];
    let is_flagged = vectorized(
        #[inline(always)]
        || match (left, right) {
            (Lanes::Each(l), Lanes::Each(r)) => fill(
                &mut results,
                l.iter().zip(&r[..]).map(|(l, r)| lane(*l, *r)),
            ),
            (Lanes::Each(l), Lanes::Same(r)) => fill(&mut results, l.iter().map(|l| lane(*l, *r))),
            (Lanes::Same(l), Lanes::Each(r)) => fill(&mut results, r.iter().map(|r| lane(*l, *r))),
            (Lanes::Same(l), Lanes::Same(r)) => fill(&mut results, std::iter::repeat(lane(*l, *r))),
        },
    );
    (results, is_flagged)
}

#[inline(always)]
fn fill<U>(results: &mut [U], lanes: impl Iterator<Item = (U, bool)>) -> bool {
    let mut is_flagged = false;
    for (result, (value, flag)) in results.iter_mut().zip(lanes) {
        *result = value;
        is_flagged |= flag;
    }
    is_flagged
}

#[inline(always)]
fn vectorized<T>(work: impl FnOnce() -> T) -> T {
    fearless_simd::dispatch!(Level::new(), simd => simd.vectorize(work))
}

fn is_integer(vector: &Vector) -> bool {
    use {RawBson as C, Vector as V};
    matches!(
        vector,
        V::Int32(_) | V::Int64(_) | V::Constant(Some(C::Int32(_) | C::Int64(_)))
    )
}

fn is_exact_as_double(vector: &Vector) -> bool {
    let is_exact = |it: &i64| it.unsigned_abs() <= EXACT_INTEGER_MAX;
    match vector {
        Vector::Int64(values) => values.iter().all(is_exact),
        Vector::Constant(Some(RawBson::Int64(value))) => is_exact(value),
        _ => true,
    }
}

fn int32s(vector: &Vector) -> Option<Lanes<'_, i32>> {
    match vector {
        Vector::Int32(values) => Some(Lanes::Each(values.into())),
        Vector::Constant(Some(RawBson::Int32(value))) => Some(Lanes::Same(*value)),
        _ => None,
    }
}

fn int64s(vector: &Vector) -> Option<Lanes<'_, i64>> {
    match vector {
        Vector::Int32(values) => Some(Lanes::Each(values.iter().map(|it| (*it).into()).collect())),
        Vector::Int64(values) => Some(Lanes::Each(values.into())),
        Vector::Constant(Some(RawBson::Int32(value))) => Some(Lanes::Same((*value).into())),
        Vector::Constant(Some(RawBson::Int64(value))) => Some(Lanes::Same(*value)),
        _ => None,
    }
}

fn dates(vector: &Vector) -> Option<Lanes<'_, i64>> {
    match vector {
        Vector::Date(values) => Some(Lanes::Each(values.into())),
        Vector::Constant(Some(RawBson::DateTime(it))) => Some(Lanes::Same(it.timestamp_millis())),
        _ => None,
    }
}

fn doubles(vector: &Vector) -> Option<Lanes<'_, f64>> {
    match vector {
        Vector::Int32(values) => Some(Lanes::Each(values.iter().map(|it| (*it).into()).collect())),
        Vector::Int64(values) => Some(Lanes::Each(values.iter().map(|it| *it as f64).collect())),
        Vector::Double(values) => Some(Lanes::Each(values.into())),
        Vector::Constant(Some(RawBson::Int32(value))) => Some(Lanes::Same((*value).into())),
        Vector::Constant(Some(RawBson::Int64(value))) => Some(Lanes::Same(*value as f64)),
        Vector::Constant(Some(RawBson::Double(value))) => Some(Lanes::Same(*value)),
        _ => None,
    }
}
