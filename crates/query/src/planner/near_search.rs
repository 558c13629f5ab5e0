//! Plans for filters with `$near`: a search of a geospatial index outward from the point.
//!
//! An outward search requires the index fields before the location to be fixed to a few values.
//! Otherwise the index is scanned within its bounds, and the matches are sorted by distance.

use std::sync::Arc;

use document::{DocumentError, ErrorKind};
use query_language::filter::{Interval, no_text_index};
use query_language::near::Near;
use query_language::sort::SortSpec;
use state_machine::catalog::geo::CELL_KEY_BYTES;
use state_machine::catalog::{CollectionEntry, IndexEntry};
use state_machine::limits::KEY_BYTES_MAX;
use state_machine::{Namespace, ReadableState, keyspace};

use super::candidate::{self, Candidate};
use super::requirements::Requirements;
use crate::error::QueryError;
use crate::plan::bounds::{self, KeyRange};
use crate::plan::conjunction::Conjunction;
use crate::plan::geo_bounds::{self, geo};
use crate::plan::key_check::KeyCheck;
use crate::plan::{Access, IndexScan, NearScan, Plan};
use crate::request::Hint;

/// The plan for a filter with `near` in it.
pub(super) fn plan(
    collection: &CollectionEntry,
    near: &Arc<Near>,
    wanted: &Requirements<'_>,
) -> Result<Plan, QueryError> {
    check_request(wanted)?;
    let hint = wanted.hint.filter(|_| wanted.allowed_indexes.is_none());
    let hinted = hint.map(|hint| super::hinted_index(collection, hint));
    let hinted = hinted.transpose()?;
    let conjunction = Conjunction::of_filter(wanted.filter, wanted.collation);
    if conjunction.is_unsatisfiable() {
        return Ok(Plan::nothing());
    }
    let scans = collection
        .ready_indexes()
        .filter(|index| !index.hidden && wanted.allows(index))
        .filter(|index| hinted.is_none_or(|hinted| hinted.id == index.id))
        .filter(|index| hinted.is_some() || constrains_first(index, near, &conjunction))
        .filter_map(|index| scan(collection, index, near, &conjunction));
    // Among equally ranked indexes, the first wins.
    let best = scans.min_by_key(|scan| std::cmp::Reverse(rank(scan)));
    let scan = best.ok_or_else(|| {
        // Keep this format: Parse Server extracts the name after `field=`, up to the next space,
        // and creates the missing index.
        let message = format!(
            "error processing query: ns={}Tree: GEONEAR  field={} planner returned error :: \
             caused by :: unable to find index for $geoNear query",
            collection.namespace,
            near.path().as_str()
        );
        DocumentError::new(ErrorKind::NoQueryExecutionPlans, message)
    })?;
    geo_bounds::check_center(&scan.index, near)?;
    Ok(Plan {
        must_sort: scan.near.is_none() || wanted.wants_order(),
        access: Access::Index(scan),
        covers_filter: false,
        covering: None,
        rejected: Vec::new(),
    })
}

/// The field that `$geoNear` searches without `key`: that of the only `2d` index, or else of the
/// only `2dsphere` index.
pub(crate) fn default_key(
    state: &dyn ReadableState,
    namespace: &Namespace,
) -> Result<String, DocumentError> {
    let Some(collection) = state.catalog().collection(namespace) else {
        let message =
            format!("$geoNear requires a geo index to run, but {namespace} does not exist");
        return Err(DocumentError::location(26, message));
    };
    let not_found = |message| DocumentError::new(ErrorKind::IndexNotFound, message);
    for is_plane in [true, false] {
        let mut indexes = collection
            .ready_indexes()
            .filter_map(|index| Some((index, geo(index)?)))
            .filter(|(_, geo)| geo.plane().is_some() == is_plane);
        let Some((index, geo)) = indexes.next() else {
            continue;
        };
        if indexes.next().is_some() {
            return Err(not_found(format!(
                "There is more than one {} index on {namespace}; set 'key' to choose one for $geoNear",
                geo.name()
            )));
        }
        return Ok(index.fields[geo.positions()[0]].0.as_str().to_owned());
    }
    let message = "$geoNear requires a 2d or 2dsphere index, but none were found";
    Err(not_found(message.to_owned()))
}

