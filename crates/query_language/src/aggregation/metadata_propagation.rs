//! Makes rows carry their [metadata](crate::metadata) through the stages that need it.
//!
//! Metadata is attached at a search stage or a fusion, before `$score` or `$unionWith`, or before the
//! first stage that changes the results of `$text`. It is detached after the last stage that reads
//! it. In between, most stages copy the metadata like any other field, and `$$ROOT` omits it. If no
//! later stage reads metadata, none is attached.

use std::sync::Arc;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, ErrorKind};

use super::stage::{RunStage, Stage, flat_map, map, name_of};
use super::stages::placement::is_ranked_source;
use crate::context::{Available, Context, DocumentStream, TextScores};
use crate::filter::Filter;
use crate::metadata::{self, Meta};
use crate::sort::SortSpec;

/// Stages that combine their input rows, so that their output has no metadata.
const GROUPING_STAGES: &[&str] = &[
    "$bucket",
    "$bucketAuto",
    "$count",
    "$facet",
    "$group",
    "$sortByCount",
];

/// The position of the last stage that may read a metadata entry for which `is_wanted` is true.
pub(super) fn last_reader(stages: &RawArray, is_wanted: fn(Meta) -> bool) -> Option<usize> {
    let reads = |stage: RawBsonRef<'_>| {
        let Some(stage) = stage.as_document().and_then(|it| raw::elements(it).next()) else {
            return false;
        };
        match (stage.name, stage.value()) {
            // A sub-pipeline reads the metadata of its own rows, so only `let` counts here.
            ("$lookup", RawBsonRef::Document(options)) => {
                raw::field(options, "let").is_some_and(|it| mentions(it, is_wanted))
            }
            (name, _) if name == "$unionWith" || is_ranked_source(name) => false,
            (_, argument) => mentions(argument, is_wanted),
        }
    };
    let readers = raw::members(stages).enumerate();
    let readers = readers.filter(|(_, stage)| reads(*stage));
    readers.map(|(position, _)| position).last()
}

/// Starts carrying metadata if `stage` requires it; called only if a later stage reads metadata.
/// Returns the internal stage to run before `stage`, if any.
pub(super) fn start_before(stage: &RawDocument, context: &mut Context) -> Option<Stage> {
    let name = name_of(stage);
    if is_ranked_source(name) && context.supports_search() {
        // The stage attaches the metadata itself.
        context.metadata_mut().is_carried = true;
        return None;
    }
    let changes_documents = !matches!(name, "$match" | "$sort" | "$skip" | "$limit");
    let loses_score = changes_documents && matches!(context.scores(), TextScores::Of(_));
    (loses_score || matches!(name, "$score" | "$unionWith"))
        .then(|| start(context))
        .flatten()
}

/// The stage that attaches metadata to the rows, unless they carry it already.
pub(super) fn start(context: &mut Context) -> Option<Stage> {
    if std::mem::replace(&mut context.metadata_mut().is_carried, true) {
        return None;
    }
    let scores = context.scores().clone();
    if matches!(scores, TextScores::Of(_)) {
        *context = context.clone().with_scores(TextScores::Carried);
        context.metadata_mut().available.score = true;
    }
    Some(Stage::Other(Box::new(Attach(scores))))
}

/// The stage that detaches the metadata, if the rows carry it.
pub(super) fn end(context: &mut Context) -> Option<Stage> {
    context.metadata().is_carried.then(|| {
        *context = context.clone().without_carried();
        Stage::Other(Box::new(Detach))
    })
}

/// A stage that sets [`Meta::Rank`] to each row's 1-based position. Consecutive rows that tie in
/// `order` all get the rank of the first of them.
pub(super) fn rank(order: Option<SortSpec>) -> Stage {
    Stage::Other(Box::new(Rank(order)))
}

/// Parses a stage whose input carries metadata, and updates `context` for the stage's output.
/// `parse_plain` is the ordinary stage parser.
pub(super) fn parse(
    stage: &RawDocument,
    context: &mut Context,
    parse_plain: impl FnOnce(&Context) -> Result<Stage, DocumentError>,
) -> Result<Stage, DocumentError> {
    let name = name_of(stage);
    if name == "$match" {
        return parse_match(stage, context, parse_plain);
    }
    let parsed = parse_plain(context)?;
    if GROUPING_STAGES.contains(&name) {
        context.metadata_mut().available = Available::default();
    }
    Ok(match parsed {
        Stage::Other(stage) if matches!(name, "$project" | "$replaceRoot" | "$replaceWith") => {
            Stage::Other(Box::new(Reattach {
                stage: stage.into(),
                is_projection: name == "$project",
            }))
        }
        stage => stage,
    })
}

