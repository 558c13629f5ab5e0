//! The nodes of a logical plan. A plan is a sequence of steps, each of which reads the rows of the
//! one before it.

use std::ops::{Deref, Range};
use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use document::raw;

use super::stage::Stage;
use crate::context::Uses;

/// The maximum number of stages, including the preceding stages of enclosing pipelines. Each stage
/// pulls from its predecessor, so this limits the call depth.
pub const STAGES_MAX: usize = 1_000;

/// A stage in a plan. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Step {
    stage: Arc<Stage>,
    /// `None` for a stage that the parser or the optimizer has added.
    pub reach: Option<Reach>,
    /// Also `None` unless the plan is [for analysis](crate::Context::for_analysis).
    source: Option<Arc<Source>>,
}

/// A stage as the client wrote it.
#[derive(Debug)]
pub(super) struct Source {
    /// The text of its whole pipeline, which all stages share, and its own bytes there.
    pub pipeline: Arc<RawArrayBuf>,
    bytes: Range<usize>,
    pub kind: Kind,
    pub uses: Uses,
}

/// The static properties of a stage type.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kind {
    pub reach: Reach,
    pub variables: Variables,
}

/// The data on which the output of a stage can depend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    /// The output for each document depends on that document alone.
    Document,
    /// All of its input.
    Input,
    /// Collections or their indexes too.
    Collections,
    /// It takes no input, and replaces the scan of the collection.
    Source,
}

/// How a stage in the sub-pipeline of a `$lookup` can get the values of its variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Variables {
    /// It is parsed once, and reads them while it runs.
    AsParameters,
    /// It evaluates its arguments when it is parsed, or keeps the context to parse more later.
    AsConstants,
}

impl Source {
    /// `text` must be a member of `pipeline`, and not a copy of one.
    pub fn new(pipeline: &Arc<RawArrayBuf>, text: &RawDocument, kind: Kind, uses: Uses) -> Source {
        let start = text.as_bytes().as_ptr().addr() - pipeline.as_bytes().as_ptr().addr();
        Source {
            pipeline: Arc::clone(pipeline),
            bytes: start..start + text.as_bytes().len(),
            kind,
            uses,
        }
    }

    /// For `explain`, and to parse a part of a sub-pipeline with the values of its variables.
    pub fn text(&self) -> &RawDocument {
        let bytes = &self.pipeline.as_bytes()[self.bytes.clone()];
        RawDocument::from_bytes(bytes).expect("it was parsed from these bytes")
    }
}

impl Step {
    pub fn written(stage: Stage, reach: Reach, source: Option<Source>) -> Step {
        Step {
            stage: Arc::new(stage),
            reach: Some(reach),
            source: source.map(Arc::new),
        }
    }

    pub fn added(stage: Stage) -> Step {
        Step {
            stage: Arc::new(stage),
            reach: None,
            source: None,
        }
    }

    /// Replaces the stage with a variant, which stands for the same text.
    pub fn replace(&mut self, stage: Stage) {
        self.stage = Arc::new(stage);
    }

    /// Whether both are clones of one step, and neither has been replaced since.
    pub fn is(&self, other: &Step) -> bool {
        Arc::ptr_eq(&self.stage, &other.stage)
    }

    pub fn source(&self) -> Option<&Arc<Source>> {
        self.source.as_ref()
    }

    /// The stage in the query language; `None` for an internal one.
    pub fn text(&self) -> Option<RawDocumentBuf> {
        match (&*self.stage, &self.source) {
            (_, Some(source)) => Some(source.text().to_owned()),
            (Stage::Match(filter), None) => {
                Some(rawdoc! { "$match": filter.document().to_owned() })
            }
            (Stage::Skip(rows), None) => Some(rawdoc! { "$skip": i64::try_from(*rows).ok()? }),
            (Stage::Limit(rows), None) => Some(rawdoc! { "$limit": i64::try_from(*rows).ok()? }),
            _ => None,
        }
    }

    /// Like [`Step::text`], but with the filter that the optimizer has added to a sub-pipeline.
    pub fn shown(&self) -> Option<RawDocumentBuf> {
        let text = self.text()?;
        let stage = raw::elements(&text).next()?;
        let Some(pipeline) = self.as_other().and_then(|it| it.filtered_pipeline()) else {
            return Some(text);
        };
        let mut out = raw::DocumentWriter::with_capacity(256);
        let begun = out.begin_document(stage.name);
        match stage.value() {
            RawBsonRef::Document(options) => raw::elements(options)
                .filter(|it| it.name != "pipeline")
                .for_each(|it| out.copy(&it)),
            collection => out.append("coll", collection),
        }
        out.append("pipeline", RawBsonRef::Array(&pipeline));
        out.end(begun);
        Some(out.finish())
    }
}

impl Deref for Step {
    type Target = Stage;

    fn deref(&self) -> &Stage {
        &self.stage
    }
}

/// The maximum number of rows that the following steps pull, if a `$limit` determines it.
pub(super) fn rows_wanted(following: &[Step]) -> Option<usize> {
    let mut skipped = 0u64;
    for step in following {
        match &**step {
            Stage::Skip(rows) => skipped = skipped.saturating_add(*rows),
            Stage::Limit(rows) => {
                return usize::try_from(skipped.saturating_add(*rows)).ok();
            }
            Stage::Other(stage) if stage.gives_one_for_each() => {}
            _ => return None,
        }
    }
    None
}
