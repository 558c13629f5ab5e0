//! The interface of pipeline stages, and stream combinators for implementing them.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use bson::raw::RawDocument;
use bson::{Bson, RawArrayBuf, RawDocumentBuf};
use document::path::split_first;
use document::{DocumentError, raw};

use super::batch_stage::BatchStage;
use super::borrowed::BorrowedDocuments;
use super::column_demand::ColumnDemand;
use super::consumer::Consumer;
use super::group_ends::GroupEnds;
use super::leading_sample::LeadingSample;
use super::needs::Needs;
use super::unwinding::Unwinding;
use crate::context::{Available, Context, DocumentStream, NearSource, TextScores};
use crate::filter::written::WrittenFilter;
use crate::search::SearchKind;
use crate::sort::SortSpec;
use crate::wanted::{ReadPaths, Wanted};

/// The one-document result of a stage that only counts its input: `{$count: field}`, or the
/// `{$group: {_id: <constant>, field: {$sum: 1}}}` of the drivers' `count_documents`.
#[derive(Debug, Clone, PartialEq)]
pub struct CountShape {
    /// The `_id` of the result; `None` for `$count`, which has no `_id`.
    pub id: Option<Bson>,
    /// Name of the counter.
    pub field: String,
}

/// The metadata that a stage or a sub-pipeline makes available.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Provided {
    pub available: Available,
    pub text_score: bool,
}

/// The conditions on a stage's output that may filter its input as well, without being moved there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Inherited {
    None,
    /// Those that require a scalar to be present, because the stage only removes values.
    OnScalars,
    /// All that are tests of paths, because the stage passes its input on.
    OnPaths,
}

/// A parsed stage. Stages that a find can replace have their own variants.
#[derive(Debug)]
pub(super) enum Stage {
    Match(WrittenFilter),
    Sort(SortSpec),
    Skip(u64),
    Limit(u64),
    Other(Box<dyn RunStage>),
}

impl Stage {
    /// The context for parsing the stages that follow this stage.
    pub fn context_after(
        &self,
        context: Context,
        is_first: bool,
    ) -> Result<Context, DocumentError> {
        Ok(match self {
            Stage::Match(filter) if filter.text().is_some() => {
                if !is_first {
                    return Err(text_not_first());
                }
                context.scored_by(filter)
            }
            Stage::Match(_) | Stage::Sort(_) | Stage::Skip(_) | Stage::Limit(_) => context,
            Stage::Other(stage) => {
                let context = stage.provides().added_to(context);
                match stage.near_source() {
                    Some(source) => context.with_near_source(source),
                    None => context.with_near_source_after_stage(|path| stage.keeps_existing(path)),
                }
            }
        })
    }

    /// Whether the stage is `$geoNear`.
    pub fn is_geo_near(&self) -> bool {
        matches!(self, Stage::Other(stage) if stage.near_source().is_some())
    }

    /// Whether the stage is a `$match` without conditions.
    pub fn matches_all(&self) -> bool {
        matches!(self, Stage::Match(filter) if filter.is_always_true())
    }

    /// The filter, if the stage is a `$match`.
    pub fn as_match(&self) -> Option<&WrittenFilter> {
        match self {
            Stage::Match(filter) => Some(filter),
            _ => None,
        }
    }

    /// The stage's implementation, unless it has a variant of its own.
    pub fn as_other(&self) -> Option<&dyn RunStage> {
        match self {
            Stage::Other(stage) => Some(stage.as_ref()),
            _ => None,
        }
    }

    /// Whether the stage takes no input.
    pub fn makes_documents(&self) -> bool {
        matches!(self, Stage::Other(stage) if stage.makes_documents())
    }
}

impl Provided {
    /// The metadata that the rows described by `context` have.
    pub fn by(context: &Context) -> Provided {
        let mut available = context.metadata().available;
        // A sub-pipeline is first parsed without its collection's text index, so assume that
        // `$text` will provide a score.
        available.score |= matches!(context.scores(), TextScores::NoIndex);
        Provided {
            available,
            text_score: !matches!(context.scores(), TextScores::None),
        }
    }

    fn added_to(self, mut context: Context) -> Context {
        let metadata = context.metadata_mut();
        metadata.available.score |= self.available.score;
        metadata.available.score_details |= self.available.score_details;
        if self.text_score && metadata.is_carried {
            return context.with_scores(TextScores::Carried);
        }
        context
    }
}

/// The name of a stage as it is written; empty if it has no field.
pub(super) fn name_of(stage: &RawDocument) -> &str {
    raw::elements(stage).next().map_or("", |field| field.name)
}

