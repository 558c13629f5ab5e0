//! Parses a pipeline into a plan, and runs its steps.

use std::ops::Range;
use std::sync::Arc;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use bson::{RawDocumentBuf, rawdoc};
use document::{DocumentError, Edition, raw};

use super::borrowed::BorrowedDocuments;
use super::needs::Needs;
use super::optimizer::narrowing::Hints;
use super::pushed::{self, PushedPipeline, Run};
use super::set_aside::OpenRun;
use super::stack::Pull;
use super::stage::{Provided, Stage, geo_near_not_first, name_of, stoppable};
use super::statistics::{Meter, StageStatistics, Stopwatch};
use super::step::{Kind, STAGES_MAX, Source, Step, rows_wanted};
use super::{consumption, dependencies, metadata_propagation, optimizer, stages};
use crate::context::{Context, DocumentStream, Export, NearSource, RowMetadata, TextScores, Uses};
use crate::metadata::Meta;
use crate::resources::QueryResources;
use crate::search::SearchKind;
use crate::sort::SortSpec;
use crate::wanted::Wanted;

/// The nesting levels that stages may add to a document before a depth check is inserted.
const NESTING_UNMEASURED_MAX: usize = 100;

/// A parsed pipeline. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Pipeline {
    pub(super) stages: Vec<Step>,
    /// The context of the first stage. It assumes that rows carry no metadata.
    pub(super) context: Context,
    /// The metadata that the output has, for a sub-pipeline that exports it to its enclosing stage.
    pub(super) provided: Provided,
    /// Empty until the pipeline is optimized.
    pub(super) hints: Hints,
    /// Set while the pipeline runs for explain, with the position in the meter of its first stage.
    pub(super) meter: Option<(Arc<Meter>, usize)>,
}

impl Pipeline {
    /// Parses the `pipeline` array; `context` is the environment of its expressions.
    pub fn parse(stages: &RawArray, context: &Context) -> Result<Pipeline, DocumentError> {
        let export = context.metadata().export;
        let last_reader = metadata_propagation::last_reader(stages, |_| true);
        let is_token = |meta| meta == Meta::SearchSequenceToken;
        let source = stages::placement::ranked_source(stages);
        let metadata = RowMetadata {
            is_in_pipeline: true,
            wants_sequence_tokens: export.is_some() && context.metadata().wants_sequence_tokens
                || last_reader.is_some()
                    && metadata_propagation::last_reader(stages, is_token).is_some(),
            search_meta: matches!(source, Some("$search" | "$searchMeta")).then(Arc::default),
            ..RowMetadata::default()
        };
        let mut context = context.clone().with_scores(TextScores::None);
        *context.metadata_mut() = metadata;
        crate::resources::parsing(|| Pipeline::parse_stages(stages, &context, last_reader, export))
    }

    /// Parses a pipeline whose input has the metadata of `context`, and whose output has none.
    pub(super) fn parse_facet(
        stages: &RawArray,
        context: &Context,
    ) -> Result<Pipeline, DocumentError> {
        let last_reader = metadata_propagation::last_reader(stages, |_| true);
        Pipeline::parse_stages(stages, context, last_reader, None)
    }

    /// Parses the stages that a stage such as `$fill` expands into. If the input carries metadata,
    /// the output does too.
    pub(super) fn parse_expansion(
        stages: &RawArray,
        context: &Context,
    ) -> Result<Pipeline, DocumentError> {
        let export = context.metadata().is_carried.then_some(Export::Plain);
        let last_reader = metadata_propagation::last_reader(stages, |_| true);
        Pipeline::parse_stages(stages, context, last_reader, export)
    }

