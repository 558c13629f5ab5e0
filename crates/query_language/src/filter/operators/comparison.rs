//! `$eq $ne $gt $gte $lt $lte`.
//!
//! A comparison matches only within one type class (type bracketing), except that null, undefined
//! and a missing field are equivalent, and MinKey and MaxKey compare with everything. NaN equals
//! NaN and is neither below nor above anything.

use std::cmp::Ordering;
use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef};
use document::collation::{Collation, holds_strings};
use document::error::DocumentError;
use document::order::{self, Number, type_class};
use document::path::Path;

use crate::batch::Accepted;
use crate::filter::node::{Node, Operands, Predicate, is_scalar};
use crate::filter::place::Operand;
use crate::filter::rank::Rank;
use crate::intervals::{self, IndexBounds};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug)]
struct Comparison {
    operator: Operator,
    operand: RawBson,
    /// If the operand contains strings: the collation, and the operand with collation keys.
    collated: Option<(Collation, RawBson)>,
}

impl Comparison {
    /// The operand to compare with, collated if necessary.
    fn collated_operand(&self) -> RawBsonRef<'_> {
        match &self.collated {
            Some((_, operand)) => operand.as_raw_bson_ref(),
            None => self.operand.as_raw_bson_ref(),
        }
    }
}

pub(super) fn parse_eq(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    equality(operand.path, operand.value, operand.collation)
}

pub(super) fn parse_ne(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    if let RawBsonRef::RegularExpression(_) = operand.value {
        return Err(DocumentError::bad_value("Can't have regex as arg to $ne."));
    }
    equality(operand.path, operand.value, operand.collation).map(Node::not)
}

pub(super) fn parse_gt(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    comparison(operand, Operator::Greater)
}

pub(super) fn parse_gte(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    comparison(operand, Operator::GreaterOrEqual)
}

pub(super) fn parse_lt(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    comparison(operand, Operator::Less)
}

pub(super) fn parse_lte(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    comparison(operand, Operator::LessOrEqual)
}

/// `{path: value}` and `{path: {$eq: value}}`.
pub(crate) fn equality(
    path: &Path,
    value: RawBsonRef<'_>,
    collation: Option<&Collation>,
) -> Result<Node, DocumentError> {
    compare_with(path, Operator::Equal, value, collation)
}

fn comparison(operand: &Operand<'_>, operator: Operator) -> Result<Node, DocumentError> {
    compare_with(operand.path, operator, operand.value, operand.collation)
}

fn compare_with(
    path: &Path,
    operator: Operator,
    value: RawBsonRef<'_>,
    collation: Option<&Collation>,
) -> Result<Node, DocumentError> {
    match value {
        RawBsonRef::Undefined => Err(DocumentError::bad_value("cannot compare to undefined")),
        RawBsonRef::RegularExpression(_) if operator != Operator::Equal => {
            Err(DocumentError::bad_value(format!(
                "Can't have RegEx as arg to predicate over field '{}'.",
                path.as_str()
            )))
        }
        _ => Ok(Node::Test(
            path.clone(),
            Arc::new(Comparison {
                operator,
                operand: value.into(),
                collated: collation
                    .filter(|_| holds_strings(value))
                    .map(|collation| (collation.clone(), collation.of(value).into_owned())),
            }),
        )),
    }
}

impl Operator {
    fn includes_equal(self) -> bool {
        matches!(
            self,
            Operator::Equal | Operator::LessOrEqual | Operator::GreaterOrEqual
        )
    }

    fn includes_less(self) -> bool {
        matches!(self, Operator::Less | Operator::LessOrEqual)
    }

    fn includes_greater(self) -> bool {
        matches!(self, Operator::Greater | Operator::GreaterOrEqual)
    }
}

