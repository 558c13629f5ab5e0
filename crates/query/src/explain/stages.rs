//! The trees of stages that `explain` shows, under MongoDB's names.

use std::collections::BTreeSet;
use std::ops::Bound;

use bson::{Bson, Document, RawBson, RawDocument, doc};
use document::display;
use document::key_encoding::Direction;
use document::text::TextSearch;
use query_language::filter::{Interval, TextCondition};
use query_language::projection::Projection;
use query_language::sort::SortSpec;
use state_machine::catalog::path_prefixes;

use super::filter::shown_filter;
use crate::error::QueryError;
use crate::find::express::{self, ExpressIndex};
use crate::find::{ParsedFind, PlannedFind};
use crate::plan::{Access, IndexScan, UnionScan};
use crate::plan_summary::near_stage;
use crate::request::ScanDirection;

/// The parent of the find in the stage tree.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ParentStage {
    Nothing,
    /// A count, which fetches no documents if the plan covers the filter.
    Count,
}

impl ParentStage {
    pub(super) fn stage(self, input: Document) -> Document {
        match self {
            ParentStage::Nothing => input,
            ParentStage::Count => doc! { "stage": "COUNT", "inputStage": input },
        }
    }
}

/// Adds `isCached` to the root of a stage tree. It is always false, because `explain` bypasses the
/// plan cache.
pub(super) fn root(stage: Document) -> Document {
    let mut root = doc! { "isCached": false };
    root.extend(stage);
    root
}

/// Converts a counter to BSON: an int32 if it fits, as in MongoDB, and otherwise an int64.
pub(super) fn count(number: u64) -> Bson {
    match i32::try_from(number) {
        Ok(number) => Bson::Int32(number),
        Err(_) => Bson::Int64(i64::try_from(number).unwrap_or(i64::MAX)),
    }
}

/// The stage trees of the rejected plans.
pub(super) fn rejected_plans(
    planned: &PlannedFind,
    above: ParentStage,
) -> Result<Vec<Document>, QueryError> {
    let trees = planned.plan.rejected.iter().map(|(access, must_sort)| {
        let filter = shown_filter(&planned.find)?;
        let filter = Some(filter).filter(|filter| !filter.is_empty());
        let stage = access_stage(&planned.find, access, filter, false)?;
        let tree = stages_above(&planned.find, *must_sort, false, stage);
        Ok(root(above.stage(tree)))
    });
    trees.collect()
}

/// The stage tree of a find; it has no fetch stage if only index entries are counted.
pub(super) fn winning_plan(
    planned: &PlannedFind,
    counts_entries: bool,
) -> Result<Document, QueryError> {
    let find = &planned.find;
    let filter = match planned.plan.covers_filter || find.filter.is_always_true() {
        true => None,
        false => Some(shown_filter(find)?),
    };
    let must_sort = planned.plan.must_sort;
    let entries = |access: &Access| match access {
        Access::Index(scan) => index_stage(scan, "IXSCAN").map(Some),
        Access::Union(scan) => union_stage(find, scan).map(Some),
        _ => Ok(None),
    };
    if !counts_entries
        && (planned.plan.covering.is_some() || filter.is_none() && planned.selects_entries())
        && let Some(mut stage) = entries(&planned.plan.access)?
    {
        if planned.plan.covering.is_some() {
            stage.extend(filter.map(|it| ("filter".to_owned(), it.into())));
            return Ok(stages_above(find, must_sort, true, stage));
        }
        let selected = sorted_and_skipped(find, must_sort, stage);
        let fetched = doc! { "stage": "FETCH", "inputStage": selected };
        return Ok(projected_and_limited(find, must_sort, false, fetched));
    }
    let stage = access_stage(find, &planned.plan.access, filter, counts_entries)?;
    Ok(stages_above(find, must_sort, false, stage))
}

fn sort_pattern(find: &ParsedFind) -> Document {
    let fields = find.sort.iter().flat_map(|sort| sort.fields());
    let mut scores = find.sort.iter().flat_map(SortSpec::score_names);
    fields
        .map(|field| {
            let order = match field.by_score {
                true => bson::bson!({ "$meta": scores.next() }),
                false => Bson::Int32(sign(field.direction)),
            };
            (field.path.clone(), order)
        })
        .collect()
}

/// Adds the sort, skip, projection and limit stages that `find` requires. `covered` is set if rows
/// are built from index entries.
fn stages_above(find: &ParsedFind, must_sort: bool, covered: bool, stage: Document) -> Document {
    let selected = sorted_and_skipped(find, must_sort, stage);
    projected_and_limited(find, must_sort, covered, selected)
}

fn sorted_and_skipped(find: &ParsedFind, must_sort: bool, mut stage: Document) -> Document {
    if must_sort {
        let mut sorted = doc! { "stage": "SORT", "sortPattern": sort_pattern(find) };
        if let Some(limit) = find.limit {
            sorted.insert("limitAmount", count(limit.saturating_add(find.skip)));
        }
        sorted.insert("inputStage", stage);
        stage = sorted;
    }
    if find.skip > 0 {
        stage = doc! { "stage": "SKIP", "skipAmount": count(find.skip), "inputStage": stage };
    }
    stage
}

