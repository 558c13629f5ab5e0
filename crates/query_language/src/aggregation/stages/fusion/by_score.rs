//! The score of `$scoreFusion`: the average of the inputs' normalized and weighted scores, or an
//! expression over them. An input that did not return the document contributes 0.
//!
//! Two rules follow MongoDB 8.3: a negative contribution counts as 0, and `minMaxScaler` scales the
//! weighted scores, which cancels any positive weight.

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use document::DocumentError;
use document::raw::{self, DocumentWriter};

use super::input::{Hit, Input, hit_of};
use crate::aggregation::stages::scoring::{self, Normalization, ScoreRange, score_in};
use crate::context::Context;
use crate::expression::Expression;
use crate::metadata::{self, Meta};

#[derive(Debug)]
pub(super) struct ByScore {
    pub normalization: Normalization,
    /// `None` for the average.
    pub formula: Option<Formula>,
}

/// `combination.expression`, in which each input's score is a variable.
#[derive(Debug)]
pub(super) struct Formula {
    /// Evaluated with the document as `$$ROOT`, and the scores by name as `$$CURRENT`.
    expression: Expression,
    described: String,
}

impl Formula {
    pub fn parse(
        written: RawBsonRef<'_>,
        inputs: &[Input],
        context: &Context,
    ) -> Result<Formula, DocumentError> {
        let mut variables = DocumentWriter::new();
        for Input { name, .. } in inputs {
            variables.string(name, &format!("${name}"));
        }
        // Once the scores are bound, field paths refer to the document again.
        let body =
            rawdoc! { "$let": { "vars": { "CURRENT": "$$ROOT" }, "in": raw::owned(written) } };
        let bound = rawdoc! { "$let": { "vars": variables.finish(), "in": body } };
        let context = context.clone().without_carried().without_bound_current();
        Ok(Formula {
            expression: Expression::parse(RawBsonRef::Document(&bound), &context)?,
            described: scoring::describe(written),
        })
    }
}

impl ByScore {
    /// `ranges` has the range of each input's weighted scores.
    pub fn score(
        &self,
        inputs: &[Input],
        ranges: &[ScoreRange],
        row: &RawDocument,
        hits: &[Hit],
    ) -> Result<f64, DocumentError> {
        let contribution = |hit| self.contribution(inputs, ranges, hit);
        let Some(formula) = &self.formula else {
            return Ok(hits.iter().map(contribution).sum::<f64>() / inputs.len() as f64);
        };
        let mut scores = DocumentWriter::with_capacity(64);
        for (position, input) in inputs.iter().enumerate() {
            scores.double(
                &input.name,
                hit_of(hits, position).map_or(0.0, contribution),
            );
        }
        let (document, scores) = (metadata::detach(row), scores.finish());
        scoring::to_score(formula.expression.evaluate_at(&document, &scores)?)
    }

    pub fn details(
        &self,
        inputs: &[Input],
        ranges: &[ScoreRange],
        score: f64,
        hits: &[Hit],
    ) -> RawDocumentBuf {
        let mut out = DocumentWriter::with_capacity(512);
        out.double("value", score);
        out.string(
            "description",
            "the combination of the input pipelines' normalized scores",
        );
        out.string("normalization", self.normalization.name());
        let combination = match &self.formula {
            None => rawdoc! { "method": "average" },
            Some(it) => rawdoc! { "method": "custom expression", "expression": &*it.described },
        };
        out.document("combination", &combination);
        out.open_array("details");
        let none = RawArrayBuf::new();
        for (position, input) in inputs.iter().enumerate() {
            let hit = hit_of(hits, position);
            let raw_score = hit.map_or(0.0, |(_, entries)| at_least_zero(score_in(entries)));
            out.push_open_document();
            out.string("inputPipelineName", &input.name);
            out.double("inputPipelineRawScore", raw_score);
            out.double("weight", input.weight);
            out.double(
                "value",
                hit.map_or(0.0, |it| self.contribution(inputs, ranges, it)),
            );
            if let Some((_, entries)) = hit {
                let own = raw::field(entries, Meta::ScoreDetails.name());
                out.append("details", own.unwrap_or(RawBsonRef::Array(&none)));
            }
            out.close();
        }
        out.close();
        out.finish()
    }

    fn contribution(&self, inputs: &[Input], ranges: &[ScoreRange], hit: &Hit) -> f64 {
        let (input, entries) = hit;
        let (score, weight, range) = (score_in(entries), inputs[*input].weight, ranges[*input]);
        at_least_zero(match self.normalization {
            Normalization::MinMax => self.normalization.apply(score * weight, range),
            _ => self.normalization.apply(score, range) * weight,
        })
    }
}

/// Unlike `f64::max`, it gives the same sign for -0.0 on every platform.
fn at_least_zero(score: f64) -> f64 {
    if score > 0.0 { score } else { 0.0 }
}
