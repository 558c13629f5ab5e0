//! The representation of a filter: a tree of conjunctions, disjunctions and negations over tests; a
//! test is a path and a [`Predicate`] on one value.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf};
use bson::spec::ElementType;
use document::number::Numeric;
use document::path::{LeafArrays, Path};
use document::{Collation, DocumentError, order, work};
use geometry::{Region, Relation};

use super::branches::Branches;
use super::equality_set::EqualitySet;
use super::path_bounds::{KeyPattern, Modulo, OnArrays, PathBounds};
use super::rank::Rank;
use super::text_condition::TextCondition;
use crate::batch::Accepted;
use crate::expression::Expression;
use crate::interruption;
use crate::intervals::{self, IndexBounds};
use crate::near::Near;

/// A `$geoWithin` or `$geoIntersects` on one path. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GeoCondition {
    /// The dotted path.
    pub path: String,
    /// The operator.
    pub relation: Relation,
    /// The prepared shape.
    pub region: Arc<Region>,
    /// The shape as it was written, such as `{$box: […]}`.
    pub operand: Arc<RawDocumentBuf>,
}

/// A condition on one value.
pub trait Predicate: std::fmt::Debug + Send + Sync {
    /// Whether `value` satisfies the predicate; `None` is a missing value.
    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool;

    /// The predicate's precedence in choosing the array member for the positional operator.
    fn rank(&self) -> Rank;

    /// Whether the members of an array at the end of the path are tested.
    fn leaf_arrays(&self) -> LeafArrays {
        LeafArrays::Traverse
    }

    /// The index intervals that contain every satisfying value; `None` if there are no bounds.
    fn index_bounds(&self) -> Option<IndexBounds> {
        None
    }

    /// The pattern, if this is a plain regular expression test.
    fn key_pattern(&self) -> Option<KeyPattern> {
        None
    }

    /// The operands, if this is `$mod`.
    fn modulo(&self) -> Option<Modulo> {
        None
    }

    /// The accepted outcomes and the operand, if this is a comparison without a collation.
    fn plain_comparison(&self) -> Option<(Accepted, &bson::RawBson)> {
        None
    }

    /// The operand, if this is an equality.
    fn equality(&self) -> Option<RawBsonRef<'_>> {
        None
    }

    /// The original operand, if this tests for equality with exactly one value.
    fn only_value(&self) -> Option<RawBsonRef<'_>> {
        self.equality()
    }

    /// The index of the matching member, for a predicate that searches the array itself.
    fn member(&self, _value: RawBsonRef<'_>) -> Option<usize> {
        None
    }

    /// Whether this was derived from `$expr` rather than written in the query.
    fn is_implied(&self) -> bool {
        false
    }

    /// All values that can satisfy the predicate, ascending and distinct under `order::compare`, if
    /// they can be enumerated.
    fn one_of(&self) -> Option<Vec<RawBsonRef<'_>>> {
        self.equality().map(|value| vec![value])
    }

    /// The collation that was applied to the operand.
    fn collation(&self) -> Option<&Collation> {
        None
    }

    /// Whether this is `$exists`.
    fn is_existence(&self) -> bool {
        false
    }

    /// The accepted types, if this is a pure type test.
    fn types(&self) -> Option<&[ElementType]> {
        None
    }

    /// The region, if this is `$geoWithin` or `$geoIntersects`.
    fn geo_condition(&self) -> Option<&GeoCondition> {
        None
    }

    /// The same predicate for `path`, if it depends on the path that it was parsed for.
    fn for_path(&self, _path: &Path) -> Option<Arc<dyn Predicate>> {
        None
    }

    /// Whether only a value that compares with the operands in some way satisfies the predicate,
    /// and all operands are `allowed`.
    fn requires_value(&self, _allowed: Operands) -> bool {
        false
    }

    /// The condition on a member, if this is `$elemMatch`.
    fn member_condition(&self) -> Option<MemberCondition<'_>> {
        None
    }
}

/// Kinds of operands. Null, documents and arrays are in neither: they can match a missing value, or
/// one that a stage has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operands {
    Scalars,
    ScalarsAndPatterns,
}

/// The condition inside `$elemMatch`.
pub struct MemberCondition<'a>(pub(super) &'a Node, pub(super) ValueForm);

#[derive(Debug, Clone)]
pub(super) enum Node {
    And(Vec<Node>),
    /// Many equalities on one path, tested together.
    EqualitySet(Arc<EqualitySet>),
    Or(Branches),
    Not(Box<Node>),
    Test(Path, Arc<dyn Predicate>),
    Always(bool),
    /// `$expr`.
    Expression(Arc<Expression>),
    /// `$text`.
    Text(Arc<TextCondition>),
    /// A document-level condition such as `$jsonSchema` or `$near`.
    Custom(Arc<dyn Condition>),
}

/// A condition on a whole document that the other node types cannot express.
pub(super) trait Condition: std::fmt::Debug + Send + Sync {
    fn holds(&self, document: &RawDocument) -> bool;

