//! Lists and modifies the plan cache and the index filters of a collection.

use bson::raw::cstr;
use bson::{Document, RawArrayBuf, RawDocumentBuf, doc, rawdoc};
use document::order;
use state_machine::catalog::CollectionEntry;
use state_machine::{Namespace, ReadableState};

use crate::error::QueryError;
use crate::find::{ParsedFind, parse_find};
use crate::planner::index_filters::{AllowedIndexes, IndexFilters};
use crate::planner::plan_cache::{CachedPlan, PlanCache};
use crate::request::FindRequest;

/// This member's cached plans for a collection, in the format of MongoDB's `$planCacheStats`
/// without the time and host fields. `None` if the collection does not exist.
pub fn cached_plans(
    state: &dyn ReadableState,
    namespace: &Namespace,
) -> Result<Option<Vec<Document>>, QueryError> {
    let Some(collection) = state.catalog().collection(namespace) else {
        return Ok(None);
    };
    let plans = PlanCache::of(collection).list().into_iter();
    let rows = plans.map(|(plan, bytes)| describe(collection, &plan, bytes));
    rows.collect::<Result<_, _>>().map(Some)
}

/// Removes the cached plans for the query shape of `like`, or all plans.
pub fn forget_plans(
    state: &dyn ReadableState,
    namespace: &Namespace,
    like: Option<FindRequest>,
) -> Result<(), QueryError> {
    let parsed: Option<ParsedFind> = like.map(|find| parse_find(state, find)).transpose()?;
    let Some(collection) = state.catalog().collection(namespace) else {
        return Ok(());
    };
    match parsed {
        Some(find) => PlanCache::of(collection).forget_shape(&find.shape().encode()),
        None => PlanCache::of(collection).clear(),
    }
    Ok(())
}

/// Sets an index filter: queries with the same shape as `like` may use only the `allowed` indexes.
pub fn set_index_filter(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    like: FindRequest,
    mut allowed: AllowedIndexes,
) -> Result<(), QueryError> {
    let sort = like.sort.clone().unwrap_or_default();
    let find = parse_find(state, like)?;
    let mut description = rawdoc! {
        "query": find.filter_document.clone(),
        "sort": sort,
        "projection": find.projection_document.clone(),
    };
    if let Some(collation) = &find.collation {
        description.append(cstr!("collation"), collation.document());
    }
    allowed
        .keys
        .sort_by(|left, right| order::compare_documents(left, right));
    allowed.keys.dedup();
    allowed.names.sort_unstable();
    allowed.names.dedup();
    let mut indexes: RawArrayBuf = allowed.keys.iter().cloned().collect();
    for name in &allowed.names {
        indexes.push(name.as_str());
    }
    description.append(cstr!("indexes"), indexes);
    let shape = find.shape().encode();
    PlanCache::of(collection).forget_shape(&shape);
    Ok(IndexFilters::of(collection).set(shape, allowed, description)?)
}

/// Removes the index filter for queries of the shape of `like`, or all filters.
pub fn clear_index_filters(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    like: Option<FindRequest>,
) -> Result<(), QueryError> {
    let parsed = like.map(|find| parse_find(state, find)).transpose()?;
    let shape = parsed.map(|find| find.shape().encode());
    IndexFilters::of(collection).clear(shape.as_deref());
    Ok(())
}

/// The index filters of a collection, in the form of MongoDB's `planCacheListFilters`.
pub fn index_filters(collection: &CollectionEntry) -> Vec<RawDocumentBuf> {
    IndexFilters::of(collection).list()
}

fn describe(
    collection: &CollectionEntry,
    plan: &CachedPlan,
    bytes: usize,
) -> Result<Document, QueryError> {
    let to_document =
        |raw: &bson::RawDocument| Document::try_from(raw).map_err(document::DocumentError::from);
    let mut scan = doc! { "stage": "IXSCAN" };
    if let Some(index) = collection.index_by_id(plan.index_id) {
        scan.insert("keyPattern", to_document(&index.key)?);
        scan.insert("indexName", index.name.as_str());
        scan.insert("isMultiKey", index.multikey);
    }
    Ok(doc! {
        "version": "1",
        "queryHash": plan.shape_hash.as_str(),
        "planCacheShapeHash": plan.shape_hash.as_str(),
        "planCacheKey": plan.key_hash.as_str(),
        "isActive": true,
        "works": plan.keys as i64,
        "cachedPlan": { "stage": "FETCH", "inputStage": scan },
        "createdFromQuery": to_document(&plan.created_from)?,
        "indexFilterSet": false,
        "estimatedSizeBytes": bytes as i64,
    })
}
