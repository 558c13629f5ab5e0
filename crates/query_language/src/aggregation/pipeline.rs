//! Parsed pipelines, and how their stages run.

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawBsonRef, cstr};
use document::{DocumentError, Edition, raw};

use super::borrowed::BorrowedDocuments;
use super::pushdown::PlacedStage;
use super::pushed::{self, PushedPipeline, Run};
use super::stack::Pull;
use super::stage::{Stage, geo_near_not_first, rows_wanted, stoppable};
use super::{carried_scores, stages};
use crate::context::{Context, DocumentStream, NearSource, TextScores};

/// The maximum number of stages, including the preceding stages of enclosing pipelines. Each stage
/// pulls from its predecessor, so this limits the call depth.
pub const STAGES_MAX: usize = 1_000;
/// The nesting levels that stages may add before a depth check is inserted.
const NESTING_UNMEASURED_MAX: usize = 100;

/// A parsed pipeline. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Pipeline {
    pub(super) stages: Vec<Arc<Stage>>,
    /// Each stage's index in the original array; `None` for a moved filter or an internal stage.
    pub(super) written: Vec<Option<usize>>,
    pub(super) context: Context,
}

impl Pipeline {
    /// Parses the `pipeline` array; `context` is the environment of its expressions.
    pub fn parse(stages: &RawArray, context: &Context) -> Result<Pipeline, DocumentError> {
        let context = context.clone().with_scores(TextScores::None);
        crate::resources::parsing(|| Pipeline::parse_facet(stages, &context))
    }

    /// Parses a pipeline whose input has the text scores of `context`, and whose output has none.
    pub(super) fn parse_facet(
        stages: &RawArray,
        context: &Context,
    ) -> Result<Pipeline, DocumentError> {
        Pipeline::parse_scored(stages, context, carried_scores::last_reader(stages))
    }

    /// Parses the expansion of one stage, which passes on the scores that its input carries.
    pub(super) fn parse_expansion(
        stages: &RawArray,
        context: &Context,
    ) -> Result<Pipeline, DocumentError> {
        match context.scores() {
            TextScores::Carried => Pipeline::parse_scored(stages, context, Some(usize::MAX)),
            _ => Pipeline::parse_facet(stages, context),
        }
    }

    /// `last_reader` is the position of the last stage that needs text scores.
    fn parse_scored(
        stages: &RawArray,
        context: &Context,
        last_reader: Option<usize>,
    ) -> Result<Pipeline, DocumentError> {
        let mut parsed: Vec<PlacedStage> = Vec::new();
        let mut inner = context.clone().with_near_source(NearSource::None);
        let internal = |stage| (Arc::new(stage), None);
        let is_carried = |context: &Context| matches!(context.scores(), TextScores::Carried);
        if last_reader.is_none() && is_carried(&inner) {
            parsed.push(internal(carried_scores::store(TextScores::None)));
            inner = inner.with_scores(TextScores::None);
        }
        let mut levels = 0;
        for (position, stage) in raw::members(stages).enumerate() {
            let around = context.stages_around() + position + 1;
            if around > STAGES_MAX {
                return Err(DocumentError::location(
                    7_749_501,
                    format!("Pipeline length must be no longer than {STAGES_MAX} stages"),
                ));
            }
            inner = inner.inside(around);
            levels += raw::depth(stage);
            let RawBsonRef::Document(stage) = stage else {
                return Err(DocumentError::type_mismatch(
                    "Each element of the 'pipeline' array must be an object",
                ));
            };
            if Some(position) < last_reader
                && matches!(inner.scores(), TextScores::Of(_))
                && carried_scores::changes_documents(stage)
            {
                parsed.push(internal(carried_scores::store(inner.scores().clone())));
                inner = inner.with_scores(TextScores::Carried);
            }
            let parse = |context: &Context| stages::parse(stage, position == 0, context);
            let stage = if is_carried(&inner) {
                carried_scores::parse(stage, &inner, parse)?
            } else {
                parse(&inner)?
            };
            inner = stage.context_behind(inner, parsed.is_empty())?;
            if stage.makes_documents() && !parsed.is_empty() {
                return Err(DocumentError::location(
                    40602,
                    "$documents is only valid as the first stage in a pipeline",
                ));
            }
            if stage.is_geo_near() && !parsed.iter().all(|(it, _)| it.matches_all()) {
                return Err(geo_near_not_first());
            }
            parsed.push((Arc::new(stage), Some(position)));
            if Some(position) == last_reader && is_carried(&inner) {
                parsed.push(internal(carried_scores::store(TextScores::None)));
                inner = inner.with_scores(TextScores::None);
            }
            if levels > NESTING_UNMEASURED_MAX && context.edition() >= Edition::Second {
                parsed.push(internal(stages::nesting::limit()));
                levels = 0;
            }
        }
        let (stages, written) = parsed.into_iter().unzip();
        Ok(Pipeline {
            stages,
            written,
            context: context.clone(),
        })
    }