    /// `last_reader` is the position of the last stage that reads metadata.
    fn parse_stages(
        stages: &RawArray,
        context: &Context,
        last_reader: Option<usize>,
        export: Option<Export>,
    ) -> Result<Pipeline, DocumentError> {
        let last_reader = export.map_or(last_reader, |_| Some(usize::MAX));
        let mut parsed: Vec<Step> = Vec::new();
        let mut inner = context.clone().with_near_source(NearSource::None);
        if last_reader.is_none() {
            parsed.extend(metadata_propagation::end(&mut inner).map(Step::added));
        }
        let mut levels = 0;
        let text = context
            .is_for_analysis()
            .then(|| Arc::new(stages.to_owned()));
        let stages = text.as_deref().map_or(stages, |it| it);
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
            if Some(position) < last_reader {
                parsed
                    .extend(metadata_propagation::start_before(stage, &mut inner).map(Step::added));
            }
            let (parsed_stage, kind, uses) = parse_stage(stage, position, &parsed, &mut inner)?;
            let source = text.as_ref().map(|it| Source::new(it, stage, kind, uses));
            let step = Step::written(parsed_stage, kind.reach, source);
            inner = step.context_after(inner, parsed.is_empty())?;
            check_position(&step, &parsed)?;
            parsed.push(step);
            if Some(position) == last_reader {
                parsed.extend(metadata_propagation::end(&mut inner).map(Step::added));
            }
            if levels > NESTING_UNMEASURED_MAX && context.edition() >= Edition::Second {
                parsed.push(Step::added(stages::nesting::limit()));
                levels = 0;
            }
        }
        if let Some(export) = export {
            parsed.extend(metadata_propagation::start(&mut inner).map(Step::added));
            if export == Export::Ranked {
                parsed.push(Step::added(metadata_propagation::rank(final_order(
                    &parsed, &inner,
                )?)));
            }
        }
        Ok(Pipeline {
            stages: parsed,
            context: context.clone().without_carried(),
            provided: Provided::by(&inner),
            hints: Hints::default(),
            meter: None,
        })
    }

    /// The whole pipeline, optimized as by [`Pipeline::split_leading`]. Only the part `later` of its
    /// output is needed.
    pub(super) fn optimized(mut self, later: Wanted) -> Pipeline {
        self.stages = optimizer::rewritten(self.stages, &self.context, &|_| true);
        self.hints = Hints::plan(&mut self.stages, later).0;
        self
    }

    /// What the stages read of their input, if `later` is wanted of their output.
    pub(super) fn wants(&self, later: Wanted) -> Wanted {
        dependencies::of_stages(&self.stages, later)
    }

    /// The top-level fields of the input that the output depends on.
    pub(super) fn needs(&self) -> Needs {
        self.wants(Wanted::Whole).top_level()
    }

    /// The number of stages, including internal ones.
    pub fn len(&self) -> usize {
        self.stages.len()
    }

    /// Whether a `$limit` precedes the first stage that reads all of its input.
    pub fn has_limit(&self) -> bool {
        consumption::has_limit(&self.stages)
    }

    /// The memory and disk that the stages may use.
    pub fn resources(&self) -> &QueryResources {
        self.context.resources()
    }

    /// Whether there are no stages.
    pub fn is_empty(&self) -> bool {
        self.stages.is_empty()
    }

    /// Whether the first stage searches with `$text`.
    pub(crate) fn begins_with_text(&self) -> bool {
        let first = self.stages.first().map(|it| &**it);
        matches!(first, Some(Stage::Match(filter)) if filter.text().is_some())
    }

    /// Whether the first stage generates the documents, so no collection is read.
    pub fn makes_documents(&self) -> bool {
        self.stages
            .first()
            .is_some_and(|stage| stage.makes_documents())
    }

    /// The kind and the specification of the search that the pipeline begins with.
    pub fn search(&self) -> Option<(SearchKind, &RawDocument)> {
        self.stages.first()?.as_other()?.search()
    }

    /// The stages in execution order, of a pipeline parsed [for analysis](Context::for_analysis).
    pub fn shown(&self) -> Vec<RawDocumentBuf> {
        debug_assert!(self.context.is_for_analysis(), "the stages have no text");
        self.stages.iter().filter_map(Step::shown).collect()
    }

    /// The same pipeline, which records its statistics in the returned meter.
    pub fn metered(&self, stopwatch: Stopwatch) -> (Pipeline, Arc<Meter>) {
        let meter = Arc::new(Meter::new(self.stages.len(), stopwatch));
        let mut metered = self.clone();
        metered.meter = Some((Arc::clone(&meter), 0));
        (metered, meter)
    }

    /// The meter of a [metered](Pipeline::metered) pipeline, or of a part of one.
    pub fn meter(&self) -> Option<&Arc<Meter>> {
        self.meter.as_ref().map(|(meter, _)| meter)
    }

    /// The statistics of the input and of each [shown](Pipeline::shown) stage.
    pub fn statistics(&self, meter: &Meter) -> Vec<StageStatistics> {
        let is_shown = self.stages.iter().map(|it| it.text().is_some());
        let mut is_shown = std::iter::once(true).chain(is_shown);
        let mut statistics = meter.entries().clone();
        statistics.retain(|_| is_shown.next() == Some(true));
        statistics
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
        if self.hints.has_any(&self.stages) {
            return self.run(input.into_stream());
        }
        let bound = rows_wanted(&self.stages[next..]);
        let stream = stages::run_borrowed(&first, input, bound, &self.context);
        self.output(self.run_from(next, self.observed(0..next, stream)))
    }

    /// Adds checks for cancellation, and any measurement, to the output of the stages at `positions`.
    fn observed(&self, positions: Range<usize>, stream: DocumentStream) -> DocumentStream {
        let stream = stoppable(stream, &self.context);
        match &self.meter {
            Some((meter, first)) => {
                meter.of_stages(first + positions.start..first + positions.end, stream)
            }
            None => stream,
        }
    }

    /// Starts a push-based execution of the pipeline, in which the caller feeds in the documents.
    pub(super) fn pushed(&self) -> PushedPipeline {
        let mut pushed = PushedPipeline::default();
        let resources = self.context.resources();
        let (all, mut position) = (Arc::new(self.clone()), 0);
        while let Some((stage, next)) = self.step(position) {
            let (sink, rest) = match &*stage {
                Stage::Sort(sort) => {
                    let limit = rows_wanted(&self.stages[next..]);
                    (stages::sorting::sink(sort.clone(), limit, resources), next)
                }
                Stage::Other(other) if !other.is_stateless() => match other.sink() {
                    Some(sink) => (sink, next),
                    None => (pushed::buffer(resources), position),
                },
                _ if let Some(run) = self.run_with_aside(position, next) => {
                    position += run.stages.len();
                    pushed.add_streaming(stage, Box::new(move |input| run.run(input)));
                    continue;
                }
                _ => {
                    let (one, all) = (stage.clone(), Arc::clone(&all));
                    let run = move |input| {
                        let input = all.hints.narrowed(&all.stages[position], input);
                        stoppable(stages::run(&one, input, None, &all.context), &all.context)
                    };
                    pushed.add_streaming(stage, Box::new(run));
                    position = next;
                    continue;
                }
            };
            let rest: Run =
                Box::new(move |rows| all.output(all.run_from(rest, stoppable(rows, &all.context))));
            return pushed.ending_in(sink, rest);
        }
        pushed
    }

    /// The stages from `position` on for which fields are set aside, if none of them has a state. The
    /// first step ends at `next`.
    fn run_with_aside(&self, position: usize, next: usize) -> Option<Pipeline> {
        self.stages[position].as_other()?;
        let end = position + self.hints.aside(&self.stages[position..])?.0;
        let is_stateless = |stage: &Step| match &**stage {
            Stage::Other(stage) => stage.is_stateless(),
            stage => matches!(stage, Stage::Match(_)),
        };
        let is_possible = next <= end && self.stages[position..end].iter().all(is_stateless);
        is_possible.then(|| self.part(position..end))
    }

    /// The stages at `positions`.
    pub(super) fn part(&self, positions: Range<usize>) -> Pipeline {
        let mut part = self.clone();
        part.stages = self.stages[positions.clone()].to_vec();
        part.meter = part
            .meter
            .map(|(meter, first)| (meter, first + positions.start));
        part
    }

    /// Runs the stages starting at `position`.
    fn run_from(&self, mut position: usize, input: DocumentStream) -> DocumentStream {
        let mut stream = input;
        // The runs for which fields are set aside, innermost last, with the positions of their ends.
        let mut runs: Vec<(OpenRun, usize)> = Vec::new();
        while let Some((stage, next)) = self.step(position) {
            stream = self.end_runs(&mut runs, position, next, stream);
            stream = self.hints.narrowed(&self.stages[position], stream);
            if let Some((length, aside)) = self.hints.aside(&self.stages[position..])
                && next <= position + length
            {
                let (rows, run) = aside.begin(stream);
                runs.push((run, position + length));
                stream = rows;
            }
            let takes_bound = matches!(*stage, Stage::Sort(_)) || stage.makes_documents();
            let bound = takes_bound.then(|| rows_wanted(&self.stages[next..]));
            stream = stages::run(&stage, stream, bound.flatten(), &self.context);
            stream = self.observed(position..next, stream);
            position = next;
        }
        self.end_runs(&mut runs, position, usize::MAX, stream)
    }

    /// Ends the runs that do not include all stages from `position` to `next`. Nested runs have the
    /// same end.
    fn end_runs(
        &self,
        runs: &mut Vec<(OpenRun, usize)>,
        position: usize,
        next: usize,
        mut stream: DocumentStream,
    ) -> DocumentStream {
        while let Some((run, end)) = runs.pop_if(|(_, end)| *end < next) {
            // Selecting the best rows reads one row ahead, which would move an enclosing run on to
            // its next document too early.
            let is_sorted_next = end == position && runs.is_empty();
            stream = run.end(stream, is_sorted_next, self.context.resources());
            stream = stages::bounded(stream, &self.context);
        }
        stream
    }

    /// The stage to run at `position`, which may be fused with its successor, and the next
    /// position.
    pub(super) fn step(&self, position: usize) -> Option<(Step, usize)> {
        let stage = self.stages.get(position)?;
        let next = self.stages.get(position + 1).map(|it| &**it);
        if let (Stage::Other(stage), Some(Stage::Other(next))) = (&**stage, next)
            && let Some(fused) = stage.fused_with(next.as_ref())
        {
            return Some((Step::added(Stage::Other(fused)), position + 2));
        }
        Some((stage.clone(), position + 1))
    }

    /// Whether the output for each document depends on that document alone.
    pub(super) fn is_stateless(&self) -> bool {
        let is_stateless = |stage: &Stage| matches!(stage, Stage::Other(it) if it.is_stateless());
        self.stages.iter().all(|stage| is_stateless(stage))
    }

    /// Wraps the last stage's stream to check the stack depth on each pull, and to end the stream
    /// after an error.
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

