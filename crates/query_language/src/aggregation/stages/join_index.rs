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
    indexes: OnceLock<Indexes>,
}

impl JoinIndex {
    pub fn new(field: &str, is_plain: bool) -> JoinIndex {
        JoinIndex {
            field: Path::parse(field),
            is_plain,
            has_searched: AtomicBool::new(false),
            indexes: OnceLock::new(),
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
        if self.indexes.get().is_none() {
            // The query plan for null or for an empty list is not representative of other values.
            if values.iter().all(is_null) || !self.has_searched.swap(true, Ordering::Relaxed) {
                return Ok(None);
            }
            let indexes = Indexes::choose(values, |sample| {
                let (pipeline, context) = query(sample);
                from.equality_index(&JoinQuery {
                    field: &self.field,
                    pipeline: &pipeline,
                    is_plain: self.is_plain,
                    context: &context,
                })
            })?;
            self.indexes.get_or_init(|| indexes);
        }
        self.indexes.get().map_or(Ok(None), |it| it.matches(values))
    }
}

/// What one sample lookup has chosen for the whole join.
#[derive(Debug)]
struct Indexes {
    usual: Option<Arc<dyn EqualityIndex>>,
    /// For the lookups with null that `usual` does not serve, if the sample was one. Null can rule
    /// out an index of the collection, so each of them could otherwise need a collection scan.
    with_null: Option<Arc<dyn EqualityIndex>>,
}

impl Indexes {
    fn choose(
        sample: &[RawBsonRef<'_>],
        index_for: impl Fn(&[RawBsonRef<'_>]) -> Result<Option<Arc<dyn EqualityIndex>>, DocumentError>,
    ) -> Result<Indexes, DocumentError> {
        let others = Vec::from_iter(sample.iter().copied().filter(|it| !is_null(it)));
        let mut indexes = Indexes {
            usual: index_for(&others)?,
            with_null: None,
        };
        if has_null(sample) && indexes.matches(sample)?.is_none() {
            indexes.with_null = index_for(sample)?;
        }
        Ok(indexes)
    }

    fn matches(&self, values: &[RawBsonRef<'_>]) -> Result<Option<DocumentStream>, DocumentError> {
        let search = |index: &Option<Arc<dyn EqualityIndex>>| {
            index.clone().map_or(Ok(None), |it| it.matches(values))
        };
        match search(&self.usual)? {
            None if has_null(values) => search(&self.with_null),
            found => Ok(found),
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
