//! Describes a leading `$sample` to the collection scan.

use std::sync::Arc;

use crate::context::RandomSequence;

/// A `$sample` stage. Its result stays uniform if its input is itself a uniform sample of at least
/// `size` documents.
#[derive(Debug, Clone)]
pub struct LeadingSample {
    /// The number of documents that the stage returns.
    pub size: usize,
    pub(super) draws: Arc<RandomSequence>,
}

impl LeadingSample {
    /// A random number below `bound`, from the pipeline's sequence.
    pub fn draw_below(&self, bound: u64) -> u64 {
        ((u128::from(self.draws.next()) * u128::from(bound)) >> u64::BITS) as u64
    }
}
