//! A pipeline whose input is pushed instead of pulled, so that `$facet` can feed several pipelines
//! in one pass without buffering their input.
//!
//! Each document immediately passes through the leading streaming stages and into the [`Sink`] of
//! the first stateful stage. The remaining stages run when the input has ended.

use std::iter::once;

use bson::raw::RawDocument;
use document::DocumentError;

use super::stage::{Sink, Stage};
use super::step::Step;
use crate::context::DocumentStream;
use crate::resources::QueryResources;
use crate::spill::DocumentBuffer;

/// Runs one or more stages over a stream.
pub(super) type Run = Box<dyn Fn(DocumentStream) -> DocumentStream>;

/// Receives the output of a pushed pipeline.
pub(super) type Emit<'e> = dyn FnMut(&RawDocument) -> Result<(), DocumentError> + 'e;

/// An execution of a pipeline whose input is pushed.
#[derive(Default)]
pub(super) struct PushedPipeline {
    streaming: Vec<Streaming>,
    /// The sink and the stages that run on its output; `None` if all stages stream.
    end: Option<(Box<dyn Sink>, Run)>,
}

struct Streaming {
    stage: Step,
    run: Run,
    /// The number of documents that have reached the stage.
    seen: u64,
}

/// A sink for a stage that does not implement its own: it buffers the input and returns it
/// unchanged.
pub(super) fn buffer(resources: &QueryResources) -> Box<dyn Sink> {
    Box::new(DocumentBuffer::new("$facet", resources))
}

impl PushedPipeline {
    /// Appends a `$match`, a `$skip`, a `$limit` or a stateless stage.
    pub fn add_streaming(&mut self, stage: Step, run: Run) {
        self.streaming.push(Streaming {
            stage,
            run,
            seen: 0,
        });
    }

    /// Completes the pipeline with a sink and the stages after it.
    pub fn ending_in(mut self, sink: Box<dyn Sink>, rest: Run) -> PushedPipeline {
        self.end = Some((sink, rest));
        self
    }

    /// Whether a `$limit` discards all further input.
    pub fn is_satisfied(&self) -> bool {
        is_satisfied(&self.streaming)
    }

    /// Processes the next input document.
    pub fn push(
        &mut self,
        document: &RawDocument,
        emit: &mut Emit<'_>,
    ) -> Result<(), DocumentError> {
        if self.is_satisfied() {
            return Ok(());
        }
        match &mut self.end {
            Some((sink, _)) => pass(&mut self.streaming, document, &mut |row| sink.push(row)),
            None => pass(&mut self.streaming, document, emit),
        }
    }

    /// Ends the input and emits the remaining output.
    pub fn finish(self, emit: &mut Emit<'_>) -> Result<(), DocumentError> {
        match self.end {
            Some((sink, rest)) => rest(sink.finish()?).try_for_each(|row| emit(&row?)),
            None => Ok(()),
        }
    }
}

fn is_satisfied(stages: &[Streaming]) -> bool {
    let is_full = |it: &Streaming| matches!(*it.stage, Stage::Limit(rows) if it.seen >= rows);
    stages.iter().any(is_full)
}

fn pass(
    stages: &mut [Streaming],
    document: &RawDocument,
    emit: &mut Emit<'_>,
) -> Result<(), DocumentError> {
    let Some((first, rest)) = stages.split_first_mut() else {
        return emit(document);
    };
    first.seen += 1;
    let passes = match &*first.stage {
        Stage::Match(filter) => filter.try_matches(document)?,
        Stage::Skip(rows) => first.seen > *rows,
        Stage::Limit(rows) => first.seen <= *rows,
        Stage::Sort(_) => unreachable!("a sort does not stream"),
        Stage::Other(_) => {
            let input = Box::new(once(Ok(document.to_owned())));
            for row in (first.run)(input) {
                pass(rest, &row?, emit)?;
                if is_satisfied(rest) {
                    break;
                }
            }
            return Ok(());
        }
    };
    if passes {
        pass(rest, document, emit)?;
    }
    Ok(())
}

impl Sink for DocumentBuffer {
    fn push(&mut self, document: &RawDocument) -> Result<(), DocumentError> {
        DocumentBuffer::push(self, document.to_owned())
    }

    fn finish(self: Box<Self>) -> Result<DocumentStream, DocumentError> {
        Ok(Box::new(self.into_documents()))
    }
}
