//! MongoDB's query predicates: parsed once, then matched against raw documents.
//!
//! A filter is a tree of conjunctions, disjunctions and negations over tests; a test is a path and
//! a [`Predicate`] on one value. Each operator is one entry of a table in `operators`. For the
//! planner a filter provides the `_id`s and index intervals that contain every match; a scan must
//! still call [`Filter::matches`] unless the bounds are marked exact.

mod bounds;
mod branch_ranges;
mod branches;
mod disjunction;
mod equality_set;
mod expression_bounds;
mod geo_conditions;
mod implication;
mod node;
mod operators;
pub mod outline;
mod parse;
pub(crate) mod partial;
mod path_bounds;
mod place;
mod position;
pub(crate) mod properties;
mod proximity;
mod rank;
pub mod syntax;
#[cfg(test)]
mod tests;
mod text;
mod text_condition;
mod validation_details;
mod vectors;
pub mod written;

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::error::DocumentError;
use document::path::Path;
use document::{Edition, ErrorKind, validate};

use crate::batch::{Declined, Inputs, Rows};
use crate::context::Context;
pub use crate::intervals::{IndexBounds, Interval};
use crate::near::Near;
use crate::{failure, resources};
pub use bounds::{FilterBounds, Presence};
pub use disjunction::Disjunct;
pub(crate) use node::Operands;
pub use node::{GeoCondition, Predicate};
use node::{Node, ValueForm, as_document};
pub(crate) use operators::{clause_names, operator_names};
pub use path_bounds::{KeyPattern, Modulo, OnArrays, PathBounds};
use place::Place;
pub use rank::Rank;
pub use syntax::may_read_any;
pub use text_condition::{TextCondition, no_text_index};
pub use validation_details::validation_details;

/// A parsed query. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Filter {
    root: Arc<Node>,
    has_text: bool,
    /// See [`Filter::behind_text_index`].
    is_behind_text_index: bool,
    near: Option<Arc<Near>>,
    edition: Edition,
}

/// A parsed condition on a single value, as in `$pull` and `$elemMatch`. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ValueFilter {
    root: Arc<Node>,
    form: ValueForm,
}

impl Filter {
    /// [`Filter::parse_in`] with an empty context. Rejects `$text` and `$near`.
    pub fn parse(query: &RawDocument) -> Result<Filter, DocumentError> {
        let filter = Filter::parse_in(query, &Context::none())?;
        filter.check_no_text()?;
        Ok(filter)
    }

    /// Parses a query document, with MongoDB's error messages. Its expressions use `context`.
    pub fn parse_in(query: &RawDocument, context: &Context) -> Result<Filter, DocumentError> {
        validate::well_formed(query, validate::REQUEST_NESTING_MAX)?;
        let restarted = context.with_restarted_random();
        let context = restarted.as_ref().unwrap_or(context);
        let root = resources::parsing(|| parse::document(query, Place::document(context)))?;
        Ok(Filter {
            has_text: text::check(&root)?,
            is_behind_text_index: false,
            near: proximity::find(&root)?,
            root: Arc::new(root),
            edition: context.edition(),
        })
    }

    /// Whether `document` satisfies the query. An expression error counts as no match.
    pub fn matches(&self, document: &RawDocument) -> bool {
        self.root.matches(document).unwrap_or(false)
    }

    /// Whether `document` satisfies the query. Fails if an expression fails or a regular expression
    /// exceeds its step limit.
    pub fn try_matches(&self, document: &RawDocument) -> Result<bool, DocumentError> {
        failure::checked(|| {
            if self.is_behind_text_index {
                text::matches_indexed(&self.root, document)
            } else {
                self.root.matches(document)
            }
        })
    }

