//! The expressions `$top $topN $bottom $bottomN`: one end of an array in the order of `$sortArray`.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef};
use document::number::Numeric;
use document::{DocumentError, raw};

use super::each::members_of;
use super::named::{NamedParameters, Parameter, Wording};
use super::sort_array::MemberOrder;
use crate::expression::environment::Environment;
use crate::expression::operands::{fail, null};
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::{Computation, is_nullish};
use crate::wanted::ReadPaths;

#[derive(Debug)]
struct End {
    input: Expression,
    /// `None` selects one member instead of an array.
    n: Option<Expression>,
    order: MemberOrder,
    is_top: bool,
    /// The error for an input that is not an array. The codes before and after its code are those
    /// for an `n` that is no integer, and that is negative.
    not_array: (i32, String),
}

pub(super) fn parse(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    const SORT_BY: Parameter = ("sortBy", None);
    #[rustfmt::skip]
    let (not_object, not_array, parameters): (_, _, &[Parameter]) = match name {
        "$top" => (7_212_113, 721_213, &[("input", Some(7_212_115)), SORT_BY]),
        "$bottom" => (7_212_122, 721_217, &[("input", Some(7_212_124)), SORT_BY]),
        "$topN" => (721_218, 721_211, &[("n", Some(7_212_110)), ("input", Some(7_212_111)), SORT_BY]),
        _ => (7_212_117, 721_215, &[("n", Some(7_212_119)), ("input", Some(7_212_120)), SORT_BY]),
    };
    let named = NamedParameters {
        not_object,
        unknown: not_object + 1,
        wording: Wording::Requires,
        parameters,
    };
    let mut arguments = named.arguments(name, argument)?;
    let [sort_by, input, n] = std::array::from_fn(|_| arguments.pop().flatten());
    let end = End {
        input: Expression::parse_in(input.expect("required"), scope)?,
        n: n.map(|n| Expression::parse_in(n, scope)).transpose()?,
        order: MemberOrder::parse(name, sort_by.unwrap_or(1.into()), scope.context())?,
        is_top: name.starts_with("$top"),
        not_array: (
            not_array,
            format!("the input of {name} must be an array, not "),
        ),
    };
    Ok(Node::Prepared(Arc::new(end)).into())
}

impl Compute for End {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let n = self
            .n
            .as_ref()
            .map(|n| n.evaluate_in(environment))
            .transpose()?;
        let input = self.input.evaluate_in(environment)?;
        if is_nullish(&input) || n.as_ref().is_some_and(is_nullish) {
            return null();
        }
        let (code, message) = &self.not_array;
        let Some(n) = n
            .flatten()
            .map_or(Some(1), |n| Numeric::of(n.as_ref())?.as_whole())
        else {
            return fail(code - 1, "'n' must be an integer");
        };
        let array = members_of(&input, (*code, message))?.expect("it is not null");
        let Ok(n) = usize::try_from(n) else {
            return fail(code + 1, "'n' must not be negative");
        };
        let mut members: Vec<_> = raw::members(array).collect();
        // The sort is stable, and at either end the earliest of equal members wins.
        if !self.is_top {
            members.reverse();
        }
        let sorted = self.order.sorted(members)?;
        let skipped = if self.is_top {
            0
        } else {
            sorted.len().saturating_sub(n)
        };
        let mut selected = sorted.into_iter().skip(skipped).take(n);
        Ok(Some(match self.n {
            Some(_) => RawBson::Array(raw::array_of(selected)),
            None => selected.next().map_or(RawBson::Null, raw::owned),
        }))
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        self.input.add_needs(fields) && self.n.iter().all(|n| n.add_needs(fields))
    }
}
