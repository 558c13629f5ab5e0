//! Reduces a query to the reads that an index can serve.

use bson::{RawArrayBuf, RawBsonRef, RawDocument, RawDocumentBuf, rawdoc};
use document::raw::{self, DocumentWriter};
use query_language::filter::syntax::{self, Clause};
use state_machine::{Namespace, catalog::Catalog};

use crate::query::{Query, count};
use crate::store::Example;

const PROBES_PER_QUERY_MAX: usize = 8;

/// One read of one collection.
#[derive(Clone)]
pub(super) struct Probe<'e> {
    pub example: &'e Example,
    pub collection: String,
    /// All of them must match.
    pub filters: Vec<RawDocumentBuf>,
    /// The fields that a join compares with values of its input.
    pub joined: Vec<String>,
    pub sort: Option<RawDocumentBuf>,
    /// The number of rows that are read, including the skipped ones.
    pub limit: Option<u64>,
    pub consumer: Consumer,
}

/// What takes the rows. Some need only one index entry for each value.
#[derive(Clone)]
pub(super) enum Consumer {
    Any,
    Distinct(String),
    Group(RawDocumentBuf),
}

impl Example {
    pub(super) fn query(&self) -> Query<'_> {
        Query::new(
            "",
            &self.collection,
            "",
            raw::elements(&self.fields).map(|it| (it.name, it.value())),
        )
    }

    pub(super) fn probes(&self, catalog: &Catalog, database: &str) -> Vec<Probe<'_>> {
        let query = self.query();
        let mut stages = query.pipeline.map(ToOwned::to_owned).unwrap_or_default();
        query
            .filter
            .inspect(|it| stages.push(rawdoc! { "$match": (*it).to_owned() }));
        query
            .sort
            .inspect(|it| stages.push(rawdoc! { "$sort": (*it).to_owned() }));
        if query.limit > 0 {
            stages.push(rawdoc! { "$limit": query.limit.saturating_add(query.skip).min(i64::MAX as u64) as i64 });
        }
        let (mut open, mut probes) = (vec![(self.collection.clone(), None, stages)], Vec::new());
        while probes.len() < PROBES_PER_QUERY_MAX
            && let Some((name, joined, own)) = open.pop()
        {
            let namespace = Namespace::new(database, &name);
            let view = catalog.resolve_view(&namespace).ok().flatten();
            let (namespace, prefix) = view.unwrap_or((namespace, RawArrayBuf::new()));
            let stages = raw::members(&prefix).chain(raw::members(&own));
            let stages = stages.filter_map(|it| raw::elements(it.as_document()?).next());
            let stages = Vec::from_iter(stages.map(|it| (it.name, it.value())));
            let is_join = !probes.is_empty();
            // A view may compute the field that is joined or listed.
            let is_stored = raw::members(&prefix).all(|it| {
                it.as_document()
                    .is_some_and(|it| raw::field(it, "$match").is_some())
            });
            let key = query.key.filter(|_| is_stored && !is_join);
            let mut probe = Probe {
                example: self,
                collection: namespace.collection.to_string(),
                filters: Vec::new(),
                joined: Vec::from_iter(joined.filter(|_| is_stored)),
                sort: None,
                limit: None,
                consumer: key.map_or(Consumer::Any, |it| Consumer::Distinct(it.to_owned())),
            };
            probe.take_leading(&stages, is_join);
            probes.push(probe);
            open.extend(
                stages
                    .iter()
                    .filter_map(|it| join(it.0, it.1.as_document()?)),
            );
        }
        probes
    }
}

/// The collection, field and pipeline of a stage that reads another collection.
fn join(stage: &str, options: &RawDocument) -> Option<(String, Option<String>, RawArrayBuf)> {
    let (collection, field) = match stage {
        "$lookup" => ("from", "foreignField"),
        "$graphLookup" => ("from", "connectToField"),
        "$unionWith" => ("coll", ""),
        _ => return None,
    };
    let text = |name: &str| options.get_str(name).ok().map(str::to_owned);
    let pipeline = options.get_array("pipeline").map(ToOwned::to_owned);
    Some((text(collection)?, text(field), pipeline.unwrap_or_default()))
}

impl Probe<'_> {
    pub fn filter(&self) -> RawDocumentBuf {
        all_of(&self.filters)
    }

    fn take_leading(&mut self, stages: &[(&str, RawBsonRef<'_>)], is_join: bool) {
        let mut skipped = 0;
        for (name, argument) in stages {
            match (*name, argument.as_document()) {
                ("$match", Some(filter)) if skipped == 0 => self.take_filter(filter, is_join),
                ("$sort", Some(sort)) if skipped == 0 => self.sort = Some(sort.to_owned()),
                ("$skip", _) => skipped = count(*argument).saturating_add(skipped),
                ("$limit", _) => {
                    self.limit = Some(count(*argument).saturating_add(skipped));
                    return;
                }
                ("$group", Some(group)) if skipped == 0 && !is_join && self.sort.is_some() => {
                    self.consumer = Consumer::Group(group.to_owned());
                    return;
                }
                _ => return,
            }
        }
    }

    fn take_filter(&mut self, filter: &RawDocument, is_join: bool) {
        for clause in syntax::conjuncts(filter) {
            match clause {
                Clause::Expression(expression) if is_join => self.take_correlated(expression),
                other => self.filters.push(other.to_filter()),
            }
        }
    }

    /// Keeps only the equalities with variables, whose values are unknown.
    fn take_correlated(&mut self, expression: RawBsonRef<'_>) {
        match call(expression) {
            Some(("$and", operands)) => {
                operands.into_iter().for_each(|it| self.take_correlated(it))
            }
            Some(("$eq", operands))
                if operands
                    .iter()
                    .any(|it| it.as_str().is_some_and(|it| it.starts_with("$$"))) =>
            {
                self.joined
                    .extend(operands.into_iter().find_map(field_path).map(str::to_owned));
            }
            _ => {}
        }
    }
}

/// The operator of an expression, and its operands.
pub(super) fn call(expression: RawBsonRef<'_>) -> Option<(&str, Vec<RawBsonRef<'_>>)> {
    let element = raw::elements(expression.as_document()?).next()?;
    Some((
        element.name,
        raw::members(element.value().as_array()?).collect(),
    ))
}

pub(super) fn field_path(expression: RawBsonRef<'_>) -> Option<&str> {
    expression
        .as_str()?
        .strip_prefix('$')
        .filter(|it| !it.starts_with('$'))
}

pub(super) fn single(name: &str, value: RawBsonRef<'_>) -> RawDocumentBuf {
    let mut out = DocumentWriter::new();
    out.value(name, value);
    out.finish()
}

pub(super) fn all_of(filters: &[RawDocumentBuf]) -> RawDocumentBuf {
    syntax::conjunction(&Vec::from_iter(filters.iter().map(|it| &**it)))
}
