//! The nodes of a logical plan. A plan is a sequence of steps, each of which reads the rows of the one
//! before it.

use std::ops::Deref;
use std::sync::Arc;

use bson::raw::RawBsonRef;
use bson::{RawDocumentBuf, rawdoc};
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
    source: Option<Arc<Source>>,
}

/// A stage as the client wrote it.
#[derive(Debug)]
pub(super) struct Source {
    /// For `explain`, and to parse a part of a sub-pipeline with the values of its variables.
    pub text: RawDocumentBuf,
    pub kind: Kind,
    /// Empty unless the context of the parse records them.
    pub uses: Uses,
}

/// What holds for every stage of one name.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kind {
    pub reach: Reach,
    pub variables: Variables,
}

/// What the output of a stage can depend on.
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
    /// A `$match` that only tests paths.
    pub fn of_filter(text: RawDocumentBuf) -> Source {
        let kind = Kind {
            reach: Reach::Document,
            variables: Variables::AsParameters,
        };
        let uses = Uses::default();
        Source { text, kind, uses }
    }
}

impl Step {
    pub fn written(stage: Stage, source: Source) -> Step {
        Step {
            stage: Arc::new(stage),
            source: Some(Arc::new(source)),
        }
    }

    pub fn added(stage: Stage) -> Step {
        Step {
            stage: Arc::new(stage),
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
            (_, Some(source)) => Some(source.text.clone()),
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
