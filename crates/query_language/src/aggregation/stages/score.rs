//! `$score`: sets each row's `score` metadata to the normalized and weighted value of an expression.
//!
//! The stage keeps the order of its input. It streams, except that `minMaxScaler` must see all scores
//! first, and holds the rows in a buffer that can spill.

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;
use document::number::Numeric;
use document::raw::{self, DocumentWriter};

use super::options::Options;
use super::scoring::{self, Normalization, ScoreRange};
use crate::aggregation::stage::{Provided, RunStage, Stage, blocking, map};
use crate::context::{Available, Context, DocumentStream};
use crate::expression::Expression;
use crate::metadata::{self, Meta};
use crate::resources::QueryResources;
use crate::spill::DocumentBuffer;
use crate::wanted::Wanted;

#[derive(Debug, Clone)]
struct Score {
    expression: Arc<Expression>,
    normalization: Normalization,
    weight: f64,
    /// The expression as text, if `scoreDetails` is set.
    described: Option<Arc<str>>,
    /// Whether the rows carry metadata. If not, no stage reads the score, which is only validated.
    is_carried: bool,
    resources: QueryResources,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let mut options = Options::of("$score", argument, 9)?;
    let normalization = options
        .without_null("normalization")
        .text("normalization")?;
    let normalization =
        Normalization::parse("$score.normalization", normalization.unwrap_or("none"))?;
    let weight = options.without_null("weight").take("weight");
    let weight = weight.map_or(Ok(1.0), parse_weight)?;
    let has_details = options
        .without_null("scoreDetails")
        .boolean("scoreDetails")?;
    // An unknown option is reported before a missing one.
    let expression = options.require("score", 40414);
    options.finish(40415)?;
    let expression = expression?;
    Ok(Stage::Other(Box::new(Score {
        expression: Arc::new(Expression::parse(expression, context)?),
        normalization,
        weight,
        described: (has_details == Some(true)).then(|| scoring::describe(expression).into()),
        is_carried: context.metadata().is_carried,
        resources: context.resources().clone(),
    })))
}

fn parse_weight(value: RawBsonRef<'_>) -> Result<f64, DocumentError> {
    let message = "$score.weight must be a number from 0 to 1";
    match Numeric::of(value).map(|it| it.as_double()) {
        Some(weight @ 0.0..=1.0) => Ok(weight),
        Some(_) => Err(DocumentError::bad_value(message)),
        None => Err(DocumentError::type_mismatch(message)),
    }
}

impl RunStage for Score {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let stage = self.clone();
        if self.holds_rows() {
            return blocking(input, move |input| stage.scale(input));
        }
        map(input, move |row| {
            let score = scoring::to_score(stage.expression.evaluate(&row)?)?;
            if !stage.is_carried {
                return Ok(row);
            }
            Ok(stage.scored(&row, score, ScoreRange::EMPTY))
        })
    }

    fn wants(&self, mut later: Wanted) -> Wanted {
        self.expression.add_wanted(&Wanted::Whole, &mut later);
        later
    }

    fn keeps_existing(&self, _path: &str) -> bool {
        true
    }

    fn gives_one_for_each(&self) -> bool {
        // A later `$limit` must not shorten the input whose range is measured.
        !self.holds_rows()
    }

    fn holds_rows(&self) -> bool {
        self.is_carried && self.normalization == Normalization::MinMax
    }

    fn provides(&self) -> Provided {
        let available = Available {
            score: true,
            score_details: self.described.is_some(),
        };
        Provided {
            available,
            text_score: false,
        }
    }
}

impl Score {
    fn scale(self, input: DocumentStream) -> Result<DocumentStream, DocumentError> {
        let mut rows = DocumentBuffer::new("$score", &self.resources);
        let mut range = ScoreRange::EMPTY;
        for row in input {
            let row = row?;
            let score = scoring::to_score(self.expression.evaluate(&row)?)?;
            range.include(score);
            rows.push(with_score(&row, score, None))?;
        }
        Ok(map(Box::new(rows.into_documents()), move |row| {
            let entries = metadata::of(&row).expect("the raw score was stored");
            Ok(self.scored(&row, scoring::score_in(entries), range))
        }))
    }

    fn scored(&self, row: &RawDocument, raw_score: f64, range: ScoreRange) -> RawDocumentBuf {
        let score = self.normalization.apply(raw_score, range) * self.weight;
        let details = self.described.as_ref().map(|expression| {
            let mut out = DocumentWriter::with_capacity(256);
            out.double("value", score);
            out.string(
                "description",
                "the normalized value of the expression, times the weight",
            );
            out.double("rawScore", raw_score);
            out.string("normalization", self.normalization.name());
            out.double("weight", self.weight);
            out.string("expression", expression);
            out.open_array("details");
            out.close();
            out.finish()
        });
        with_score(row, score, details.as_deref())
    }
}

/// Replaces the score of `row`. Without new `details` the old ones remain, as in MongoDB.
fn with_score(row: &RawDocument, score: f64, details: Option<&RawDocument>) -> RawDocumentBuf {
    let mut entries = DocumentWriter::with_capacity(64);
    entries.double(Meta::Score.name(), score);
    if let Some(details) = details {
        entries.document(Meta::ScoreDetails.name(), details);
    }
    for entry in metadata::of(row).into_iter().flat_map(raw::elements) {
        let is_replaced = entry.name == Meta::Score.name()
            || entry.name == Meta::ScoreDetails.name() && details.is_some();
        if !is_replaced {
            entries.copy(&entry);
        }
    }
    metadata::replace(row, &entries.finish())
}
