//! Moves `$skip`, `$limit` and a `$sort` with a limit before stages that return one document per
//! input, so that those stages run only on the remaining documents, and an index can provide the
//! order.

use std::sync::Arc;

use document::path::split_first;

use super::PlacedStage;
use crate::aggregation::stage::{RunStage, Stage, rows_wanted};
use crate::sort::SortSpec;

/// Moves each `$skip`, `$limit` and limited `$sort` as early as possible.
pub(super) fn move_forward(placed: &mut [PlacedStage]) {
    let stages: Vec<Arc<Stage>> = placed.iter().map(|(stage, _)| Arc::clone(stage)).collect();
    for (position, stage) in stages.iter().enumerate() {
        let sort = match stage.as_ref() {
            Stage::Skip(_) | Stage::Limit(_) => None,
            // Moving a sort without a limit saves nothing, and it may have to hold larger
            // documents.
            Stage::Sort(sort) if rows_wanted(&stages[position + 1..]).is_some() => Some(sort),
            _ => continue,
        };
        let passes = |(earlier, _): &&PlacedStage| match earlier.as_ref() {
            Stage::Other(earlier) => {
                earlier.gives_one_for_each()
                    && earlier.near_source().is_none()
                    && sort.is_none_or(|sort| keeps_sort_fields(earlier.as_ref(), sort))
            }
            _ => false,
        };
        let passed = placed[..position].iter().rev().take_while(passes).count();
        placed[position - passed..=position].rotate_right(1);
    }
}

fn keeps_sort_fields(stage: &dyn RunStage, sort: &SortSpec) -> bool {
    let mut names = sort.fields().iter().map(|it| split_first(&it.path).0);
    !sort.is_by_score() && names.all(|name| stage.origin(name).as_deref() == Some(name))
}
