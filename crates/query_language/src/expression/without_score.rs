//! `$$ROOT` and `$$CURRENT` of a document that carries its text score in a hidden field.

use bson::raw::RawBsonRef;
use document::raw;

use super::environment::Environment;
use super::tree::Compute;
use super::value::Computation;
use crate::context::TextScores;

#[derive(Debug)]
pub(super) enum WithoutScore {
    Root,
    Current,
}

impl Compute for WithoutScore {
    fn compute(&self, environment: Environment<'_>) -> Computation {
        let value = match self {
            WithoutScore::Root => RawBsonRef::Document(environment.root),
            WithoutScore::Current => environment.current,
        };
        Ok(Some(match value {
            RawBsonRef::Document(document) => TextScores::with_carried(document, None).into(),
            other => raw::owned(other),
        }))
    }
}
