//! The registry of the accumulators for `$group` and window functions.

mod accumulator;
mod add_to_set;
mod average;
mod column;
mod deviation;
mod first_last;
mod flattening;
mod group_total;
mod merge_objects;
mod merged;
mod min_max;
mod n_values;
mod partial_aggregate;
mod percentile;
mod push;
mod sum;
mod total;

use document::Edition;
use document::value_order::ValueOrder;

pub use column::Column;

pub(crate) use accumulator::{Accumulator, value_bytes};
pub(crate) use flattening::array_input;
pub(crate) use group_total::GroupTotal;
pub(crate) use merged::MergedObject;
pub(crate) use n_values::Which;
pub(crate) use partial_aggregate::{Stretch, StretchKind};
pub(crate) use percentile::{check_percentile_method, percentiles};

/// Creates a parameterless accumulator that compares values in the given order.
type Start = fn(&ValueOrder) -> Box<dyn Accumulator>;

/// The form of an accumulator's argument.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// One expression.
    Unary(Start),
    /// An empty document, `{}`.
    Count,
    /// `{n, input}`.
    Some(Which),
    /// `{sortBy, output}`.
    Top(Which),
    /// `{n, sortBy, output}`.
    TopN(Which),
    Percentile,
    Median,
    /// Recognized but unsupported, with the reason.
    Refused(&'static str),
}

impl Kind {
    /// Creates an accumulator. Kinds that have no such parameter ignore `n` and `percentiles`.
    pub fn start(self, order: &ValueOrder, n: usize, percentiles: &[f64]) -> Box<dyn Accumulator> {
        match self {
            Kind::Unary(start) => start(order),
            Kind::Count => sum(Edition::CURRENT),
            Kind::Some(which) => n_values::start(order, which, n),
            Kind::TopN(which) => n_values::start_sorted(which, n, false),
            Kind::Top(which) => n_values::start_sorted(which, 1, true),
            Kind::Median => median(),
            Kind::Percentile => percentile(percentiles.to_vec()),
            Kind::Refused(_) => unreachable!("refused by the parser"),
        }
    }
}

/// All accumulators, including those that are rejected with an explicit error.
pub(crate) const REGISTRY: &[(&str, Kind)] = &[
    (
        "$accumulator",
        Kind::Refused("server-side JavaScript is not available"),
    ),
    ("$addToSet", Kind::Unary(add_to_set::start)),
    ("$avg", Kind::Unary(|_| average::start(Edition::CURRENT))),
    ("$bottom", Kind::Top(Which::Greatest)),
    ("$bottomN", Kind::TopN(Which::Greatest)),
    (
        "$concatArrays",
        Kind::Unary(|_| flattening::start("$concatArrays", push::start())),
    ),
    ("$count", Kind::Count),
    ("$first", Kind::Unary(|_| first_last::start_first())),
    ("$firstN", Kind::Some(Which::First)),
    ("$last", Kind::Unary(|_| first_last::start_last())),
    ("$lastN", Kind::Some(Which::Last)),
    ("$max", Kind::Unary(min_max::start_max)),
    ("$maxN", Kind::Some(Which::Greatest)),
    ("$median", Kind::Median),
    (
        "$mergeObjects",
        Kind::Unary(|_| merge_objects::start(5_911_200)),
    ),
    ("$min", Kind::Unary(min_max::start_min)),
    ("$minN", Kind::Some(Which::Least)),
    ("$percentile", Kind::Percentile),
    ("$push", Kind::Unary(|_| push::start())),
    (
        "$setUnion",
        Kind::Unary(|order| flattening::start("$setUnion", add_to_set::start(order))),
    ),
    ("$stdDevPop", Kind::Unary(|_| deviation::start_population())),
    ("$stdDevSamp", Kind::Unary(|_| deviation::start_sample())),
    ("$sum", Kind::Unary(|_| sum::start(Edition::CURRENT))),
    ("$top", Kind::Top(Which::Least)),
    ("$topN", Kind::TopN(Which::Least)),
];

/// `$mergeObjects` as a window function, which has another error code.
pub(crate) const MERGE_IN_WINDOW: Kind = Kind::Unary(|_| merge_objects::start(40400));

/// The names of all accumulators.
pub(crate) fn accumulator_names() -> Vec<&'static str> {
    REGISTRY.iter().map(|(name, _)| *name).collect()
}

pub(crate) fn sum(edition: Edition) -> Box<dyn Accumulator> {
    sum::start(edition)
}

pub(crate) fn average(edition: Edition) -> Box<dyn Accumulator> {
    average::start(edition)
}

pub(crate) fn min(order: &ValueOrder) -> Box<dyn Accumulator> {
    min_max::start_min(order)
}

pub(crate) fn max(order: &ValueOrder) -> Box<dyn Accumulator> {
    min_max::start_max(order)
}

pub(crate) fn deviation_of_population() -> Box<dyn Accumulator> {
    deviation::start_population()
}

pub(crate) fn deviation_of_sample() -> Box<dyn Accumulator> {
    deviation::start_sample()
}

/// Creates a `$percentile` accumulator, whose result has one value per requested percentile.
pub(crate) fn percentile(asked: Vec<f64>) -> Box<dyn Accumulator> {
    percentile::start(asked, false)
}

pub(crate) fn median() -> Box<dyn Accumulator> {
    percentile::start(vec![0.5], true)
}
