//! The reference implementation. It runs a pipeline as written: without the planner, and one stage
//! at a time on the complete output of the previous stage. Each stage is parsed on its own, so none
//! can be moved, fused, bounded by a limit or given fewer fields. Joins scan their collection, and
//! are parsed again for each document so that they cannot cache matches.
//!
//! It also tracks whether the order of the rows is defined, because an index may provide any order.

use std::sync::Arc;

use bson::{Bson, Document, RawArray, RawArrayBuf, RawDocumentBuf, bson};
use document::DocumentError;
use query_language::Context;
use query_language::aggregation::{Collections, DocumentStream, Pipeline};
use query_language::sort::SortSpec;

use super::grammar;
use crate::support::raw;

/// Cases with more rows are skipped. Nested joins and `$unwind` multiply rows, and such a case is
/// slow without testing anything new.
const ROWS_MAX: usize = 300;

/// The output of a stage.
#[derive(Debug, Clone)]
pub struct Rows {
    pub documents: Vec<RawDocumentBuf>,
    /// Whether every correct execution returns the documents in this order.
    pub is_ordered: bool,
}

/// The join targets: the documents of the collection `others`, and the stages of its view
/// `others_view`.
#[derive(Debug, Clone)]
pub struct Foreign {
    pub documents: Vec<RawDocumentBuf>,
    pub view: Vec<Document>,
}

impl Collections for Foreign {
    fn aggregate(
        &self,
        collection: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        let view = self
            .view
            .iter()
            .filter(|_| collection == Some("others_view"));
        let own = document::raw::members(pipeline).map(|it| it.as_document().unwrap());
        let own = own.map(|it| Document::try_from(it).unwrap());
        let stages: Vec<Document> = view.cloned().chain(own).collect();
        let rows = run_inner(&stages, self.documents.clone(), context);
        let rows = rows.ok_or_else(|| DocumentError::bad_value("no defined result"))?;
        Ok(Box::new(rows.into_iter().map(Ok)))
    }
}

impl Foreign {
    /// `context` with access to these collections.
    pub fn lend_to(&self, context: Context) -> Context {
        context.with_collections(Arc::new(self.clone()))
    }
}

/// Runs `stages` on `rows`. Returns `None` if a stage fails, or if its result depends on an
/// undefined order. Errors are not compared, because a rewrite may avoid an error by skipping the
/// document that causes it.
pub fn run(stages: &[Document], mut rows: Rows, context: &Context) -> Option<Rows> {
    let may_use_indexes = !rows.is_ordered;
    let mut has_graph = false;
    for stage in stages {
        let (name, argument) = stage.iter().next().unwrap();
        let options = argument.as_document();
        let is_ordered = rows.is_ordered || rows.documents.windows(2).all(|it| it[0] == it[1]);
        let is_sorted_by = |order| is_ordered || is_total(order, &rows.documents, context);
        rows.is_ordered = match name.as_str() {
            "$sort" => is_sorted_by(options?),
            "$sample" => false,
            // The order of the matches of `$graphLookup` is unspecified.
            "$unwind" if has_graph => {
                let has_index = options.is_some_and(|it| it.contains_key("includeArrayIndex"));
                (!has_index).then_some(false)?
            }
            "$addFields" | "$count" | "$documents" | "$graphLookup" | "$lookup" | "$match"
            | "$project" | "$redact" | "$replaceRoot" | "$replaceWith" | "$set" | "$unionWith"
            | "$unset" | "$unwind" => is_ordered,
            "$group" if !is_ordered && !ignores_order(options?) => return None,
            "$group" | "$sortByCount" => is_ordered && !may_use_indexes,
            "$setWindowFields" => {
                is_sorted_by(options?.get_document("sortBy").ok()?).then_some(true)?
            }
            _ => is_ordered.then_some(true)?,
        };
        has_graph |= name == "$graphLookup";
        rows.documents = match name.as_str() {
            "$facet" => vec![facets(options?, &rows.documents, context)?],
            "$lookup" | "$graphLookup" => {
                let each = rows.documents.into_iter();
                let each = each.map(|it| run_stage(stage, vec![it], context));
                each.collect::<Option<Vec<_>>>()?.concat()
            }
            _ => run_stage(stage, rows.documents, context)?,
        };
        if rows.documents.len() > ROWS_MAX {
            return None;
        }
    }
    Some(rows)
}

/// Runs a sub-pipeline. Its rows end up in an array, so they need a defined order.
fn run_inner(
    stages: &[Document],
    documents: Vec<RawDocumentBuf>,
    context: &Context,
) -> Option<Vec<RawDocumentBuf>> {
    let is_ordered = true;
    let rows = run(
        stages,
        Rows {
            documents,
            is_ordered,
        },
        context,
    )?;
    rows.is_ordered.then_some(rows.documents)
}

fn run_stage(
    stage: &Document,
    input: Vec<RawDocumentBuf>,
    context: &Context,
) -> Option<Vec<RawDocumentBuf>> {
    let mut stage = stage.clone();
    if let Ok(filter) = stage.get_document_mut("$match") {
        hide_expressions(filter);
    }
    let pipeline = Pipeline::parse(&RawArrayBuf::from_iter([raw(&stage)]), context).ok()?;
    let output = pipeline.run(Box::new(input.into_iter().map(Ok)));
    output.collect::<Result<_, _>>().ok()
}

/// Wraps each `$expr` in `$let`, so that the filter derives no conditions from it.
fn hide_expressions(filter: &mut Document) {
    for (name, value) in filter.iter_mut() {
        match (name.as_str(), value) {
            ("$expr", value) => *value = bson!({ "$let": { "vars": {}, "in": value.clone() } }),
            ("$and" | "$or" | "$nor", Bson::Array(clauses)) => {
                let clauses = clauses.iter_mut().filter_map(Bson::as_document_mut);
                clauses.for_each(hide_expressions);
            }
            _ => {}
        }
    }
}

fn facets(
    facets: &Document,
    input: &[RawDocumentBuf],
    context: &Context,
) -> Option<RawDocumentBuf> {
    let mut output = RawDocumentBuf::new();
    for (name, stages) in facets {
        let stages = stages.as_array()?.iter().filter_map(Bson::as_document);
        let rows = run_inner(&Vec::from_iter(stages.cloned()), input.to_vec(), context)?;
        let name = bson::raw::CString::try_from(name.as_str()).unwrap();
        output.append(name, RawArrayBuf::from_iter(rows));
    }
    Some(output)
}

/// Whether only identical documents tie in `order`.
fn is_total(order: &Document, documents: &[RawDocumentBuf], context: &Context) -> bool {
    let sort = SortSpec::parse(&raw(order)).unwrap();
    let sort = sort.with_collation(context.collation());
    let mut sorted: Vec<_> = documents.iter().collect();
    sorted.sort_by(|left, right| sort.compare(left, right));
    let is_tie = |pair: &[&RawDocumentBuf]| sort.compare(pair[0], pair[1]).is_eq();
    sorted.windows(2).all(|it| it[0] == it[1] || !is_tie(it))
}

/// Whether the groups are the same for any order of the input.
fn ignores_order(group: &Document) -> bool {
    let known = grammar::alternatives("unordered_accumulator");
    let fields = group.iter().filter(|(name, _)| *name != "_id");
    let mut names = fields.flat_map(|(_, it)| it.as_document().unwrap().keys());
    names.all(|name| {
        known
            .iter()
            .any(|it| it.starts_with(&format!("{{\"{name}\"")))
    })
}
