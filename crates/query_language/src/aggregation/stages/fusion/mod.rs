//! `$rankFusion` and `$scoreFusion`: merge the results of several pipelines on the pipeline's own
//! collection.
//!
//! The output is ordered by descending score, then by `_id`. A fusion uses two external sorts, so it
//! accounts for its memory and spills as `$sort` does: the first sort groups the rows by `_id`, and
//! the second orders the result.

mod by_rank;
mod by_score;
mod input;
mod parse;

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use document::DocumentError;
use document::key_encoding::{self, Direction};
use document::raw::{self, DocumentWriter};

use super::scoring::{ScoreRange, score_in};
use crate::aggregation::stage::{Provided, RunStage, blocking, stoppable};
use crate::context::{Collections, Context, DocumentStream};
use crate::metadata::{self, Meta};
use crate::spill::{DocumentSorter, KeyedDocument, KeyedStream};
use by_score::ByScore;
use input::{Hit, Input};
pub(super) use parse::{InputParser, parse_rank, parse_score};

#[derive(Debug, Clone)]
struct Fusion {
    name: &'static str,
    method: Method,
    /// The input pipelines, sorted by name because MongoDB sums and lists them in that order.
    inputs: Arc<[Input]>,
    has_details: bool,
    /// Whether the output carries metadata.
    is_carried: bool,
    provided: Provided,
    collections: Arc<dyn Collections>,
    /// The context in which the input pipelines run.
    context: Context,
}

#[derive(Debug, Clone)]
enum Method {
    Rank,
    Score(Arc<ByScore>),
}

/// One document, and its hits in the input pipelines.
struct Fused {
    /// The encoded `_id`.
    id: Vec<u8>,
    /// The document as returned by the first input pipeline that found it.
    row: RawDocumentBuf,
    hits: Vec<Hit>,
}

impl RunStage for Fusion {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        self.run_for(input, None)
    }

    fn run_for(&self, _: DocumentStream, rows_wanted: Option<usize>) -> DocumentStream {
        blocking(self.clone(), move |stage| stage.fuse(rows_wanted))
    }

    fn makes_documents(&self) -> bool {
        true
    }

    fn provides(&self) -> Provided {
        self.provided
    }
}

impl Fusion {
    fn fuse(&self, rows_wanted: Option<usize>) -> Result<DocumentStream, DocumentError> {
        let (rows, ranges) = self.rows_by_id()?;
        let rows = stoppable(rows, &self.context);
        let mut by_score = DocumentSorter::new(rows_wanted, self.context.resources());
        let mut current: Option<Fused> = None;
        for keyed in rows {
            let KeyedDocument { mut key, document } = keyed?;
            let suffix = key.last_chunk().expect("`rows_by_id` appended it");
            let input = u32::from_be_bytes(*suffix) as usize;
            key.truncate(key.len() - size_of::<u32>());
            let entries = metadata::of(&document).expect("the input exports its metadata");
            let hit = (input, entries.to_owned());
            match &mut current {
                // A view can repeat an `_id`; only its first row in each input counts.
                Some(fused) if fused.id == key => {
                    if fused.hits.last().is_some_and(|(last, _)| *last != input) {
                        fused.hits.push(hit);
                    }
                }
                _ => {
                    let next = Fused {
                        id: key,
                        row: document,
                        hits: vec![hit],
                    };
                    self.push(current.replace(next), &ranges, &mut by_score)?;
                }
            }
        }
        self.push(current, &ranges, &mut by_score)?;
        by_score.finish()
    }

    /// The rows of all input pipelines, sorted by `_id` and then by the pipeline's index, and the
    /// range of each pipeline's weighted scores.
    fn rows_by_id(&self) -> Result<(KeyedStream, Vec<ScoreRange>), DocumentError> {
        let mut sorter = DocumentSorter::new(None, self.context.resources());
        let mut ranges = vec![ScoreRange::EMPTY; self.inputs.len()];
        for (position, input) in (0u32..).zip(self.inputs.iter()) {
            let rows = self.collections.aggregate_own(&input.stages, &self.context);
            for row in rows? {
                let row = row?;
                if let Method::Score(_) = self.method
                    && let Some(entries) = metadata::of(&row)
                {
                    ranges[position as usize].include(score_in(entries) * input.weight);
                }
                // Ignore the collation: `_id`s that are equal under it still identify different
                // documents.
                let id = raw::field(&row, "_id").ok_or_else(|| {
                    DocumentError::bad_value(format!(
                        "{} needs the _id of each document, but a view has removed it",
                        self.name
                    ))
                })?;
                let mut key = Vec::new();
                key_encoding::encode(id, Direction::Ascending, &mut key);
                key.extend(position.to_be_bytes());
                sorter.push(key, row)?;
            }
        }
        Ok((sorter.finish_keyed()?, ranges))
    }

    fn push(
        &self,
        fused: Option<Fused>,
        ranges: &[ScoreRange],
        sorter: &mut DocumentSorter,
    ) -> Result<(), DocumentError> {
        let Some(Fused { id, row, hits }) = fused else {
            return Ok(());
        };
        let score = match &self.method {
            Method::Rank => by_rank::score(&self.inputs, &hits),
            Method::Score(method) => method.score(&self.inputs, ranges, &row, &hits)?,
        };
        let mut key = Vec::with_capacity(16 + id.len());
        key_encoding::encode(RawBsonRef::Double(score), Direction::Descending, &mut key);
        key.extend(id);
        sorter.push_with(&key, || {
            if self.is_carried {
                metadata::replace(&row, &self.metadata(score, &hits, ranges))
            } else {
                metadata::detach(&row)
            }
        })
    }

    /// The output metadata: the fused score, and every other entry copied from the first input
    /// pipeline that has it.
    fn metadata(&self, score: f64, hits: &[Hit], ranges: &[ScoreRange]) -> RawDocumentBuf {
        let mut out = DocumentWriter::with_capacity(128);
        for meta in Meta::KEYWORDS {
            let name = meta.name();
            match meta {
                Meta::Score => out.double(name, score),
                Meta::ScoreDetails if self.has_details => {
                    out.document(name, &self.details(score, hits, ranges));
                }
                Meta::ScoreDetails => {}
                _ => {
                    if let Some(value) = hits.iter().find_map(|(_, it)| raw::field(it, name)) {
                        out.append(name, value);
                    }
                }
            }
        }
        out.finish()
    }

    fn details(&self, score: f64, hits: &[Hit], ranges: &[ScoreRange]) -> RawDocumentBuf {
        match &self.method {
            Method::Rank => by_rank::details(&self.inputs, score, hits),
            Method::Score(method) => method.details(&self.inputs, ranges, score, hits),
        }
    }
}