impl Comparison {
    /// Fast path: compares `value` with the operand for the most frequent types. `None` if the
    /// general rules are needed.
    #[inline]
    fn plain_ordering(&self, value: RawBsonRef<'_>) -> Option<Ordering> {
        use {RawBson as O, RawBsonRef as V};
        match (value, &self.operand) {
            (V::Int32(value), O::Int32(operand)) => Some(value.cmp(operand)),
            (V::Int64(value), O::Int64(operand)) => Some(value.cmp(operand)),
            (V::Int64(value), O::Int32(operand)) => Some(value.cmp(&i64::from(*operand))),
            (V::Double(value), O::Double(operand)) => value.partial_cmp(operand),
            (V::Double(value), O::Int32(operand)) => value.partial_cmp(&f64::from(*operand)),
            (V::Int32(value), O::Double(operand)) => f64::from(value).partial_cmp(operand),
            (V::DateTime(value), O::DateTime(operand)) => Some(value.cmp(operand)),
            (V::Boolean(value), O::Boolean(operand)) => Some(value.cmp(operand)),
            (V::String(value), O::String(operand)) if self.collated.is_none() => {
                Some(value.cmp(operand.as_str()))
            }
            _ => None,
        }
    }

    fn matches_any(&self, value: Option<RawBsonRef<'_>>) -> bool {
        let operand = self.collated_operand();
        match operand {
            RawBsonRef::Null => {
                return self.operator.includes_equal()
                    && matches!(value, None | Some(RawBsonRef::Null | RawBsonRef::Undefined));
            }
            RawBsonRef::MinKey if value != Some(RawBsonRef::MinKey) => {
                return self.operator.includes_greater();
            }
            RawBsonRef::MaxKey if value != Some(RawBsonRef::MaxKey) => {
                return self.operator.includes_less();
            }
            _ => {}
        }
        let Some(value) = value else {
            return false;
        };
        if type_class(value) != type_class(operand) {
            return false;
        }
        let ordering = match &self.collated {
            Some((collation, _)) => collation.compare_with_collated(value, operand),
            None => order::compare(value, operand),
        };
        if ordering.is_eq() {
            return self.operator.includes_equal();
        }
        let is_nan = |value| Number::of(value).is_some_and(|number| number.is_nan());
        if is_nan(value) || is_nan(operand) {
            return false;
        }
        if ordering.is_lt() {
            self.operator.includes_less()
        } else {
            self.operator.includes_greater()
        }
    }
}

impl Predicate for Comparison {
    fn rank(&self) -> Rank {
        match self.operator {
            Operator::Equal => Rank::Equal,
            Operator::LessOrEqual => Rank::LessOrEqual,
            Operator::Less => Rank::Less,
            Operator::Greater => Rank::Greater,
            Operator::GreaterOrEqual => Rank::GreaterOrEqual,
        }
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        match value.and_then(|value| self.plain_ordering(value)) {
            Some(Ordering::Less) => self.operator.includes_less(),
            Some(Ordering::Equal) => self.operator.includes_equal(),
            Some(Ordering::Greater) => self.operator.includes_greater(),
            None => self.matches_any(value),
        }
    }

    fn index_bounds(&self) -> Option<IndexBounds> {
        let operand = self.collated_operand();
        let is_nan = Number::of(operand).is_some_and(|number| number.is_nan());
        match (operand, self.operator) {
            (_, Operator::Equal) => Some(intervals::equal_to(operand)),
            (_, Operator::Less | Operator::Greater) if is_nan => None,
            (RawBsonRef::Null, Operator::LessOrEqual | Operator::GreaterOrEqual) => {
                Some(intervals::equal_to(operand))
            }
            (_, Operator::Less) => intervals::below(operand, false),
            (_, Operator::LessOrEqual) => intervals::below(operand, true),
            (_, Operator::Greater) => intervals::above(operand, false),
            (_, Operator::GreaterOrEqual) => intervals::above(operand, true),
        }
    }

    fn plain_comparison(&self) -> Option<(Accepted, &RawBson)> {
        let accepted = Accepted {
            less: self.operator.includes_less(),
            equal: self.operator.includes_equal(),
            greater: self.operator.includes_greater(),
        };
        self.collated.is_none().then_some((accepted, &self.operand))
    }

    fn requires_value(&self, _: Operands) -> bool {
        is_scalar(self.operand.as_raw_bson_ref())
    }

    fn equality(&self) -> Option<RawBsonRef<'_>> {
        (self.operator == Operator::Equal).then(|| self.operand.as_raw_bson_ref())
    }

    fn one_of(&self) -> Option<Vec<RawBsonRef<'_>>> {
        // Under a collation, many strings may be equal to the operand.
        let operand = self.equality().filter(|_| self.collated.is_none())?;
        Some(vec![operand])
    }

    fn collation(&self) -> Option<&Collation> {
        self.collated.as_ref().map(|(collation, _)| collation)
    }
}
