//! `$rankFusion`: reciprocal rank fusion of several pipelines on the pipeline's own collection.
//!
//! A document's score is the sum of `weight / (60 + rank)` over the inputs that return it. The
//! output is ordered by descending score, then by `_id`. The stage uses two external sorts, so it
//! accounts for its memory and spills as `$sort` does: the first sort groups the rows by `_id`, and
//! the second orders the result.

mod parse;

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::DocumentError;
use document::key_encoding::{self, Direction};
use document::raw::{self, DocumentWriter};

use crate::aggregation::stage::{Provided, RunStage, blocking, stoppable};
use crate::context::{Collections, Context, DocumentStream};
use crate::metadata::{self, Meta};
use crate::spill::{DocumentSorter, KeyedDocument, KeyedStream};
pub(super) use parse::{InputParser, parse};

/// The constant k of reciprocal rank fusion. Adding it to each rank reduces the advantage of the
/// top ranks.
const RANK_CONSTANT: f64 = 60.0;

const DESCRIPTION: &str = "reciprocal rank fusion: the sum of weight * (1 / (60 + rank)) over \
                           the input pipelines that returned this document";

#[derive(Debug, Clone)]
struct RankFusion {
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

#[derive(Debug)]
struct Input {
    name: String,
    stages: RawArrayBuf,
    weight: f64,
}

/// One document, and its hits in the input pipelines.
struct Fused {
    /// The encoded `_id`.
    id: Vec<u8>,
    /// The document as returned by the first input pipeline that found it.
    row: RawDocumentBuf,
    /// For each input pipeline that returned the document, its index in `inputs` and the row's
    /// metadata, ordered by that index.
    hits: Vec<(usize, RawDocumentBuf)>,
}

impl RunStage for RankFusion {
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

impl RankFusion {
    fn fuse(&self, rows_wanted: Option<usize>) -> Result<DocumentStream, DocumentError> {
        let rows = stoppable(self.rows_by_id()?, &self.context);
        let mut by_score = DocumentSorter::new(rows_wanted, self.context.resources());
        let mut current: Option<Fused> = None;
        for keyed in rows {
            let KeyedDocument { mut key, document } = keyed?;
            let suffix = key.last_chunk().expect("`rows_by_id` appended it");
            let input = u32::from_be_bytes(*suffix) as usize;
            key.truncate(key.len() - size_of::<u32>());
            let entries = metadata::of(&document).expect("the input has stored a rank");
            let hit = (input, entries.to_owned());
            match &mut current {
                // A view can repeat an `_id`; only its best rank in each input counts.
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
                    self.push(current.replace(next), &mut by_score)?;
                }
            }
        }
        self.push(current, &mut by_score)?;
        by_score.finish()
    }

    /// The rows of all input pipelines, sorted by `_id` and then by the pipeline's index.
    fn rows_by_id(&self) -> Result<KeyedStream, DocumentError> {
        let mut sorter = DocumentSorter::new(None, self.context.resources());
        for (position, input) in (0u32..).zip(self.inputs.iter()) {
            let rows = self.collections.aggregate_own(&input.stages, &self.context);
            for row in rows? {
                let row = row?;
                // Ignore the collation: `_id`s that are equal under it still identify different
                // documents.
                let id = raw::field(&row, "_id").ok_or_else(|| {
                    DocumentError::bad_value(
                        "$rankFusion needs the _id of each document, but a view has removed it",
                    )
                })?;
                let mut key = Vec::new();
                key_encoding::encode(id, Direction::Ascending, &mut key);
                key.extend(position.to_be_bytes());
                sorter.push(key, row)?;
            }
        }
        sorter.finish_keyed()
    }

    fn push(&self, fused: Option<Fused>, sorter: &mut DocumentSorter) -> Result<(), DocumentError> {
        let Some(Fused { id, row, hits }) = fused else {
            return Ok(());
        };
        let score = hits.iter().fold(0.0, |sum, (input, entries)| {
            sum + self.inputs[*input].weight * (1.0 / (RANK_CONSTANT + rank_of(entries) as f64))
        });
        let mut key = Vec::with_capacity(16 + id.len());
        key_encoding::encode(RawBsonRef::Double(score), Direction::Descending, &mut key);
        key.extend(id);
        sorter.push_with(&key, || {
            if self.is_carried {
                metadata::replace(&row, &self.metadata(score, &hits))
            } else {
                metadata::detach(&row)
            }
        })
    }

    /// The output metadata: the fused score, and every other entry copied from the first input
    /// pipeline that has it.
    fn metadata(&self, score: f64, hits: &[(usize, RawDocumentBuf)]) -> RawDocumentBuf {
        let mut out = DocumentWriter::with_capacity(128);
        for meta in Meta::KEYWORDS {
            let name = meta.name();
            match meta {
                Meta::Score => out.double(name, score),
                Meta::ScoreDetails if self.has_details => {
                    out.document(name, &self.details(score, hits));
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

    fn details(&self, score: f64, hits: &[(usize, RawDocumentBuf)]) -> RawDocumentBuf {
        let mut out = DocumentWriter::with_capacity(512);
        out.double("value", score);
        out.string("description", DESCRIPTION);
        out.open_array("details");
        let mut hits = hits.iter().peekable();
        for (position, input) in self.inputs.iter().enumerate() {
            out.push_open_document();
            out.string("inputPipelineName", &input.name);
            match hits.next_if(|(at, _)| *at == position) {
                Some((_, entries)) => write_hit(&mut out, input.weight, entries),
                None => out.string("rank", "NA"),
            }
            out.close();
        }
        out.close();
        out.finish()
    }
}

/// Writes what one input contributed, with the input's own score and details if it has them.
fn write_hit(out: &mut DocumentWriter, weight: f64, entries: &RawDocument) {
    let rank = rank_of(entries);
    match i32::try_from(rank) {
        Ok(rank) => out.i32("rank", rank),
        Err(_) => out.i64("rank", rank),
    }
    out.double("weight", weight);
    if let Some(score) = raw::field(entries, Meta::Score.name()) {
        out.append("value", score);
    }
    let own = raw::field(entries, Meta::ScoreDetails.name()).and_then(RawBsonRef::as_document);
    let own = |name| own.and_then(|details| raw::field(details, name));
    if let Some(description) = own("description") {
        out.append("description", description);
    }
    let none = RawArrayBuf::new();
    out.append(
        "details",
        own("details").unwrap_or(RawBsonRef::Array(&none)),
    );
}

fn rank_of(entries: &RawDocument) -> i64 {
    let rank = raw::field(entries, Meta::Rank.name()).and_then(RawBsonRef::as_i64);
    rank.expect("the inputs are parsed with `Export::Ranked`")
}
