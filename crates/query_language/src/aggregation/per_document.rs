//! Splits a pipeline before its first blocking stage, so that the preceding stages can run
//! independently on parts of the input.

use std::collections::BTreeSet;

use bson::raw::RawArray;
use document::raw;

use super::pipeline::Pipeline;
use super::stage::Stage;

/// Stages whose output for a document depends only on that document, and not on other documents or
/// collections.
const PER_DOCUMENT: &[&str] = &[
    "$addFields",
    "$match",
    "$project",
    "$redact",
    "$replaceRoot",
    "$replaceWith",
    "$set",
    "$unset",
    "$unwind",
];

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

/// The number of leading stages that process each document independently.
pub fn per_document_stages(stages: &RawArray) -> usize {
    let names =
        raw::members(stages).map(|stage| Some(raw::elements(stage.as_document()?).next()?.name));
    names
        .take_while(|name| name.is_some_and(|name| PER_DOCUMENT.contains(&name)))
        .count()
}

impl Pipeline {
    /// Splits the pipeline; `None` unless it begins with per-document stages that are followed by a
    /// blocking stage, or with a blocking stage that takes batches. `per_document` is the result of
    /// [`per_document_stages`] for the array that the pipeline was parsed from.
    pub fn split_per_document(&self, per_document: usize) -> Option<PerDocumentSplit> {
        let is_listed = |written: &Option<usize>| written.is_some_and(|at| at < per_document);
        let mut position = 0;
        loop {
            // `step` returns two fused stages as one, so they are never split.
            let (stage, next) = self.step(position)?;
            match stage.as_ref() {
                Stage::Match { .. } => {}
                Stage::Other(it)
                    if it.is_stateless() && self.written[position..next].iter().all(is_listed) => {}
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
