//! Bounds the stack that nested pipelines use.
//!
//! Each stage pulls from the one before it, so a sub-pipeline runs on top of the stack frames of
//! all stages that follow its `$lookup` or `$unionWith`. The limit on a pipeline's length does not
//! bound the total over all nesting levels, and the stack usage of stages differs tenfold. The
//! stack is therefore measured whenever a document is pulled from a pipeline. At most one pipeline
//! and one facet run deeper than the last check.

use document::DocumentError;

use crate::thread_scope::{self, EnclosingPipelines};

/// The maximum stack that enclosing pipelines may have used when a sub-pipeline is pulled. A thread
/// that runs pipelines needs a stack of twice this size. Debug builds have larger frames.
pub const PIPELINE_STACK_BYTES_MAX: usize = if cfg!(debug_assertions) {
    32 << 20
} else {
    16 << 20
};

/// The maximum total number of stages in nested pipelines. Measuring the stack is not enough:
/// optimized code can pull through a simple stage without a stack frame, but still recurses to drop
/// the stage. Only nested views can reach this limit.
const NESTED_STAGES_MAX: usize = 100_000;

/// MongoDB's `MaxSubPipelineDepthExceeded`.
const TOO_DEEP: i32 = 232;

/// A guard that spans one pull from a pipeline. Dropping it restores the enclosing state.
pub(super) struct Pull(Option<EnclosingPipelines>);

impl Pull {
    /// Starts a pull of a pipeline with `stages` stages. Fails if it is nested too deep.
    pub(super) fn begin(stages: usize) -> Result<Pull, DocumentError> {
        let marker = 0_u8;
        let here = std::ptr::from_ref(&marker).addr();
        let outer = thread_scope::with(|scope| scope.pipelines.get());
        let base = outer.map_or(here, |it| it.base);
        let stages = stages + outer.map_or(0, |it| it.stages);
        if base.abs_diff(here) > PIPELINE_STACK_BYTES_MAX || stages > NESTED_STAGES_MAX {
            return Err(DocumentError::location(
                TOO_DEEP,
                "Maximum depth of nested sub-pipelines exceeded: together they have too many stages",
            ));
        }
        let enclosing = EnclosingPipelines { base, stages };
        thread_scope::with(|scope| scope.pipelines.set(Some(enclosing)));
        Ok(Pull(outer))
    }
}

impl Drop for Pull {
    fn drop(&mut self) {
        thread_scope::with(|scope| scope.pipelines.set(self.0));
    }
}

#[cfg(test)]
mod tests;
