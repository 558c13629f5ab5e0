//! Dependency analysis: the top-level input fields that a pipeline reads. The other fields can be
//! dropped when a document is read, so that no stage copies, sorts or spills them.
//!
//! Dropping them changes no result and suppresses no error of an expression: a computed field
//! counts even if no later stage reads it.

use super::needs::{Needs, with_sort};
use super::pipeline::Pipeline;
use super::pushdown;
use super::stage::Stage;

impl Pipeline {
    /// The fields of the input that the output depends on.
    pub(super) fn needs(&self) -> Needs {
        let stages = self.stages.iter().rev();
        stages.fold(None, |later, stage| match stage.as_ref() {
            Stage::Match { specification, .. } => {
                let mut fields = later?;
                pushdown::add_needs(specification, &self.context, &mut fields).then_some(fields)
            }
            Stage::Sort(sort) => with_sort(later, sort),
            Stage::Skip(_) | Stage::Limit(_) => later,
            Stage::Other(stage) => stage.needs(later),
        })
    }

    /// Like [`Pipeline::needs`], but with dotted paths where the stages read only part of a field,
    /// so that an index on those paths can provide the input.
    pub(super) fn needed_paths(&self) -> Needs {
        let stages = self.stages.iter().rev();
        stages.fold(None, |later, stage| match stage.as_ref() {
            Stage::Match { filter, .. } => {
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

    /// Whether the order of the input can affect the output, other than in rounding and in the
    /// choice among equal values.
    pub(super) fn needs_order(&self) -> bool {
        let stages = self.stages.iter().rev();
        stages.fold(true, |later, stage| match stage.as_ref() {
            Stage::Match { .. } => later,
            Stage::Sort(_) | Stage::Skip(_) | Stage::Limit(_) => true,
            Stage::Other(stage) => stage.needs_order(later),
        })
    }
}
