//! `$rand`: the next number of the context's sequence, in [0, 1).

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, ErrorKind, raw};

use crate::context::RandomSequence;
use crate::expression::budget;
use crate::expression::environment::Environment;
use crate::expression::operands::fail;
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::Computation;
use crate::interruption;

#[derive(Debug)]
struct Random(Arc<RandomSequence>);

pub(super) fn parse(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let empty = match argument {
        RawBsonRef::Document(object) => object.is_empty(),
        RawBsonRef::Array(array) => raw::members(array).next().is_none(),
        _ => return fail(10065, "invalid parameter: expected an object ($rand)"),
    };
    if !empty {
        return fail(3_040_501, "$rand does not currently accept arguments");
    }
    scope.note_random();
    match scope.context().random_numbers() {
        Some(draws) if draws.is_repeatable => {
            Ok(Node::Prepared(Arc::new(RepeatableRandom(draws.next()))).into())
        }
        Some(draws) => Ok(Node::Prepared(Arc::new(Random(Arc::clone(draws)))).into()),
        None => Err(DocumentError::new(
            ErrorKind::CommandNotSupported,
            format!("{name} is not supported here: the expression must be deterministic"),
        )),
    }
}

impl Compute for Random {
    fn compute(&self, _: Environment<'_>) -> Computation {
        Ok(Some(RawBson::Double(self.0.next_fraction())))
    }
}

/// A `$rand` that is repeatable for each document: it hashes the document, the loop iteration, and
/// a seed drawn for this occurrence of `$rand`.
#[derive(Debug)]
struct RepeatableRandom(u64);

impl Compute for RepeatableRandom {
    fn compute(&self, environment: Environment<'_>) -> Computation {
        let document = environment.root.as_bytes();
        interruption::count(document.len() / 64)?;
        let mut hasher = DefaultHasher::new();
        (self.0, budget::rounds(), document).hash(&mut hasher);
        let fraction = RandomSequence::fraction(hasher.finish());
        Ok(Some(RawBson::Double(fraction)))
    }
}