    /// Whether there are no stages.
    pub fn is_empty(&self) -> bool {
        self.stages.is_empty()
    }

    /// Whether the first stage searches with `$text`.
    pub(crate) fn begins_with_text(&self) -> bool {
        let first = self.stages.first().map(AsRef::as_ref);
        matches!(first, Some(Stage::Match { filter, .. }) if filter.text().is_some())
    }

    /// Whether the first stage generates the documents, so no collection is read.
    pub fn makes_documents(&self) -> bool {
        self.stages
            .first()
            .is_some_and(|stage| stage.makes_documents())
    }

    /// The stages in execution order; `written` is the array they were parsed from.
    pub fn shown(&self, written: &RawArray) -> Vec<RawDocumentBuf> {
        let written: Vec<RawBsonRef<'_>> = raw::members(written).collect();
        let shown = self.stages.iter().zip(&self.written);
        let shown = shown.filter_map(|(stage, position)| match (stage.as_ref(), position) {
            (_, Some(position)) => Some(written.get(*position)?.as_document()?.to_owned()),
            (Stage::Match { specification, .. }, None) => {
                let mut stage = RawDocumentBuf::new();
                stage.append(cstr!("$match"), &**specification);
                Some(stage)
            }
            _ => None,
        });
        shown.collect()
    }

    /// Runs the stages lazily over `input`. An error ends the stream.
    pub fn run(&self, input: DocumentStream) -> DocumentStream {
        self.output(self.run_from(0, input))
    }

    /// Like `run`, over borrowed documents: the first stage decides whether to copy them.
    pub fn run_borrowed(&self, input: BorrowedDocuments) -> DocumentStream {
        let Some((first, next)) = self.step(0) else {
            return self.output(input.into_stream());
        };
        let bound = rows_wanted(&self.stages[next..]);
        let stream = stages::run_borrowed(&first, input, bound, &self.context);
        self.output(self.run_from(next, stoppable(stream, &self.context)))
    }

    /// A new execution whose input is pushed.
    pub(super) fn pushed(&self) -> PushedPipeline {
        let mut pushed = PushedPipeline::default();
        let resources = self.context.resources();
        let mut position = 0;
        while let Some((stage, next)) = self.step(position) {
            let (sink, rest) = match stage.as_ref() {
                Stage::Sort(sort) => {
                    let limit = rows_wanted(&self.stages[next..]);
                    (stages::sorting::sink(sort.clone(), limit, resources), next)
                }
                Stage::Other(other) if !other.is_stateless() => match other.sink() {
                    Some(sink) => (sink, next),
                    None => (pushed::buffer(resources), position),
                },
                _ => {
                    let (one, context) = (Arc::clone(&stage), self.context.clone());
                    let run =
                        move |input| stoppable(stages::run(&one, input, None, &context), &context);
                    pushed.add_streaming(stage, Box::new(run));
                    position = next;
                    continue;
                }
            };
            let all = self.clone();
            let rest: Run =
                Box::new(move |rows| all.output(all.run_from(rest, stoppable(rows, &all.context))));
            return pushed.ending_in(sink, rest);
        }
        pushed
    }

    /// Runs the stages starting at `position`.
    fn run_from(&self, mut position: usize, input: DocumentStream) -> DocumentStream {
        let mut stream = input;
        while let Some((stage, next)) = self.step(position) {
            let is_sort = matches!(*stage, Stage::Sort(_));
            let bound = is_sort.then(|| rows_wanted(&self.stages[next..])).flatten();
            stream = stages::run(&stage, stream, bound, &self.context);
            stream = stoppable(stream, &self.context);
            position = next;
        }
        stream
    }

    /// The stage to run at `position`, which may be fused with its successor, and the next
    /// position.
    pub(super) fn step(&self, position: usize) -> Option<(Arc<Stage>, usize)> {
        let stage = self.stages.get(position)?;
        let next = self.stages.get(position + 1).map(AsRef::as_ref);
        if let (Stage::Other(stage), Some(Stage::Other(next))) = (stage.as_ref(), next)
            && let Some(fused) = stage.fused_with(next.as_ref())
        {
            return Some((Arc::new(Stage::Other(fused)), position + 2));
        }
        Some((Arc::clone(stage), position + 1))
    }

    /// Whether the output for each document depends on that document alone.
    pub(super) fn is_stateless(&self) -> bool {
        let is_stateless = |stage: &Stage| matches!(stage, Stage::Other(it) if it.is_stateless());
        self.stages.iter().all(|stage| is_stateless(stage))
    }

    /// Wraps the stream of the last stage: checks the stack, and ends after an error.
    fn output(&self, mut stream: DocumentStream) -> DocumentStream {
        let (stages, mut failed) = (self.stages.len(), false);
        Box::new(std::iter::from_fn(move || {
            if failed {
                return None;
            }
            let next = match Pull::begin(stages) {
                Ok(_pull) => stream.next(),
                Err(error) => Some(Err(error)),
            };
            failed = matches!(next, Some(Err(_)));
            next
        }))
    }
}
