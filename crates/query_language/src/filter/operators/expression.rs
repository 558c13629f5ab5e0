//! `$expr`: an aggregation expression over the whole document.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef};
use bson::rawdoc;
use document::Edition;
use document::collation::Collation;
use document::error::DocumentError;
use document::number::Numeric;
use document::path::Path;

use super::comparison;
use crate::expression::Expression;
use crate::filter::node::{Node, Predicate};
use crate::filter::place::{Level, Place};
use crate::filter::rank::Rank;
use crate::intervals::IndexBounds;

pub(super) fn parse(value: RawBsonRef<'_>, place: Place<'_>) -> Result<Node, DocumentError> {
    if place.level != Level::Document {
        return Err(DocumentError::bad_value(
            "$expr can only be applied to the top-level document",
        ));
    }
    let expression = Expression::parse(value, place.context)?;
    let mut conjuncts = Vec::new();
    let collation = place.context.collation();
    // Under a collation, `Edition::First` derives no equality. The equality could reject a document
    // before the expression fails on it, which would change the outcome of old log entries.
    if collation.is_none() || place.context.edition() != Edition::First {
        implied(&expression, collation, &mut conjuncts);
    }
    conjuncts.push(Node::Expression(Arc::new(expression)));
    Ok(Node::all(conjuncts))
}

/// `{$sampleRate: 0.3}`: matches documents at random.
pub(super) fn parse_sample_rate(
    value: RawBsonRef<'_>,
    place: Place<'_>,
) -> Result<Node, DocumentError> {
    let rate = Numeric::of(value).map(Numeric::as_double);
    match rate {
        Some(rate) if (0.0..=1.0).contains(&rate) => {
            let expression = rawdoc! { "$lt": [{ "$rand": {} }, rate] };
            parse(RawBsonRef::Document(&expression), place)
        }
        _ => Err(DocumentError::bad_value(
            "numeric argument to $sampleRate must be in [0, 1]",
        )),
    }
}

/// An equality that `$expr` implies, as opposed to one written in the query.
#[derive(Debug)]
struct ImpliedEquality(Arc<dyn Predicate>);

/// Adds what `{$eq: ["$path", constant]}` implies, so that an index can be used. Skips arrays,
/// null, undefined and regular expressions, for which filters have different semantics.
fn implied(expression: &Expression, collation: Option<&Collation>, conjuncts: &mut Vec<Node>) {
    match expression.as_operator() {
        Some(("$and", operands)) => {
            for operand in operands {
                implied(operand, collation, conjuncts);
            }
        }
        Some(("$eq", [left, right])) => {
            let sides = [(left, right), (right, left)];
            let found = sides
                .iter()
                .find_map(|(path, constant)| Some((path.as_path()?, constant.as_constant()?)));
            let Some((names, constant)) = found else {
                return;
            };
            let gathered = matches!(
                constant,
                RawBson::Array(_)
                    | RawBson::Null
                    | RawBson::Undefined
                    | RawBson::RegularExpression(_)
            );
            let path = Path::parse(names.join("."));
            if gathered || path.has_positions() {
                return;
            }
            if let Ok(Node::Test(path, test)) =
                comparison::equality(&path, constant.as_raw_bson_ref(), collation)
            {
                conjuncts.push(Node::Test(path, Arc::new(ImpliedEquality(test))));
            }
        }
        _ => {}
    }
}

impl Predicate for ImpliedEquality {
    fn rank(&self) -> Rank {
        Rank::Equal
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        self.0.matches(value)
    }

    fn is_implied(&self) -> bool {
        true
    }

    fn index_bounds(&self) -> Option<IndexBounds> {
        self.0.index_bounds()
    }

    fn collation(&self) -> Option<&Collation> {
        self.0.collation()
    }

    fn one_of(&self) -> Option<Vec<RawBsonRef<'_>>> {
        self.0.one_of()
    }
}
