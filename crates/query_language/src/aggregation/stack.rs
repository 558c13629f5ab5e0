//! Bounds the stack that nested pipelines use.
//!
//! Each stage pulls from the one before it, and a sub-pipeline runs below all the stages that
//! follow its `$lookup` or `$unionWith`. The limit on stages does not bound that sum, and stages
//! differ tenfold in the stack that they need. So the stack is measured whenever a pipeline is
//! pulled. Below the last check lie at most one pipeline and one facet.

use std::cell::Cell;

use document::DocumentError;

/// The stack that enclosing pipelines may have used when a sub-pipeline is pulled. A thread that
/// runs pipelines needs twice this. Unoptimized code has larger frames.
pub const PIPELINE_STACK_BYTES_MAX: usize = if cfg!(debug_assertions) {
    32 << 20
} else {
    16 << 20
};

/// Optimized code can pull through a simple stage without a stack frame, but needs some to drop it.
/// Only views can nest this many.
const NESTED_STAGES_MAX: usize = 100_000;

/// MongoDB's `MaxSubPipelineDepthExceeded`.
const TOO_DEEP: i32 = 232;

thread_local! {
    static ENCLOSING: Cell<Option<Enclosing>> = const { Cell::new(None) };
}

/// The pipelines that are being pulled on this thread.
#[derive(Clone, Copy)]
struct Enclosing {
    /// The stack address of the outermost.
    base: usize,
    stages: usize,
}

/// One pull of a pipeline, from its start until this is dropped.
pub(super) struct Pull(Option<Enclosing>);

impl Pull {
    /// Starts a pull of a pipeline with `stages` stages. Fails if it is nested too deep.
    pub(super) fn begin(stages: usize) -> Result<Pull, DocumentError> {
        let marker = 0_u8;
        let here = std::ptr::from_ref(&marker).addr();
        let outer = ENCLOSING.get();
        let base = outer.map_or(here, |it| it.base);
        let stages = stages + outer.map_or(0, |it| it.stages);
        if base.abs_diff(here) > PIPELINE_STACK_BYTES_MAX || stages > NESTED_STAGES_MAX {
            return Err(DocumentError::location(
                TOO_DEEP,
                "Maximum depth of nested sub-pipelines exceeded: together they have too many stages",
            ));
        }
        ENCLOSING.set(Some(Enclosing { base, stages }));
        Ok(Pull(outer))
    }
}

impl Drop for Pull {
    fn drop(&mut self) {
        ENCLOSING.set(self.0);
    }
}

#[cfg(test)]
mod tests;
