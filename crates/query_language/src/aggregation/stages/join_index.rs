//! Finds the matches of a join without parsing and planning a query for each input document.
//!
//! The first lookup runs as an ordinary query, because a join with one input document gains nothing
//! from a hash table. The second lookup requests an [`EqualityIndex`], which then serves every
//! lookup that it can.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bson::RawArrayBuf;
use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::path::Path;
use document::{DocumentError, raw};

use super::join_arguments::Arguments;
use super::other_collections::ForeignCollection;
use crate::context::{Context, DocumentStream, EqualityIndex, JoinQuery};
use crate::expression::{Value, follow};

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

/// A join condition in a leading `$match` of a sub-pipeline: `{$expr: {$eq: ["$field",
/// "$$variable"]}}` or the same with `$in`, possibly inside `$and`.
#[derive(Debug)]
pub(super) struct Correlation {
    pub field: String,
    /// The position of the variable in `let`, and the path within its value.
    variable: usize,
    path: Vec<String>,
    is_list: bool,
}

impl Correlation {
    /// Finds the first join condition in `pipeline` that uses one of `variables`.
    pub fn find(pipeline: &RawArray, variables: &[&str]) -> Option<Correlation> {
        let stages = raw::members(pipeline);
        let mut filters =
            stages.map_while(|stage| raw::field(stage.as_document()?, "$match")?.as_document());
        filters.find_map(|filter| Correlation::in_conjunction(filter, false, variables))
    }

    /// Values such that every document that satisfies the condition also matches
    /// `{field: {$in: values}}`. `None` if a value is an array, null or missing, because
    /// expressions and filters compare those differently.
    pub fn values<'v>(&self, arguments: &'v Arguments) -> Option<Vec<Value<'v>>> {
        let variable = arguments.variables().nth(self.variable)??;
        let operand = follow(variable, &self.path)?;
        let values = match (&operand, self.is_list) {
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

    fn in_conjunction(
        conditions: &RawDocument,
        is_expression: bool,
        variables: &[&str],
    ) -> Option<Correlation> {
        raw::elements(conditions).find_map(|it| match (it.name, it.value()) {
            ("$and", RawBsonRef::Array(clauses)) => raw::members(clauses).find_map(|clause| {
                Correlation::in_conjunction(clause.as_document()?, is_expression, variables)
            }),
            ("$expr", RawBsonRef::Document(expression)) if !is_expression => {
                Correlation::in_conjunction(expression, true, variables)
            }
            (name @ ("$eq" | "$in"), RawBsonRef::Array(operands)) if is_expression => {
                let mut operands = raw::members(operands).map(|operand| operand.as_str());
                let (left, right) = (operands.next()??, operands.next()??);
                let is_list = name == "$in";
                let swapped = || Correlation::of(right, left, false, variables);
                Correlation::of(left, right, is_list, variables)
                    .or_else(|| swapped().filter(|_| !is_list))
            }
            _ => None,
        })
    }

    fn of(path: &str, operand: &str, is_list: bool, variables: &[&str]) -> Option<Correlation> {
        let field = path.strip_prefix('$').filter(|it| !it.starts_with('$'))?;
        let mut names = operand.strip_prefix("$$")?.split('.');
        let name = names.next()?;
        let variable = variables.iter().rposition(|it| *it == name)?;
        (!Path::parse(field).has_positions()).then(|| Correlation {
            field: field.to_owned(),
            variable,
            path: names.map(str::to_owned).collect(),
            is_list,
        })
    }
}
