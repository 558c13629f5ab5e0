//! Splits a pipeline before its first blocking stage, so that the preceding stages can run
//! independently on parts of the input.

use std::collections::BTreeSet;

use super::pipeline::Pipeline;
use super::stage::Stage;
use super::step::{Reach, Step};

/// A pipeline split before its first blocking stage.
#[derive(Debug)]
pub struct PerDocumentSplit {
    /// The per-document stages. Running them on parts of the input and concatenating the outputs
    /// gives the same result as running them on the whole input.
    pub leading: Pipeline,
    /// The top-level fields that `rest` reads; `None` if it may read any.
    pub needed: Option<BTreeSet<String>>,
    /// The remaining stages, which read all of their input before they return a document.
    pub rest: Pipeline,
}

impl Pipeline {
    /// Splits the pipeline; `None` unless it begins with per-document stages that are followed by a
    /// blocking stage, or with a blocking stage that takes batches.
    pub fn split_per_document(&self) -> Option<PerDocumentSplit> {
        let is_local = |step: &Step| step.reach == Some(Reach::Document);
        let mut position = 0;
        loop {
            // `step` returns two fused stages as one, so they are never split.
            let (stage, next) = self.step(position)?;
            match &*stage {
                Stage::Match(_) => {}
                Stage::Other(it)
                    if it.is_stateless() && self.stages[position..next].iter().all(is_local) => {}
                Stage::Other(it) if it.sink().is_some() || it.count_shape().is_some() => break,
                Stage::Sort(_) => break,
                _ => return None,
            }
            position = next;
        }
        let takes_batches =
            matches!(&*self.stages[position], Stage::Other(it) if it.batch_stage().is_some());
        (position > 0 || takes_batches).then(|| {
            let rest = self.part(position..self.stages.len());
            PerDocumentSplit {
                leading: self.part(0..position),
                needed: rest.needs(),
                rest,
            }
        })
    }
}
