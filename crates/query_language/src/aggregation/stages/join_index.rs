//! Finds the matches of a join without parsing and planning a query for each input document.
//!
//! The first lookup runs as an ordinary query, because a join with one input document gains nothing
//! from a hash table. The second lookup requests an [`EqualityIndex`], which then serves every
//! lookup that it can.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bson::RawArrayBuf;
use bson::raw::RawBsonRef;
use document::path::Path;
use document::{DocumentError, raw};

use super::join_arguments::Arguments;
use super::other_collections::ForeignCollection;
use crate::context::{Context, DocumentStream, EqualityIndex, JoinQuery};
use crate::expression::{Value, follow};
use crate::filter::Filter;
use crate::filter::properties::ParameterTest;

/// The index of one join stage on one field of the foreign collection.
#[derive(Debug)]
pub(super) struct JoinIndex {
    field: Path,
    /// See [`JoinQuery::is_plain`].
    is_plain: bool,
    has_searched: AtomicBool,
    index: OnceLock<Option<Arc<dyn EqualityIndex>>>,
}

impl JoinIndex {
    pub fn new(field: &str, is_plain: bool) -> JoinIndex {
        JoinIndex {
            field: Path::parse(field),
            is_plain,
            has_searched: AtomicBool::new(false),
            index: OnceLock::new(),
        }
    }

    pub fn field(&self) -> &str {
        self.field.as_str()
    }

    /// The documents whose field equals one of `values`, or `None` if the caller has to run its
    /// query, whose pipeline and context `query` builds.
    pub fn matches(
        &self,
        from: &ForeignCollection,
        values: &[RawBsonRef<'_>],
        query: impl FnOnce() -> (RawArrayBuf, Context),
    ) -> Result<Option<DocumentStream>, DocumentError> {
        if values.iter().any(has_operator) {
            return Ok(None);
        }
        if self.index.get().is_none() {
            // The query plan for null or for an empty list is not representative of other values,
            // so such a lookup is not used to choose the index.
            let is_null = |it: &RawBsonRef| matches!(it, RawBsonRef::Null | RawBsonRef::Undefined);
            if values.is_empty()
                || values.iter().all(is_null)
                || !self.has_searched.swap(true, Ordering::Relaxed)
            {
                return Ok(None);
            }
            let (pipeline, context) = query();
            let index = from.equality_index(&JoinQuery {
                field: &self.field,
                pipeline: &pipeline,
                is_plain: self.is_plain,
                context: &context,
            })?;
            self.index.get_or_init(|| index);
        }
        match self.index.get() {
            Some(Some(index)) => Arc::clone(index).matches(values),
            _ => Ok(None),
        }
    }
}

/// Whether the value is a document whose first field starts with `$`. The query rejects such a
/// value, so it must bypass the index to get the same error.
fn has_operator(value: &RawBsonRef<'_>) -> bool {
    let first = value.as_document().and_then(|it| raw::elements(it).next());
    first.is_some_and(|field| field.name.starts_with('$'))
}

/// A join condition in a leading `$match` of a sub-pipeline.
#[derive(Debug, Clone)]
pub(super) struct Correlation(ParameterTest);

impl Correlation {
    /// The first join condition of `filter`, whose parameters are the variables of `let`.
    pub fn find(filter: &Filter) -> Option<Correlation> {
        let mut tests = filter.parameter_tests().into_iter();
        let has_no_position = |it: &ParameterTest| !Path::parse(&it.field).has_positions();
        tests.find(has_no_position).map(Correlation)
    }

    /// The field of the foreign collection.
    pub fn field(&self) -> &str {
        &self.0.field
    }

    /// Values such that every document that satisfies the condition also matches
    /// `{field: {$in: values}}`. `None` if a value is an array, null or missing, because
    /// expressions and filters compare those differently.
    pub fn values<'v>(&self, arguments: &'v Arguments) -> Option<Vec<Value<'v>>> {
        let variable = arguments.variables().nth(self.0.parameter.position)??;
        let operand = follow(variable, &self.0.parameter.names)?;
        let values = match (&operand, self.0.is_list) {
            (_, false) => vec![operand],
            (Value::Borrowed(list), true) => raw::members(list.as_array()?)
                .map(Value::Borrowed)
                .collect(),
            (Value::Owned(list), true) => {
                let members = raw::members(list.as_array()?);
                members.map(|it| Value::Owned(raw::owned(it))).collect()
            }
        };
        let differs = |value: &Value<'_>| {
            matches!(
                value.as_ref(),
                RawBsonRef::Array(_) | RawBsonRef::Null | RawBsonRef::Undefined
            )
        };
        (!values.iter().any(differs)).then_some(values)
    }
}