fn projected_and_limited(
    find: &ParsedFind,
    must_sort: bool,
    covered: bool,
    mut stage: Document,
) -> Document {
    if covered || find.projection.is_some() {
        let is_plain = find.projection.as_ref().is_none_or(Projection::is_plain);
        let name = match (covered, is_plain) {
            (true, _) => "PROJECTION_COVERED",
            (false, true) => "PROJECTION_SIMPLE",
            (false, false) => "PROJECTION_DEFAULT",
        };
        let mut projected = doc! { "stage": name };
        if let Ok(fields) = to_document(&find.projection_document)
            && !fields.is_empty()
        {
            projected.insert("transformBy", fields);
        }
        projected.insert("inputStage", stage);
        stage = projected;
    }
    if let Some(limit) = find.limit.filter(|_| !must_sort || find.skip > 0) {
        stage = doc! { "stage": "LIMIT", "limitAmount": count(limit), "inputStage": stage };
    }
    stage
}

fn access_stage(
    find: &ParsedFind,
    access: &Access,
    filter: Option<Document>,
    counts_entries: bool,
) -> Result<Document, QueryError> {
    let filtered = |mut stage: Document| {
        if let Some(filter) = filter {
            stage.insert("filter", filter);
        }
        stage
    };
    Ok(match access {
        Access::Nothing => doc! { "stage": "EOF" },
        Access::Id(_) if find.filter.conjunct_count() == 1 => doc! { "stage": "IDHACK" },
        Access::Id(id) => {
            let mut stage = filtered(doc! { "stage": "FETCH" });
            stage.insert("inputStage", id_stage(id));
            stage
        }
        Access::Collection(direction) => {
            let mut stage = filtered(doc! { "stage": "COLLSCAN" });
            stage.insert("direction", direction_name(*direction));
            stage
        }
        Access::Series(scan) => {
            let name = if scan.is_bounded() {
                "CLUSTERED_IXSCAN"
            } else {
                "COLLSCAN"
            };
            let mut stage = filtered(doc! { "stage": name });
            stage.insert("direction", direction_name(scan.direction));
            let input = match scan.lookup.as_ref().map(|it| &it.plan.access) {
                Some(Access::Index(scan)) => index_stage(scan, "IXSCAN")?,
                Some(Access::Union(scan)) => union_stage(find, scan)?,
                _ => return Ok(stage),
            };
            stage.insert("inputStage", input);
            stage
        }
        Access::Index(scan) if scan.near.is_some() => {
            let mut stage = doc! {
                "stage": near_stage(&scan.index),
                "keyPattern": to_document(&scan.index.key)?,
                "indexName": scan.index.name.as_str(),
                "indexVersion": 2,
            };
            if find.filter.conjunct_count() > 1 {
                let input = std::mem::replace(&mut stage, filtered(doc! { "stage": "FETCH" }));
                stage.insert("inputStage", input);
            }
            stage
        }
        Access::Index(scan) if counts_entries => index_stage(scan, "COUNT_SCAN")?,
        Access::Index(scan) => {
            let mut stage = filtered(doc! { "stage": "FETCH" });
            stage.insert("inputStage", index_stage(scan, "IXSCAN")?);
            match find.filter.text().and_then(TextCondition::search) {
                Some(search) => text_stage(scan, search, stage),
                None => stage,
            }
        }
        Access::Intersection(scan) => {
            let mut stage = filtered(doc! { "stage": "FETCH" });
            let sides = scan.sides.iter();
            let inputs: Result<Vec<Document>, QueryError> =
                sides.map(|side| index_stage(side, "IXSCAN")).collect();
            let both = doc! { "stage": "AND_SORTED", "inputStages": inputs? };
            stage.insert("inputStage", both);
            stage
        }
        Access::Union(scan) if counts_entries => union_stage(find, scan)?,
        Access::Union(scan) => {
            let mut stage = filtered(doc! { "stage": "FETCH" });
            stage.insert("inputStage", union_stage(find, scan)?);
            stage
        }
    })
}

/// MongoDB's `TEXT_MATCH` stage, which tests the documents of a text search.
fn text_stage(scan: &IndexScan, search: &TextSearch, fetch: Document) -> Document {
    let query = search.query();
    let terms = |terms: &BTreeSet<String>| terms.iter().cloned().collect::<Vec<String>>();
    doc! {
        "stage": "TEXT_MATCH",
        "indexPrefix": {},
        "indexName": scan.index.name.as_str(),
        "parsedTextQuery": {
            "terms": terms(query.terms()),
            "negatedTerms": terms(query.negated_terms()),
            "phrases": query.phrases().to_vec(),
            "negatedPhrases": query.negated_phrases().to_vec(),
        },
        "textIndexVersion": search.version() as i32,
        "inputStage": fetch,
    }
}