    /// The search, if this is `$near`.
    fn near(&self) -> Option<&Arc<Near>> {
        None
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueForm {
    /// The tests apply to the value itself.
    Operators,
    /// The tests apply to fields of the value, which must be a document or an array.
    Fields,
}

/// An embedded document, or an array seen as a document whose field names are positions.
pub(super) fn as_document(value: RawBsonRef<'_>) -> Option<&RawDocument> {
    match value {
        RawBsonRef::Document(document) => Some(document),
        RawBsonRef::Array(array) => RawDocument::from_bytes(array.as_bytes()).ok(),
        _ => None,
    }
}

impl Node {
    pub fn matches(&self, document: &RawDocument) -> Result<bool, DocumentError> {
        work::charge_steps(1)?;
        Ok(match self {
            Node::And(nodes) => {
                for node in nodes {
                    if !node.matches(document)? {
                        return Ok(false);
                    }
                }
                true
            }
            Node::EqualitySet(every) => every.matches(document),
            Node::Or(branches) => branches.any(document)?,
            Node::Not(node) => !node.matches(document)?,
            Node::Test(path, predicate) => {
                let matches = path.any(document, predicate.leaf_arrays(), &mut |value| {
                    predicate.matches(value)
                });
                interruption::count_bytes(document.as_bytes().len())?;
                matches
            }
            Node::Always(answer) => *answer,
            Node::Expression(expression) => expression.holds(document)?,
            Node::Text(condition) => condition.matches(document)?,
            Node::Custom(condition) => condition.holds(document),
        })
    }

    /// Applies every test to `value` itself.
    pub fn matches_value(&self, value: RawBsonRef<'_>) -> bool {
        if !may_test(value) {
            return false;
        }
        match self {
            Node::And(nodes) => nodes.iter().all(|node| node.matches_value(value)),
            Node::EqualitySet(every) => every.tests.iter().all(|node| node.matches_value(value)),
            Node::Or(nodes) => nodes.iter().any(|node| node.matches_value(value)),
            Node::Not(node) => !node.matches_value(value),
            Node::Test(_, predicate) => predicate.matches(Some(value)),
            Node::Always(answer) => *answer,
            // Document-level conditions cannot occur among value operators.
            Node::Expression(_) | Node::Text(_) | Node::Custom(_) => false,
        }
    }

    /// The index bounds, if this is a test on one path or its negation.
    pub fn bounds(&self) -> Option<PathBounds<'_>> {
        match self {
            Node::Not(node) => node.test_bounds(true),
            _ => self.test_bounds(false),
        }
    }

    /// The index bounds of this test, or of its negation.
    pub fn test_bounds(&self, negated: bool) -> Option<PathBounds<'_>> {
        let Node::Test(path, predicate) = self else {
            return None;
        };
        // An index has no entry for a missing array position, but this condition matches such a
        // position, so an index scan would miss documents.
        if path.has_positions() && predicate.matches(None) != negated {
            return None;
        }
        let mut bounds = predicate.index_bounds()?;
        if negated {
            bounds = intervals::outside(bounds, path.as_str().contains('.'))?;
        }
        // A null key can come from an array member that the filter ignores, so bounds that may
        // contain null are not exact on arrays.
        let is_found = !negated && !path.has_positions() && !predicate.matches(None);
        let on_arrays = match bounds.exact && is_found {
            true => OnArrays::Exact,
            false => OnArrays::Superset,
        };
        Some(PathBounds {
            exact: bounds.exact,
            collated: predicate.collation().is_some(),
            ..PathBounds::new(path.as_str(), bounds.intervals, on_arrays)
        })
    }

    pub fn collect_conjuncts<'n>(&'n self, conjuncts: &mut Vec<&'n Node>) {
        if let Some(nodes) = self.conjunction() {
            for node in nodes {
                node.collect_conjuncts(conjuncts);
            }
            return;
        }
        match self {
            Node::Or(nodes) if nodes.len() == 1 => nodes[0].collect_conjuncts(conjuncts),
            Node::Always(true) => {}
            node => conjuncts.push(node),
        }
    }

    /// The parts that must all hold.
    pub fn conjunction(&self) -> Option<&[Node]> {
        match self {
            Node::And(nodes) => Some(nodes),
            Node::EqualitySet(every) => Some(&every.tests),
            _ => None,
        }
    }

    /// The conjunction of `nodes`; a single node is returned unwrapped.
    pub fn all(mut nodes: Vec<Node>) -> Node {
        match (nodes.len(), nodes.pop()) {
            (1, Some(only)) => only,
            (_, None) => Node::Always(true),
            (_, Some(last)) => {
                nodes.push(last);
                Node::And(nodes)
            }
        }
    }

    pub fn not(node: Node) -> Node {
        Node::Not(Box::new(node))
    }
}

/// Charges one test of `value` to `document::work` and checks for an interruption. Returns false
/// once either has failed the whole evaluation.
pub(super) fn may_test(value: RawBsonRef<'_>) -> bool {
    let bytes = work::value_bytes(value);
    work::charge(bytes).is_ok() && interruption::count_bytes(bytes).is_ok()
}

/// Whether `value` is one of [`Operands::Scalars`].
pub(super) fn is_scalar(value: RawBsonRef<'_>) -> bool {
    use RawBsonRef as V;
    Numeric::of(value).is_some()
        || matches!(
            value,
            V::String(_) | V::ObjectId(_) | V::DateTime(_) | V::Boolean(_) | V::Binary(_)
        )
}

/// Sorts and deduplicates in BSON order.
pub(super) fn sort_distinct(values: &mut Vec<bson::RawBson>) {
    values.sort_by(|l, r| order::compare(l.as_raw_bson_ref(), r.as_raw_bson_ref()));
    values.dedup_by(|l, r| order::compare(l.as_raw_bson_ref(), r.as_raw_bson_ref()).is_eq());
}
