//! Keeps `{$meta: "textScore"}` available after stages that change documents.
//!
//! The score is attached as a hidden field before the first such stage, and removed after the last
//! stage that reads it. In between, most stages copy it like any other field, and `$$ROOT` omits
//! it. A pipeline that reads no score after a change runs without any of this.

use std::sync::Arc;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::{DocumentError, raw};

use super::stage::{RunStage, Stage, flat_map, map};
use crate::context::{Context, DocumentStream, TextScores};
use crate::filter::Filter;

/// The position of the last stage that may read a score.
pub(super) fn last_reader(stages: &RawArray) -> Option<usize> {
    let stages = raw::members(stages).enumerate();
    let readers = stages.filter(|(_, stage)| mentions_score(*stage));
    readers.map(|(position, _)| position).last()
}

/// Whether the stage's output can no longer be scored from its fields.
pub(super) fn changes_documents(stage: &RawDocument) -> bool {
    !matches!(name_of(stage), "$match" | "$sort" | "$skip" | "$limit")
}

/// A stage that stores `scores` in the hidden field; [`TextScores::None`] removes the field.
pub(super) fn store(scores: TextScores) -> Stage {
    Stage::Other(Box::new(Store(scores)))
}

/// Parses a stage whose input carries scores; `parse_plain` parses it in a given context.
pub(super) fn parse(
    stage: &RawDocument,
    context: &Context,
    parse_plain: impl FnOnce(&Context) -> Result<Stage, DocumentError>,
) -> Result<Stage, DocumentError> {
    let name = name_of(stage);
    let mut context = context.clone();
    if name == "$match" {
        // As in MongoDB, a filter cannot read the score.
        context = context.with_scores(TextScores::None);
    }
    Ok(match parse_plain(&context)? {
        Stage::Match { filter, .. } if filter.text().is_none() => {
            Stage::Other(Box::new(MatchVisible(filter)))
        }
        Stage::Other(inner) if matches!(name, "$project" | "$replaceRoot" | "$replaceWith") => {
            Stage::Other(Box::new(Reattach(inner.into())))
        }
        stage => stage,
    })
}

#[derive(Debug)]
struct Store(TextScores);

impl RunStage for Store {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let scores = self.0.clone();
        map(input, move |document| {
            let score = scores.score(&document)?;
            Ok(TextScores::with_carried(&document, score))
        })
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}

/// A `$match` that does not see the hidden field, which `$jsonSchema` would count.
#[derive(Debug)]
struct MatchVisible(Filter);

impl RunStage for MatchVisible {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let filter = self.0.clone();
        flat_map(input, move |document| {
            let matches = filter.try_matches(&TextScores::with_carried(&document, None))?;
            Ok(Box::new(matches.then_some(Ok(document)).into_iter()))
        })
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

/// A stage that builds a new document from each input, and would drop the hidden field.
#[derive(Debug)]
struct Reattach(Arc<dyn RunStage>);

impl RunStage for Reattach {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let stage = Arc::clone(&self.0);
        flat_map(input, move |document| {
            let score = TextScores::Carried.score(&document)?;
            let output = stage.run(Box::new(std::iter::once(Ok(document))));
            Ok(map(output, move |built| {
                Ok(TextScores::with_carried(&built, score))
            }))
        })
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}

fn name_of(stage: &RawDocument) -> &str {
    raw::elements(stage).next().map_or("", |field| field.name)
}

fn mentions_score(value: RawBsonRef<'_>) -> bool {
    raw::as_container(value).is_some_and(|container| {
        raw::elements(container).any(|it| match it.name {
            "$meta" => it.value().as_str() == Some("textScore"),
            _ => mentions_score(it.value()),
        })
    })
}