fn union_stage(find: &ParsedFind, scan: &UnionScan) -> Result<Document, QueryError> {
    let mut stage = match scan.merge {
        true => doc! { "stage": "SORT_MERGE", "sortPattern": sort_pattern(find) },
        false => doc! { "stage": "OR" },
    };
    let branches = scan.branches.iter();
    let inputs: Result<Vec<Document>, QueryError> =
        branches.map(|scan| index_stage(scan, "IXSCAN")).collect();
    stage.insert("inputStages", inputs?);
    Ok(stage)
}

/// A point lookup in the `_id` index.
fn id_stage(id: &RawBson) -> Document {
    let bounds = describe_bounds(Some(&[Interval::point(id.clone())]), false, false);
    doc! {
        "stage": "IXSCAN",
        "keyPattern": { "_id": 1 },
        "indexName": "_id_",
        "isMultiKey": false,
        "multiKeyPaths": { "_id": [] },
        "isUnique": true,
        "isSparse": false,
        "isPartial": false,
        "indexVersion": 2,
        "direction": "forward",
        "indexBounds": { "_id": bounds },
    }
}

pub(super) fn index_stage(scan: &IndexScan, name: &str) -> Result<Document, QueryError> {
    let index = &scan.index;
    let mut bounds = Document::new();
    for (position, (path, field_direction)) in index.fields.iter().enumerate() {
        // Omit intervals that neither the key ranges nor the key check enforce.
        let intervals = scan
            .bounds
            .get(position)
            .filter(|_| position < scan.seeking_fields || scan.check.is_some());
        let backward = (*field_direction == Direction::Descending)
            != (scan.direction == ScanDirection::Backward);
        bounds.insert(
            path.as_str(),
            describe_bounds(
                intervals.map(Vec::as_slice),
                backward,
                scan.index.collation.is_some(),
            ),
        );
    }
    let mut stage = doc! {
        "stage": name,
        "keyPattern": to_document(&index.key)?,
        "indexName": index.name.as_str(),
        "isMultiKey": index.multikey,
        "isUnique": index.unique,
        "isSparse": index.sparse,
        "isPartial": index.partial.is_some(),
        "indexVersion": 2,
        "direction": direction_name(scan.direction),
        "indexBounds": bounds,
    };
    if index.knows_array_paths() {
        let fields = index.fields.iter().map(|(path, _)| path.as_str());
        let paths = fields.map(|field| {
            let arrays = path_prefixes(field).filter(|it| index.may_be_array(it));
            (field.to_owned(), arrays.collect::<Vec<_>>().into())
        });
        stage.insert("multiKeyPaths", paths.collect::<Document>());
    }
    Ok(stage)
}

/// Formats intervals in scan order.
fn describe_bounds(
    intervals: Option<&[Interval]>,
    backward: bool,
    is_collated: bool,
) -> Vec<String> {
    let Some(intervals) = intervals else {
        return vec![
            if backward {
                "[MaxKey, MinKey]"
            } else {
                "[MinKey, MaxKey]"
            }
            .to_owned(),
        ];
    };
    let describe = |interval: &Interval| {
        let lower = describe_end(&interval.lower, "MinKey", ['[', '('], is_collated);
        let upper = describe_end(&interval.upper, "MaxKey", [']', ')'], is_collated);
        if backward {
            let open = if upper.0 == ')' { '(' } else { '[' };
            let close = if lower.0 == '(' { ')' } else { ']' };
            format!("{open}{}, {}{close}", upper.1, lower.1)
        } else {
            format!("{}{}, {}{}", lower.0, lower.1, upper.1, upper.0)
        }
    };
    if backward {
        intervals.iter().rev().map(describe).collect()
    } else {
        intervals.iter().map(describe).collect()
    }
}

/// The bracket and the value of one interval endpoint. `included` and `excluded` are the brackets
/// to choose from.
fn describe_end(
    bound: &Bound<RawBson>,
    unbounded: &str,
    [included, excluded]: [char; 2],
    is_collated: bool,
) -> (char, String) {
    let shown = |value: &RawBson| match value {
        RawBson::String(key) if is_collated => display::collation_key(key),
        other => display::value(other.as_raw_bson_ref()),
    };
    match bound {
        Bound::Unbounded => (included, unbounded.to_owned()),
        Bound::Included(value) => (included, shown(value)),
        Bound::Excluded(value) => (excluded, shown(value)),
    }
}

fn direction_name(direction: ScanDirection) -> &'static str {
    match direction {
        ScanDirection::Forward => "forward",
        ScanDirection::Backward => "backward",
    }
}

fn sign(direction: Direction) -> i32 {
    match direction {
        Direction::Ascending => 1,
        Direction::Descending => -1,
    }
}

/// The single stage of an express find; `None` for other finds.
pub(super) fn express_stage(planned: &PlannedFind) -> Option<Document> {
    let (key, name) = match express::index(planned)? {
        ExpressIndex::Id => ("{ _id: 1 }".to_owned(), "_id_"),
        ExpressIndex::Other(index) => (display::document(&index.key), &*index.name),
    };
    Some(doc! { "stage": "EXPRESS_IXSCAN", "keyPattern": key, "indexName": name })
}

pub(super) fn to_document(raw: &RawDocument) -> Result<Document, QueryError> {
    Ok(Document::try_from(raw).map_err(document::DocumentError::from)?)
}
