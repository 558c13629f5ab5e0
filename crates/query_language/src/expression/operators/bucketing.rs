//! The group key of `$bucket`: the lower boundary of a value's bucket.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef};
use document::DocumentError;
use document::value_order::ValueOrder;

use crate::expression::environment::Environment;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::{Computation, Value};
use crate::wanted::ReadPaths;

#[derive(Debug)]
struct Bucketing {
    value: Expression,
    /// The boundaries with their encoded keys, in ascending order.
    boundaries: Vec<(Vec<u8>, RawBson)>,
    default: Option<RawBson>,
    order: ValueOrder,
}

impl Expression {
    /// An expression for the greatest of the ascending `boundaries` that does not exceed `value`.
    /// For a value outside all buckets it returns `default`, or fails if there is no default.
    pub(crate) fn bucket_of(
        value: Expression,
        boundaries: Vec<RawBson>,
        default: Option<RawBson>,
        order: ValueOrder,
    ) -> Expression {
        let keyed = boundaries
            .into_iter()
            .map(|boundary| (order.key(boundary.as_raw_bson_ref()), boundary));
        Node::Prepared(Arc::new(Bucketing {
            value,
            boundaries: keyed.collect(),
            default,
            order,
        }))
        .into()
    }
}

impl Compute for Bucketing {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let value = self.value.evaluate_in(environment)?;
        // Treat a missing value as undefined, which sorts before null.
        let value = value.as_ref().map_or(RawBsonRef::Undefined, Value::as_ref);
        let key = self.order.key(value);
        let reached = self.boundaries.partition_point(|(known, _)| *known <= key);
        if (1..self.boundaries.len()).contains(&reached) {
            return Ok(Some(self.boundaries[reached - 1].1.clone()));
        }
        match &self.default {
            Some(default) => Ok(Some(default.clone())),
            None => Err(DocumentError::location(
                40066,
                "$switch could not find a matching branch for an input, and no default was specified.",
            )),
        }
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        self.value.add_needs(fields)
    }
}