/// MongoDB's error for a `$text` that does not run directly on a collection's documents.
pub(super) fn text_not_first() -> DocumentError {
    DocumentError::location(
        17313,
        "$match with $text is only allowed as the first pipeline stage",
    )
}

/// MongoDB's error for a `$geoNear` that does not run directly on a collection's documents.
pub(super) fn geo_near_not_first() -> DocumentError {
    DocumentError::location(
        40603,
        "$geoNear was not the first stage in the pipeline after optimization. $geoNear is only \
         valid as the first stage in a pipeline",
    )
}

/// The interface of every stage that has no variant of its own in `Stage`.
pub(super) trait RunStage: Debug + Send + Sync {
    /// The stage's output over `input`.
    fn run(&self, input: DocumentStream) -> DocumentStream;

    /// Like `run`, with a hint for source stages: at most `rows_wanted` documents will be pulled.
    fn run_for(&self, input: DocumentStream, _rows_wanted: Option<usize>) -> DocumentStream {
        self.run(input)
    }

    /// Like `run`, over borrowed documents.
    fn run_borrowed(&self, input: BorrowedDocuments) -> DocumentStream {
        self.run(input.into_stream())
    }

    /// The shape of the result, if the stage only counts its input.
    fn count_shape(&self) -> Option<CountShape> {
        None
    }

    /// The top-level input fields that the stage depends on, given that later stages read only the
    /// fields `later` of its output. `None` means the whole document.
    fn needs(&self, _later: Needs) -> Needs {
        None
    }

    /// Like [`RunStage::needs`], for nested paths too. A stage implements either of the two.
    fn wants(&self, later: Wanted) -> Wanted {
        Wanted::of_top_level(self.needs(later.top_level()))
    }

    /// If the stage streams, and copies all fields other than those that it reads or writes, adds
    /// the paths of those and returns true.
    fn add_touched(&self, _paths: &mut dyn ReadPaths) -> bool {
        false
    }

    /// The dotted paths that an index must hold to provide the input, given those of the output.
    /// Unlike [`RunStage::wants`], it lists a parent whose type matters, which an index does not store.
    fn needed_paths(&self, later: Needs) -> Needs {
        let top_level = |paths: BTreeSet<String>| {
            let names = paths.iter().map(|it| split_first(it).0.to_owned());
            names.collect()
        };
        // A name with a dot, which `$getField` can read, is not a path.
        let fields = self
            .wants(Wanted::of_top_level(later.map(top_level)))
            .top_level();
        fields.filter(|fields| !fields.iter().any(|it| it.contains('.')))
    }

    /// Whether the order of the input matters, given whether that of the output does.
    fn needs_order(&self, _later: bool) -> bool {
        true
    }

    /// Set for a `$group` that needs only the first or last document of each group.
    fn group_ends(&self) -> Option<GroupEnds> {
        None
    }

    /// Set for a `$group` that accepts columnar input as [`super::Followers`].
    fn column_demand(&self) -> Option<ColumnDemand> {
        None
    }

