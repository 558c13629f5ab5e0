//! Dependency analysis: the parts of its input that a stage reads. The other parts can be dropped
//! before it, so that no stage copies, sorts or spills them.
//!
//! Dropping them changes no result and suppresses no error of an expression: a computed field
//! counts even if no later stage reads it.

use super::needs::{Needs, add_sorted};
use super::stage::Stage;
use super::step::Step;
use crate::wanted::Wanted;

/// What `stages` read of their input, if `later` is wanted of their output.
pub(super) fn of_stages(stages: &[Step], later: Wanted) -> Wanted {
    let stages = stages.iter().rev();
    stages.fold(later, |later, stage| of_stage(stage, later))
}

/// Like [`of_stages`], for one stage.
pub(super) fn of_stage(stage: &Stage, mut later: Wanted) -> Wanted {
    let is_known = match stage {
        Stage::Other(stage) => return stage.wants(later),
        _ if later.is_whole() => true,
        Stage::Match(filter) => filter.add_needs(&mut later),
        Stage::Sort(sort) => add_sorted(sort, &mut later),
        Stage::Skip(_) | Stage::Limit(_) => true,
    };
    later.or_whole(is_known)
}

/// The dotted paths that an index must hold to provide the input of `stages`.
pub(super) fn needed_paths(stages: &[Step]) -> Needs {
    let stages = stages.iter().rev();
    stages.fold(None, |later, stage| match &**stage {
        Stage::Match(filter) => {
            let mut paths = later?;
            filter.add_paths(&mut paths).then_some(paths)
        }
        Stage::Sort(sort) => {
            let mut paths = later.filter(|_| !sort.is_by_score())?;
            paths.extend(sort.fields().iter().map(|it| it.path.clone()));
            Some(paths)
        }
        Stage::Skip(_) | Stage::Limit(_) => later,
        Stage::Other(stage) => stage.needed_paths(later),
    })
}

/// Whether the order of the input of `stages` can affect their output, other than in rounding and in
/// the choice among equal values.
pub(super) fn needs_order(stages: &[Step]) -> bool {
    let stages = stages.iter().rev();
    stages.fold(true, |later, stage| match &**stage {
        Stage::Match(_) => later,
        Stage::Sort(_) | Stage::Skip(_) | Stage::Limit(_) => true,
        Stage::Other(stage) => stage.needs_order(later),
    })
}
