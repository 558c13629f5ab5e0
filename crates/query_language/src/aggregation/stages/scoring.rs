//! The handling of scores that `$score` and `$scoreFusion` share.

use bson::raw::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, display, raw};

use crate::expression::Value;
use crate::metadata::Meta;

/// How raw scores are mapped to comparable ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Normalization {
    None,
    Sigmoid,
    MinMax,
}

/// The lowest and the highest of some scores.
#[derive(Debug, Clone, Copy)]
pub(super) struct ScoreRange {
    min: f64,
    max: f64,
}

impl Normalization {
    /// `path` is that of the option, for the error message.
    pub fn parse(path: &str, name: &str) -> Result<Self, DocumentError> {
        let mut all = [Self::None, Self::Sigmoid, Self::MinMax].into_iter();
        all.find(|it| it.name() == name).ok_or_else(|| {
            let message = format!("{path} must be none, sigmoid or minMaxScaler, not '{name}'");
            DocumentError::bad_value(message)
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Sigmoid => "sigmoid",
            Self::MinMax => "minMaxScaler",
        }
    }

    /// Only `MinMax` reads `range`. It returns 0 if all scores are equal.
    pub fn apply(self, score: f64, range: ScoreRange) -> f64 {
        match self {
            Self::None => score,
            Self::Sigmoid => 1.0 / (1.0 + libm::exp(-score)),
            Self::MinMax if range.min < range.max => (score - range.min) / (range.max - range.min),
            Self::MinMax if range.min.is_nan() && !range.max.is_nan() => f64::NAN,
            Self::MinMax => 0.0,
        }
    }
}

impl ScoreRange {
    pub const EMPTY: ScoreRange = ScoreRange {
        min: f64::INFINITY,
        max: f64::NAN,
    };

    pub fn include(&mut self, score: f64) {
        // NaN is the least number in BSON's order.
        if score < self.min || score.is_nan() {
            self.min = score;
        }
        self.max = self.max.max(score);
    }
}

/// Converts the result of an expression, which must be a number.
pub(super) fn to_score(value: Option<Value<'_>>) -> Result<f64, DocumentError> {
    let value = value.as_ref().map(Value::as_ref);
    let score = value.and_then(Numeric::of).map(|it| it.as_double());
    score.ok_or_else(|| {
        let found = value.map_or("missing", |it| display::type_name(it.element_type()));
        DocumentError::type_mismatch(format!("a score must be a number, not {found}"))
    })
}

/// The score in a row's metadata, or 0 if it has none.
pub(super) fn score_in(entries: &RawDocument) -> f64 {
    let score = raw::field(entries, Meta::Score.name());
    score.and_then(RawBsonRef::as_f64).unwrap_or(0.0)
}

/// An expression in the notation of MongoDB's `scoreDetails`. Every row repeats it, so a large
/// document or array is abbreviated.
pub(super) fn describe(expression: RawBsonRef<'_>) -> String {
    format!("{{ string: {} }}", display::excerpt(expression)).replace('"', "'")
}
