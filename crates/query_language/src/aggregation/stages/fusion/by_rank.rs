//! The score of `$rankFusion`: the sum of `weight / (60 + rank)` over the inputs that return the
//! document.

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::raw::{self, DocumentWriter};

use super::input::{Hit, Input, hit_of};
use crate::metadata::Meta;

/// The constant k of reciprocal rank fusion. Adding it to each rank reduces the advantage of the
/// top ranks.
const RANK_CONSTANT: f64 = 60.0;

const DESCRIPTION: &str = "reciprocal rank fusion: the sum of weight * (1 / (60 + rank)) over \
                           the input pipelines that returned this document";

pub(super) fn score(inputs: &[Input], hits: &[Hit]) -> f64 {
    hits.iter().fold(0.0, |sum, (input, entries)| {
        sum + inputs[*input].weight * (1.0 / (RANK_CONSTANT + rank_of(entries) as f64))
    })
}

pub(super) fn details(inputs: &[Input], score: f64, hits: &[Hit]) -> RawDocumentBuf {
    let mut out = DocumentWriter::with_capacity(512);
    out.double("value", score);
    out.string("description", DESCRIPTION);
    out.open_array("details");
    for (position, input) in inputs.iter().enumerate() {
        out.push_open_document();
        out.string("inputPipelineName", &input.name);
        match hit_of(hits, position) {
            Some((_, entries)) => write_hit(&mut out, input.weight, entries),
            None => out.string("rank", "NA"),
        }
        out.close();
    }
    out.close();
    out.finish()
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
