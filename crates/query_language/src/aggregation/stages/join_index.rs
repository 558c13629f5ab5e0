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
    usual: Choice,
    /// For the lists with null that `usual` does not serve. Null can rule out an index of the
    /// collection, so each of them could otherwise need a collection scan.
    with_null: Choice,
}

impl JoinIndex {
    pub fn new(field: &str, is_plain: bool) -> JoinIndex {
        JoinIndex {
            field: Path::parse(field),
            is_plain,
            usual: Choice::default(),
            with_null: Choice::default(),
        }
    }

    pub fn field(&self) -> &str {
        self.field.as_str()
    }

    /// The documents whose field equals one of `values`, or `None` if the caller has to run its
    /// query. `query` builds that query's pipeline and context for a given list of values.
    pub fn matches(
        &self,
        from: &ForeignCollection,
        values: &[RawBsonRef<'_>],
        query: impl Fn(&[RawBsonRef<'_>]) -> (RawArrayBuf, Context),
    ) -> Result<Option<DocumentStream>, DocumentError> {
        if values.iter().any(has_operator) {
            return Ok(None);
        }
        let choose = |sample: &[RawBsonRef<'_>]| {
            let (pipeline, context) = query(sample);
            from.equality_index(&JoinQuery {
                field: &self.field,
                pipeline: &pipeline,
                is_plain: self.is_plain,
                context: &context,
            })
        };
        // The query plan for null or for an empty list is not representative of other values.
        let others = || values.iter().copied().filter(|it| !is_null(it));
        let is_sample = others().next().is_some();
        if is_sample {
            self.usual.make(|| choose(&Vec::from_iter(others())))?;
        }
        let found = self.usual.matches(values)?;
        if found.is_some() || !has_null(values) || self.usual.index.get().is_none() {
            return Ok(found);
        }
        if is_sample {
            self.with_null.make(|| choose(values))?;
        }
        self.with_null.matches(values)
    }
}

/// The index for one kind of lookup, once it is chosen.
#[derive(Debug, Default)]
struct Choice {
    has_searched: AtomicBool,
    index: OnceLock<Option<Arc<dyn EqualityIndex>>>,
}

impl Choice {
    /// Calls `choose` at the second lookup.
    fn make(
        &self,
        choose: impl FnOnce() -> Result<Option<Arc<dyn EqualityIndex>>, DocumentError>,
    ) -> Result<(), DocumentError> {
        if self.index.get().is_none() && self.has_searched.swap(true, Ordering::Relaxed) {
            let index = choose()?;
            self.index.get_or_init(|| index);
        }
        Ok(())
    }

    fn matches(&self, values: &[RawBsonRef<'_>]) -> Result<Option<DocumentStream>, DocumentError> {
        match self.index.get() {
            Some(Some(index)) => Arc::clone(index).matches(values),
            _ => Ok(None),
        }
    }
}

fn is_null(value: &RawBsonRef<'_>) -> bool {
    matches!(value, RawBsonRef::Null | RawBsonRef::Undefined)
}

pub(super) fn has_null(values: &[RawBsonRef<'_>]) -> bool {
    values.iter().any(is_null)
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
