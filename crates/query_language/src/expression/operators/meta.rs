//! `$meta`: a row's metadata, or the distance or point of a proximity search.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, ErrorKind};

use crate::context::MetaSource;
use crate::expression::environment::Environment;
use crate::expression::operands::fail;
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::Computation;
use crate::near::Near;

/// MongoDB's `$meta` keywords that get a "not supported" error here: the search keywords outside
/// pipelines, and the others everywhere.
const UNSUPPORTED_KEYWORDS: &[&str] = &[
    "indexKey",
    "randVal",
    "recordId",
    "searchHighlights",
    "searchScore",
    "searchScoreDetails",
    "sortKey",
    "vectorSearchScore",
];

#[derive(Debug)]
struct Proximity {
    near: Arc<Near>,
    /// Whether to return the location (`geoNearPoint`) instead of the distance.
    is_point: bool,
}

pub(super) fn parse(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let RawBsonRef::String(what) = argument else {
        return fail(17307, format!("{name} only supports strings as arguments"));
    };
    if matches!(what, "geoNearDistance" | "geoNearPoint") {
        let is_point = what == "geoNearPoint";
        return Ok(match scope.context().near_for(what)? {
            Some(near) => Node::Prepared(Arc::new(Proximity { near, is_point })).into(),
            None => Expression::missing(),
        });
    }
    let Some(meta) = scope.context().meta_of(what) else {
        return match UNSUPPORTED_KEYWORDS.contains(&what) {
            true => Err(DocumentError::new(
                ErrorKind::CommandNotSupported,
                format!("{name}: \"{what}\" is not supported"),
            )),
            false => fail(17308, format!("Unsupported argument to {name}: {what}")),
        };
    };
    Ok(Node::Prepared(Arc::new(scope.context().meta_source(meta)?)).into())
}

impl Compute for Proximity {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        Ok(self.near.nearest(environment.root()).map(|nearest| {
            if self.is_point {
                nearest.location.into()
            } else {
                RawBson::Double(nearest.distance)
            }
        }))
    }
}

impl Compute for MetaSource {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        self.value(environment.root())
    }
}