/// Rejects options that require another order or another index.
fn check_request(wanted: &Requirements<'_>) -> Result<(), DocumentError> {
    let message = if let Some(text) = wanted.filter.text() {
        text.search().ok_or_else(no_text_index)?;
        "text and geoNear not allowed in same query"
    } else if wanted.sort.and_then(SortSpec::natural).is_some() {
        "geoNear expression not allowed with $natural sort order"
    } else if matches!(wanted.hint, Some(Hint::Natural(_))) {
        "geoNear expression not allowed with $natural hint"
    } else if wanted.limits.is_some() {
        "geoNear expression not allowed with min or max"
    } else {
        return Ok(());
    };
    Err(DocumentError::bad_value(message))
}

/// Whether the filter has a condition on the first field of `index`, which MongoDB requires.
fn constrains_first(index: &IndexEntry, near: &Near, conjunction: &Conjunction<'_>) -> bool {
    let first = index.fields[0].0.as_str();
    first == near.path().as_str()
        || conjunction.needs(first)
        || conjunction.bounds.iter().any(|bounds| bounds.path == first)
}

/// The scan of `index`, if it can answer `near`.
fn scan(
    collection: &CollectionEntry,
    index: &Arc<IndexEntry>,
    near: &Arc<Near>,
    conjunction: &Conjunction<'_>,
) -> Option<IndexScan> {
    let geo = geo(index).filter(|geo| geo_bounds::serves(geo, near))?;
    let is_searched = |position: &usize| index.fields[*position].0.as_str() == near.path().as_str();
    let position = geo.positions().iter().copied().find(is_searched)?;
    if index.partial.is_some() && !candidate::is_sound(index, conjunction) {
        return None;
    }
    let mut bounds = Candidate::new(collection, index, conjunction, None)
        .scan
        .bounds;
    if index.multikey {
        // Do not bound the location: a document's nearest cell may differ from the cell that
        // satisfies another geospatial condition.
        bounds[position] = bounds::everything();
    }
    let outward = outward(index, near, position, &bounds);
    if outward.is_none() {
        bounds[position] =
            bounds::intersect(&bounds[position], &geo_bounds::around(index, geo, near));
    }
    Some(IndexScan {
        near: outward.map(Arc::new),
        ..candidate::index_scan(collection, index, bounds)
    })
}

fn outward(
    index: &IndexEntry,
    near: &Arc<Near>,
    position: usize,
    bounds: &[Vec<Interval>],
) -> Option<NearScan> {
    let fields = index.fields.iter().zip(bounds);
    let fields: Vec<_> = fields
        .map(|((_, direction), it)| (*direction, &it[..]))
        .collect();
    let prefix = keyspace::index_prefix(index.id);
    let (ranges, fixed) = bounds::key_ranges(&prefix, &fields[..position], true);
    let prefixes = ranges.into_iter().map(|range| match range {
        // Long keys are stored truncated, which would cut off the cell id.
        KeyRange::Point(key) if key.len() + CELL_KEY_BYTES <= KEY_BYTES_MAX => Some(key),
        _ => None,
    });
    Some(NearScan {
        near: Arc::clone(near),
        prefixes: prefixes
            .collect::<Option<_>>()
            .filter(|_| fixed == position)?,
        check: KeyCheck::new(&fields, position),
    })
}

/// The rank of a scan among those that can answer a `$near`; greater is better.
fn rank(scan: &IndexScan) -> (bool, usize, usize) {
    let everything = bounds::everything();
    let fixed = scan.bounds.iter().take_while(|it| bounds::are_points(it));
    let bounded = scan.bounds.iter().filter(|it| **it != everything);
    (scan.near.is_some(), fixed.count(), bounded.count())
}