fn parse_match(
    stage: &RawDocument,
    context: &Context,
    parse_plain: impl FnOnce(&Context) -> Result<Stage, DocumentError>,
) -> Result<Stage, DocumentError> {
    // As in MongoDB, a filter cannot read the text score.
    let mut context = context.clone().with_scores(TextScores::None);
    // No path can name the metadata field, but `$jsonSchema` would see it as an extra property.
    let detaches = has_element(stage.into(), &|it| it.name == "$jsonSchema");
    if detaches {
        if mentions(stage.into(), |meta| meta != Meta::TextScore) {
            return Err(DocumentError::new(
                ErrorKind::CommandNotSupported,
                "$meta and $jsonSchema are not supported in the same $match; use two stages",
            ));
        }
        context = context.without_carried();
    }
    Ok(match parse_plain(&context)? {
        Stage::Match(filter) if filter.text().is_none() => {
            let (filter, _) = filter.into_parts();
            Stage::Other(Box::new(MatchCarried { filter, detaches }))
        }
        stage => stage,
    })
}

#[derive(Debug)]
struct Attach(TextScores);

impl RunStage for Attach {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let TextScores::Of(search) = self.0.clone() else {
            return map(input, |document| Ok(metadata::attach(&document, None)));
        };
        map(input, move |document| {
            let score = search.score(&document)?;
            let mut entries = DocumentWriter::with_capacity(48);
            entries.double(Meta::TextScore.name(), score);
            entries.double(Meta::Score.name(), score);
            Ok(metadata::attach(&document, Some(&entries.finish())))
        })
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}

#[derive(Debug)]
struct Detach;

impl RunStage for Detach {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        map(input, |row| Ok(metadata::detach(&row)))
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}

#[derive(Debug)]
struct Rank(Option<SortSpec>);

impl RunStage for Rank {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let order = self.0.clone();
        let (mut position, mut rank, mut previous) = (0i64, 0, None);
        map(input, move |row| {
            position += 1;
            let key = order.as_ref().map(|it| it.key(&row)).transpose()?;
            if key.is_none() || key != previous {
                (rank, previous) = (position, key);
            }
            let mut entries = DocumentWriter::with_capacity(64);
            entries.i64(Meta::Rank.name(), rank);
            for entry in metadata::of(&row).into_iter().flat_map(raw::elements) {
                entries.copy(&entry);
            }
            Ok(metadata::replace(&row, &entries.finish()))
        })
    }
}

/// A `$match` on rows that carry metadata. It is exempt from predicate pushdown, which could move
/// it to rows without metadata.
#[derive(Debug)]
struct MatchCarried {
    filter: Filter,
    /// Whether the filter is tested on a copy without the metadata.
    detaches: bool,
}

impl RunStage for MatchCarried {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let (filter, detaches) = (self.filter.clone(), self.detaches);
        flat_map(input, move |row| {
            let detached = detaches.then(|| metadata::detach(&row));
            let matches = filter.try_matches(detached.as_ref().unwrap_or(&row))?;
            Ok(Box::new(matches.then_some(Ok(row)).into_iter()))
        })
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

/// Wraps a stage that builds a new document from each input, and restores the metadata that the
/// stage may have dropped.
#[derive(Debug)]
struct Reattach {
    stage: Arc<dyn RunStage>,
    /// Whether the stage is `$project`, which keeps the metadata if it only excludes fields. The
    /// result of `$replaceRoot` never has metadata, even if its first field has the metadata
    /// field's name.
    is_projection: bool,
}

impl RunStage for Reattach {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let (stage, is_projection) = (Arc::clone(&self.stage), self.is_projection);
        flat_map(input, move |row| {
            let entries = metadata::of(&row).map(ToOwned::to_owned);
            let output = stage.run(Box::new(std::iter::once(Ok(row))));
            Ok(map(output, move |built| {
                if is_projection && metadata::of(&built).is_some() {
                    return Ok(built);
                }
                Ok(metadata::attach(&built, entries.as_deref()))
            }))
        })
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}

fn mentions(value: RawBsonRef<'_>, is_wanted: fn(Meta) -> bool) -> bool {
    has_element(value, &|it| {
        let meta = || it.value().as_str().and_then(Meta::of_keyword);
        it.name == "$meta" && meta().is_some_and(is_wanted)
    })
}

/// Whether `value` contains a matching element at any depth. The nesting limit for requests bounds
/// the recursion.
fn has_element(value: RawBsonRef<'_>, is_sought: &impl Fn(&raw::Element<'_>) -> bool) -> bool {
    raw::as_container(value).is_some_and(|container| {
        raw::elements(container).any(|it| is_sought(&it) || has_element(it.value(), is_sought))
    })
}