    /// Adds the dotted paths that [`Filter::test_rows`] reads. Returns false if the filter can only
    /// test documents.
    pub(crate) fn add_vector_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        self.edition == Edition::CURRENT && self.root.add_vector_paths(paths)
    }

    /// Whether each row of a batch matches. Call it inside `failure::checked`.
    pub(crate) fn test_rows(
        &self,
        inputs: Inputs<'_>,
        rows: Rows<'_>,
    ) -> Result<Vec<bool>, Declined> {
        self.root.test_rows(inputs, rows)
    }

    /// Whether `document` passes the query as a validator; an expression error counts as no match.
    /// Fails only if the answer is unknown: the operation was interrupted or ran out of memory, or
    /// a regular expression exceeded its step limit.
    pub fn validates(&self, document: &RawDocument) -> Result<bool, DocumentError> {
        failure::checked(|| match self.root.matches(document) {
            Err(error) if error.kind == ErrorKind::ExceededMemoryLimit => Err(error),
            outcome => Ok(outcome.unwrap_or(false)),
        })
    }

    /// Whether the filter has no condition at all.
    pub fn is_always_true(&self) -> bool {
        self.conjuncts().is_empty()
    }

    /// The only `_id` that a matching document can have.
    pub fn exact_id(&self) -> Option<RawBsonRef<'_>> {
        match self.exact_ids()?.as_slice() {
            [id] => Some(*id),
            _ => None,
        }
    }

    /// The `_id`s that a matching document can have (`$in` or equality), ascending and distinct.
    pub fn exact_ids(&self) -> Option<Vec<RawBsonRef<'_>>> {
        self.exact_values("_id")
    }

    /// Like [`Filter::exact_ids`], for any path that has no arrays.
    #[inline]
    pub fn exact_values(&self, path: &str) -> Option<Vec<RawBsonRef<'_>>> {
        self.tests()
            .filter(|(tested, _)| tested.as_str() == path)
            .filter_map(|(_, predicate)| predicate.one_of())
            .min_by_key(Vec::len)
    }

    /// All bounds for the planner: those of [`Filter::conjunct_bounds`], and those of `$elemMatch`,
    /// `$expr` and disjunctions on one path. The filter must have been parsed with `collation`.
    pub fn bounds(&self, collation: Option<&document::Collation>) -> FilterBounds<'_> {
        FilterBounds::of(self.conjuncts(), collation)
    }

    /// Index bounds, one entry for each conjunct that is a plain test with bounds. Entries for the
    /// same path may be intersected only on an index that is not multikey.
    pub fn conjunct_bounds(&self) -> Vec<PathBounds<'_>> {
        let conjuncts = self.conjuncts();
        conjuncts.into_iter().filter_map(Node::bounds).collect()
    }

    /// The `$geoWithin` and `$geoIntersects` conjuncts, including those inside `$elemMatch`. For
    /// each condition, every matching document has a geometry at its path that satisfies it.
    pub fn geo_conditions(&self) -> Vec<GeoCondition> {
        geo_conditions::conditions_of(self.conjuncts())
    }

    /// The filter's `$near` or `$nearSphere` condition.
    pub fn near(&self) -> Option<&Arc<Near>> {
        self.near.as_ref()
    }

    /// Rejects `$near`, for callers that have no planner to order the documents by distance.
    pub fn check_no_near(&self) -> Result<(), DocumentError> {
        if self.near.is_none() {
            return Ok(());
        }
        Err(DocumentError::location(
            5_626_500,
            "$geoNear, $near, and $nearSphere are not allowed in this context, because they sort; \
             use $geoWithin, or $geoNear as the first stage",
        ))
    }

    /// The number of top-level conjuncts. Those without exact `conjunct_bounds` must be tested on
    /// the documents.
    pub fn conjunct_count(&self) -> usize {
        self.conjuncts().len()
    }

    /// Path and value of every equality that must hold, for building the document of an upsert, in
    /// the order of the query. `$in` with one value counts as an equality.
    pub fn equality_fields(&self) -> Vec<(&str, RawBsonRef<'_>)> {
        self.equality_fields_in(Edition::Second)
    }

    /// Like `equality_fields`, under the rules of `edition`. The first edition does not count `$in`
    /// with one value.
    pub fn equality_fields_in(&self, edition: Edition) -> Vec<(&str, RawBsonRef<'_>)> {
        let value = match edition {
            Edition::First => Predicate::equality,
            Edition::Second | Edition::Third | Edition::Fourth => Predicate::only_value,
        };
        self.tests()
            .filter_map(|(path, predicate)| Some((path.as_str(), value(predicate)?)))
            .collect()
    }

    fn conjuncts(&self) -> Vec<&Node> {
        let mut conjuncts = Vec::new();
        self.root.collect_conjuncts(&mut conjuncts);
        conjuncts
    }

    fn tests(&self) -> impl Iterator<Item = (&Path, &dyn Predicate)> {
        self.conjuncts().into_iter().filter_map(|node| match node {
            Node::Test(path, predicate) => Some((path, predicate.as_ref())),
            _ => None,
        })
    }
}

impl ValueFilter {
    /// Parses a condition: a document of operators, a document of conditions on the fields of the
    /// value, a regular expression, or a value to be equal to.
    pub fn parse(condition: RawBsonRef<'_>) -> Result<ValueFilter, DocumentError> {
        if let RawBsonRef::Document(document) = condition {
            validate::well_formed(document, validate::REQUEST_NESTING_MAX)?;
        }
        let (root, form) = parse::value_condition(condition, None, Edition::CURRENT)?;
        Ok(ValueFilter {
            root: Arc::new(root),
            form,
        })
    }

    /// Whether `value` satisfies the condition.
    pub fn matches(&self, value: RawBsonRef<'_>) -> bool {
        match self.form {
            ValueForm::Operators => self.root.matches_value(value),
            ValueForm::Fields => {
                as_document(value).is_some_and(|fields| self.root.matches(fields).unwrap_or(false))
            }
        }
    }
}
