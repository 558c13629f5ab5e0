//! `$mod`: operands and values are truncated to integers; the remainder has the dividend's sign.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use bson::spec::ElementType;
use document::error::DocumentError;
use document::order::Number;

use crate::filter::node::{Node, Predicate};
use crate::filter::path_bounds::Modulo;
use crate::filter::place::Operand;
use crate::filter::rank::Rank;
use crate::intervals::{self, IndexBounds};

pub(super) fn parse(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    let malformed = |why: &str| DocumentError::bad_value(format!("malformed mod, {why}"));
    let RawBsonRef::Array(array) = operand.value else {
        return Err(malformed("needs to be an array"));
    };
    let numbers = array.into_iter().collect::<Result<Vec<_>, _>>()?;
    let (divisor, remainder) = match numbers.as_slice() {
        [] | [_] => return Err(malformed("not enough elements")),
        [divisor, remainder] => (*divisor, *remainder),
        _ => return Err(malformed("too many elements")),
    };
    let integer = |value, what: &str| {
        let number = Number::of(value).ok_or_else(|| malformed(&format!("{what} not a number")))?;
        number
            .truncate_to_i64()
            .ok_or_else(|| malformed(&format!("{what} value is invalid")))
    };
    let divisor = integer(divisor, "divisor")?;
    let remainder = integer(remainder, "remainder")?;
    if divisor == 0 {
        return Err(DocumentError::bad_value("divisor cannot be 0"));
    }
    Ok(Node::Test(
        operand.path.clone(),
        Arc::new(Modulo { divisor, remainder }),
    ))
}

impl Predicate for Modulo {
    fn rank(&self) -> Rank {
        Rank::Modulo
    }

    fn index_bounds(&self) -> Option<IndexBounds> {
        intervals::of_types(&[ElementType::Double])
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        value.is_some_and(|it| self.holds_for(it))
    }

    fn modulo(&self) -> Option<Modulo> {
        Some(*self)
    }
}
