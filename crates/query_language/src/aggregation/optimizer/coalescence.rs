//! Combines consecutive `$match`, `$skip` or `$limit` stages into one.

use std::sync::Arc;

use super::{Dependence, PlacedStage, conjunction, looks_at};
use crate::aggregation::stage::Stage;
use crate::context::Context;
use crate::filter::Filter;

/// The stages, combined where possible. The leading filters stay apart, because a find takes them.
pub(super) fn coalesce(mut placed: Vec<PlacedStage>, context: &Context) -> Vec<PlacedStage> {
    let is_filter = |it: &&PlacedStage| matches!(*it.0, Stage::Match { .. });
    let rest = placed.split_off(placed.iter().take_while(is_filter).count());
    let is_same_kind = |first: &PlacedStage, second: &PlacedStage| match (&*first.0, &*second.0) {
        (Stage::Skip(_), Stage::Skip(_)) | (Stage::Limit(_), Stage::Limit(_)) => true,
        // An expression can fail, so it must not see the documents that the first filter rejects.
        (Stage::Match { .. }, Stage::Match { specification, .. }) => {
            matches!(looks_at(specification, context), Dependence::Paths(_))
        }
        _ => false,
    };
    for stages in rest.chunk_by(is_same_kind) {
        match combined(stages, context) {
            Some(stage) => placed.push((Arc::new(stage), None)),
            None => placed.extend_from_slice(stages),
        }
    }
    placed
}

fn combined(stages: &[PlacedStage], context: &Context) -> Option<Stage> {
    let [(first, _), _, ..] = stages else {
        return None;
    };
    let mut counts = stages.iter().filter_map(|it| match *it.0 {
        Stage::Skip(rows) | Stage::Limit(rows) => Some(rows),
        _ => None,
    });
    match first.as_ref() {
        Stage::Limit(_) => counts.min().map(Stage::Limit),
        Stage::Skip(_) => {
            let sum = counts.try_fold(0, i64::checked_add_unsigned)?;
            Some(Stage::Skip(sum.unsigned_abs()))
        }
        _ => {
            let filters = stages.iter().filter_map(|it| match &*it.0 {
                Stage::Match { specification, .. } => Some(specification),
                _ => None,
            });
            // The conjunction may be nested too deeply.
            let specification = conjunction(&Vec::from_iter(filters));
            let filter = Filter::parse_in(&specification, context).ok()?;
            Some(Stage::Match {
                filter,
                specification,
            })
        }
    }
}
