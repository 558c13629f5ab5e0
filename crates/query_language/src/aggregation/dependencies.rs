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
}