/// Parses the stage at `position`, which follows the steps `before`.
fn parse_stage(
    text: &RawDocument,
    position: usize,
    before: &[Step],
    context: &mut Context,
) -> Result<(Stage, Kind, Uses), DocumentError> {
    let mut kind = None;
    let mut parse = |context: &Context| {
        let (parsed, uses) = context.with_own_uses(|| stages::parse(text, position == 0, context));
        let (stage, own_kind) = parsed?;
        kind = Some((own_kind, uses));
        Ok(stage)
    };
    let is_in_find = |step: &Step| matches!(**step, Stage::Match(_) | Stage::Sort(_));
    let stage = if context.metadata().is_carried {
        metadata_propagation::parse(text, context, parse)?
    } else if matches!(context.scores(), TextScores::Of(_))
        && name_of(text) == "$match"
        && before.iter().all(is_in_find)
    {
        // This filter becomes part of the search, so it cannot read the score.
        parse(&context.clone().with_scores(TextScores::None))?
    } else {
        parse(context)?
    };
    let (kind, uses) = kind.expect("the stage was parsed");
    Ok((stage, kind, uses))
}

/// Fails if `stage` must come first in a pipeline, but follows the stages in `before`.
fn check_position(stage: &Stage, before: &[Step]) -> Result<(), DocumentError> {
    if stage.makes_documents() && !before.is_empty() {
        return Err(DocumentError::location(
            40602,
            "$documents is only valid as the first stage in a pipeline",
        ));
    }
    if stage.is_geo_near() && !before.iter().all(|it| it.matches_all()) {
        return Err(geo_near_not_first());
    }
    Ok(())
}

/// The sort order of a `$rankFusion` input pipeline's output, used to give tied rows the same rank.
/// `None` if rows cannot tie.
fn final_order(stages: &[Step], context: &Context) -> Result<Option<SortSpec>, DocumentError> {
    for stage in stages.iter().rev() {
        match &**stage {
            Stage::Sort(sort) => return Ok(Some(sort.clone())),
            Stage::Other(stage) if stage.is_ordered_by_score() => {
                let by_score = rawdoc! { "score": { "$meta": Meta::Score.name() } };
                return SortSpec::parse_in(&by_score, context).map(Some);
            }
            Stage::Other(stage) if stage.sample().is_some() => break,
            _ => {}
        }
    }
    Ok(None)
}
