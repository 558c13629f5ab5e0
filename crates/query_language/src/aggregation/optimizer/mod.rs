//! The passes over a logical plan. They know a stage only by what it declares
//! ([`RunStage`](super::stage::RunStage)), and a filter only by its parsed tree.
//!
//! Each pass is valid on its own, and keeps the rows of a plan that does not fail, in their order
//! up to that of groups. As in MongoDB, a stage no longer fails on a document that a pass keeps
//! from it.
//!
//! Two further steps need more than the plan. `leading` hands the first stages to the planner of
//! the collection, and [`hoisting`] divides a sub-pipeline by the variables that it reads.

mod coalescence;
mod consumers;
mod filters;
pub(super) mod hoisting;
mod implied;
pub(super) mod narrowing;
mod placement;
mod slices;
#[cfg(test)]
mod tests;

use super::step::Step;
use crate::context::Context;
use crate::filter::written::WrittenFilter;

/// A pass that rewrites the steps. [`narrowing`] follows them, and only adds hints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// Moves each condition as early as possible, and adds those that it implies.
    Filters,
    /// Does the same for `$skip`, `$limit`, and a `$sort` with a limit.
    Slices,
    /// Combines neighbours of the same kind.
    Coalescence,
    /// Lets a stage omit the rows and fields that the next ones discard.
    Consumers,
}

/// Whether a filter that is only implied would speed up the scan that it reaches.
pub(super) type IsWorthwhile<'a> = &'a dyn Fn(&WrittenFilter) -> bool;

impl Pass {
    /// In the order in which they run.
    pub const ALL: [Pass; 4] = [
        Pass::Filters,
        Pass::Slices,
        Pass::Coalescence,
        Pass::Consumers,
    ];

    pub fn run(self, steps: &mut Vec<Step>, context: &Context, is_worthwhile: IsWorthwhile<'_>) {
        match self {
            Pass::Filters => filters::push_down(steps, context, is_worthwhile),
            Pass::Slices => slices::move_forward(steps),
            Pass::Coalescence => coalescence::coalesce(steps, context.edition()),
            Pass::Consumers => consumers::inform(steps, context),
        }
    }
}

/// The steps after all passes.
pub(super) fn rewritten(
    mut steps: Vec<Step>,
    context: &Context,
    is_worthwhile: IsWorthwhile<'_>,
) -> Vec<Step> {
    for pass in Pass::ALL {
        pass.run(&mut steps, context, is_worthwhile);
    }
    steps
}
