//! Splits a pipeline before its first blocking stage, so that the stages before that one can run on
//! parts of the input independently.

use std::collections::BTreeSet;
use std::ops::Range;

use bson::raw::RawArray;
use document::raw;

use super::pipeline::Pipeline;
use super::stage::Stage;

/// Stages whose output for a document depends on nothing else, not even on another collection.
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

/// A pipeline in two parts.
#[derive(Debug)]
pub struct PerDocumentSplit {
    /// At least one stage. Its output for a concatenation of inputs is that of their outputs.
    pub leading: Pipeline,
    /// The top-level fields that `rest` reads; `None` if it may read any.
    pub needed: Option<BTreeSet<String>>,
    /// Reads all of its input before it returns a document.
    pub rest: Pipeline,
}

/// How many of the first `stages` work on each document alone.
pub fn per_document_stages(stages: &RawArray) -> usize {
    let names =
        raw::members(stages).map(|stage| Some(raw::elements(stage.as_document()?).next()?.name));
    names
        .take_while(|name| name.is_some_and(|name| PER_DOCUMENT.contains(&name)))
        .count()
}

impl Pipeline {
    /// The split, if per-document stages lead to a blocking one. `per_document` is
    /// [`per_document_stages`] of the array that the pipeline was parsed from.
    pub fn split_per_document(&self, per_document: usize) -> Option<PerDocumentSplit> {
        let is_listed = |written: &Option<usize>| written.is_some_and(|at| at < per_document);
        let mut position = 0;
        loop {
            // Stages that run fused stay together.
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
        (position > 0).then(|| {
            let rest = self.part(position..self.stages.len());
            PerDocumentSplit {
                leading: self.part(0..position),
                needed: rest.needs(),
                rest,
            }
        })
    }

    fn part(&self, positions: Range<usize>) -> Pipeline {
        let mut part = self.clone();
        part.stages = self.stages[positions.clone()].to_vec();
        part.written = self.written[positions].to_vec();
        part
    }
}