    /// Set if the batch executor can run the stage.
    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        None
    }

    /// Set for `$sample`.
    fn sample(&self) -> Option<LeadingSample> {
        None
    }

    /// Maps an output `path` to the input path that has the same value, including intermediate
    /// arrays and missing values, so that a condition on one path can be rewritten for the other.
    /// `None` if no such path is known.
    fn origin(&self, _path: &str) -> Option<String> {
        None
    }

    /// The conditions on the output that also hold for the input that it came from.
    fn inherited_conditions(&self) -> Inherited {
        Inherited::None
    }

    /// For a `$group`, the input path whose value is the key, or the part of it, at `path`.
    fn key_origin(&self, _path: &str) -> Option<String> {
        None
    }

    /// Like [`RunStage::needs`] for a document that follows one with which it shares the top-level
    /// fields that pass `is_shared`. `None` unless that needs fewer fields.
    fn needs_of_repeats(&self, _is_shared: &dyn Fn(&str) -> bool) -> Needs {
        None
    }

    /// Whether the stage preserves the value at `path` in documents that have one.
    fn keeps_existing(&self, path: &str) -> bool {
        self.origin(path).is_some_and(|origin| origin == path)
    }

    /// Whether the stage returns exactly one document per input document.
    fn gives_one_for_each(&self) -> bool {
        false
    }

    /// Whether the output for each document depends on that document alone.
    fn is_stateless(&self) -> bool {
        self.gives_one_for_each()
    }

    /// Whether the stage can return rows long before it has read all of its input.
    fn streams(&self) -> bool {
        self.is_stateless()
    }

    /// Whether the stage stores its input rows, so that their size matters.
    fn holds_rows(&self) -> bool {
        false
    }

    /// Starts a push-based execution of a blocking stage; `None` if the stage does not support it.
    fn sink(&self) -> Option<Box<dyn Sink>> {
        None
    }

    /// The options of an `$unwind` stage.
    fn unwinding(&self) -> Option<&Arc<Unwinding>> {
        None
    }

    /// A variant of the stage that saves work by relying on what follows it, if there is one.
    fn with_consumer(&self, _consumer: Consumer<'_>) -> Option<Stage> {
        None
    }

    /// The sub-pipeline, if a [`Consumer::ForeignFilter`] was added to it.
    fn filtered_pipeline(&self) -> Option<RawArrayBuf> {
        None
    }

    /// Fuses this stage and the next into a single stage that needs less memory, if possible.
    fn fused_with(&self, _next: &dyn RunStage) -> Option<Box<dyn RunStage>> {
        None
    }

    /// Splits the stage into its initial sort, which an index may provide, and the rest of the
    /// stage. A window with `partitionBy` is split only if `allows_partitions`.
    fn without_sort(&self, _allows_partitions: bool) -> Option<(SortSpec, Box<dyn RunStage>)> {
        None
    }

    /// The proximity search that this stage begins with.
    fn near_source(&self) -> Option<NearSource> {
        None
    }

    /// Splits the stage into the filter of its proximity search, which only the planner can run,
    /// and the rest of the stage.
    fn without_search(&self) -> Result<Option<(WrittenFilter, Stage)>, DocumentError> {
        Ok(None)
    }

    /// Whether the stage takes no input and must come first.
    fn makes_documents(&self) -> bool {
        false
    }

    /// The kind and the specification of a search stage.
    fn search(&self) -> Option<(SearchKind, &RawDocument)> {
        None
    }

    /// The metadata that the stage adds.
    fn provides(&self) -> Provided {
        Provided::default()
    }

    /// Whether the output is ordered by `{$meta: "score"}`.
    fn is_ordered_by_score(&self) -> bool {
        false
    }
}

/// A blocking stage whose input is pushed one document at a time.
pub(super) trait Sink {
    /// Takes the next document.
    fn push(&mut self, document: &RawDocument) -> Result<(), DocumentError>;

    /// Ends the input and returns the stage's output.
    fn finish(self: Box<Self>) -> Result<DocumentStream, DocumentError>;
}

/// Maps each document to any number of documents.
pub(super) fn flat_map(
    input: DocumentStream,
    function: impl Fn(RawDocumentBuf) -> Result<DocumentStream, DocumentError> + Send + 'static,
) -> DocumentStream {
    Box::new(input.flat_map(move |document| {
        let rows = document.and_then(&function);
        rows.unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))
    }))
}

/// Maps each document to one document.
pub(super) fn map(
    input: DocumentStream,
    mut function: impl FnMut(RawDocumentBuf) -> Result<RawDocumentBuf, DocumentError> + Send + 'static,
) -> DocumentStream {
    Box::new(input.map(move |document| function(document?)))
}

/// Consumes all input before returning the first document.
pub(super) fn blocking<I, T>(
    input: I,
    consume: impl FnOnce(I) -> Result<T, DocumentError> + Send + 'static,
) -> DocumentStream
where
    I: Send + 'static,
    T: IntoIterator<Item = Result<RawDocumentBuf, DocumentError>>,
    T::IntoIter: Send + 'static,
{
    let mut pending = Some((input, consume));
    let mut output: Option<T::IntoIter> = None;
    Box::new(std::iter::from_fn(move || {
        if let Some((input, consume)) = pending.take() {
            match consume(input) {
                Ok(rows) => output = Some(rows.into_iter()),
                Err(error) => return Some(Err(error)),
            }
        }
        output.as_mut()?.next()
    }))
}

pub(super) type Items<T> = Box<dyn Iterator<Item = Result<T, DocumentError>> + Send>;

/// The number of items between cancellation checks.
const STOP_INTERVAL: u32 = 128;

/// Adds periodic cancellation checks, since a stage may produce many documents from one input.
pub(super) fn stoppable<T: 'static>(mut items: Items<T>, context: &Context) -> Items<T> {
    let Some(stop) = context.stop().cloned() else {
        return items;
    };
    let mut given = 0u32;
    Box::new(std::iter::from_fn(move || {
        given = given.wrapping_add(1);
        if given.is_multiple_of(STOP_INTERVAL) && stop.is_cancelled() {
            // The caller knows why the operation was cancelled, and replaces this error.
            return Some(Err(DocumentError::bad_value(
                "the operation was interrupted",
            )));
        }
        items.next()
    }))
}
