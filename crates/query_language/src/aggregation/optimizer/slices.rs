//! Moves `$skip`, `$limit` and a `$sort` with a limit before stages that return one document per
//! input, so that those stages run only on the remaining documents, and an index can provide the
//! order.

use document::path::split_first;

use crate::aggregation::stage::{RunStage, Stage};
use crate::aggregation::step::{Step, rows_wanted};
use crate::sort::SortSpec;

/// Moves each `$skip`, `$limit` and limited `$sort` as early as possible.
pub(super) fn move_forward(steps: &mut [Step]) {
    for position in 0..steps.len() {
        let sort = match &*steps[position] {
            Stage::Skip(_) | Stage::Limit(_) => None,
            // Moving a sort without a limit saves nothing, and it may have to hold larger
            // documents.
            Stage::Sort(sort) if rows_wanted(&steps[position + 1..]).is_some() => Some(sort),
            _ => continue,
        };
        let passes = |earlier: &&Step| {
            earlier.as_other().is_some_and(|earlier| {
                earlier.gives_one_for_each()
                    && earlier.near_source().is_none()
                    && sort.is_none_or(|sort| keeps_sort_fields(earlier, sort))
            })
        };
        let passed = steps[..position].iter().rev().take_while(passes).count();
        steps[position - passed..=position].rotate_right(1);
    }
}

fn keeps_sort_fields(stage: &dyn RunStage, sort: &SortSpec) -> bool {
    let mut names = sort.fields().iter().map(|it| split_first(&it.path).0);
    !sort.is_by_score() && names.all(|name| stage.origin(name).as_deref() == Some(name))
}
