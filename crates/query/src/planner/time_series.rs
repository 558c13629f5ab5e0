//! Chooses between the key order of a time series collection and its secondary indexes.

use document::key_encoding::Direction;
use document::{DocumentError, ErrorKind, order};
use query_language::sort::SortSpec;
use state_machine::catalog::time_series::{BUCKETS_PREFIX, TimeSeries};
use state_machine::{CollectionEntry, CommandError, IndexEntry, Namespace, ReadableState};

use super::requirements::Requirements;
use super::{series_cost, series_lookup};
use crate::error::QueryError;
use crate::plan::conjunction::Conjunction;
use crate::plan::series_scan::{SeriesEnds, SeriesScan, span_of};
use crate::plan::{Access, IndexScan, Plan, bounds};
use crate::request::{Hint, ScanDirection};
use crate::scan::measurements::Measurements;
use crate::scan::step::ScanStep;

/// The maximum keys that the planner reads to determine whether only one series matches.
const PROBED_KEYS_MAX: usize = 20_000;

/// The plan for `wanted`. With `needs_keys`, the plan's scan must report the storage key of every
/// measurement, as a write requires.
pub(crate) fn choose(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    series: &TimeSeries,
    wanted: &Requirements<'_>,
    needs_keys: bool,
) -> Result<Plan, QueryError> {
    let conjunction = Conjunction::of_filter(wanted.filter, wanted.collation);
    let mut scan = SeriesScan::new(collection.id, series, &conjunction);
    if wanted.filter.near().is_some() {
        return plan_near(state, collection, scan, wanted, needs_keys);
    }
    // A scan of only the ends of a series may evaluate the filter twice on a measurement, so the
    // filter must be deterministic.
    let ends = SeriesEnds::of(series, wanted).filter(|_| conjunction.is_complete && !needs_keys);
    let is_grouped = ends.is_some() && wanted.rows_max.is_none();
    let (mut must_sort, mut rejected) = (wanted.wants_order(), Vec::new());
    let mut indexes = collection.indexes.iter();
    if !indexes.any(|index| index.is_series_order() && is_hinted(index, wanted.hint)) {
        let plan = super::choose(state, collection, wanted)?;
        let narrowed = if scan.names_series && wanted.hint.is_none() {
            None
        } else {
            series_lookup::narrow(state, (&plan, wanted), &mut scan, is_grouped)?
        };
        let is_scan_cheaper = |scan: &SeriesScan| {
            let (query, scan) = ((&conjunction, wanted), (scan, ends.is_some()));
            series_cost::is_scan_cheaper(state, (collection, series), query, &plan, scan)
        };
        let is_kept = match &plan.access {
            _ if narrowed.is_some() => false,
            Access::Nothing => true,
            Access::Collection(direction) => {
                scan.direction = *direction;
                !scan.is_bounded()
                    && ends.is_none()
                    && !needs_keys
                    && time_order(series, wanted).is_none()
                    && !scan.skips_by_values(state)?
            }
            Access::Index(_) if wanted.hint.is_some() => true,
            Access::Index(index) => {
                let is_whole = bounds::is_everything(&index.bounds[0]);
                let has_rival = scan.names_series || is_grouped && is_whole;
                (!has_rival || adds_bounds(series, index)) && !is_scan_cheaper(&scan)?
            }
            Access::Union(_) => !needs_keys && !is_scan_cheaper(&scan)?,
            _ => !needs_keys,
        };
        if is_kept {
            return Ok(plan);
        }
        if let Some(sorts) = narrowed {
            (must_sort, rejected) = (sorts, plan.rejected);
        }
    }
    if let Some(direction) = time_order(series, wanted)
        && must_sort
        && !is_grouped
        && let Some(only) = only_series(state, &scan)?
    {
        (scan.spans, scan.direction, must_sort) = ([span_of(&only)].into(), direction, false);
    }
    scan.ends =
        ends.filter(|_| (must_sort || is_grouped) && scan.direction == ScanDirection::Forward);
    Ok(Plan {
        rejected,
        ..plan_of(scan, must_sort)
    })
}

fn plan_of(scan: SeriesScan, must_sort: bool) -> Plan {
    Plan {
        access: Access::Series(scan),
        must_sort,
        covers_filter: false,
        covering: None,
        rejected: Vec::new(),
    }
}

/// Plans a `$near` query. As in MongoDB, a time series needs no geospatial index for it: without an
/// index, all matches are sorted by distance.
fn plan_near(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    scan: SeriesScan,
    wanted: &Requirements<'_>,
    needs_keys: bool,
) -> Result<Plan, QueryError> {
    let plan = match super::choose(state, collection, wanted) {
        Err(QueryError::Command(CommandError::Document(error)))
            if error.kind == ErrorKind::NoQueryExecutionPlans && wanted.hint.is_none() =>
        {
            plan_of(scan, true)
        }
        plan => plan?,
    };
    // The rows of a write hold only keys, which cannot be sorted by distance.
    if needs_keys && plan.must_sort {
        let message = "a write to a time series can use $near only through an index that begins with the location";
        return Err(DocumentError::location(5_626_500, message).into());
    }
    Ok(plan)
}

/// Rejects a read of the `system.buckets` collection of a time series. This server has no such
/// collection, and `mongodump` would otherwise conclude that the time series is empty.
pub(crate) fn reject_buckets(
    state: &dyn ReadableState,
    namespace: &Namespace,
) -> Result<(), CommandError> {
    let name = namespace.collection.strip_prefix(BUCKETS_PREFIX);
    match name.map(|name| Namespace::new(&*namespace.database, name)) {
        Some(series) if state.catalog().time_series(&series).is_some() => {
            let message = format!(
                "the time series {series} has no buckets on this server; query it by that name, or \
                 use cstore dump instead of mongodump"
            );
            Err(DocumentError::new(ErrorKind::CommandNotSupported, message).into())
        }
        _ => Ok(()),
    }
}

fn is_hinted(index: &IndexEntry, hint: Option<&Hint>) -> bool {
    !index.hidden
        && match hint {
            Some(Hint::Name(name)) => *name == index.name,
            Some(Hint::KeyPattern(key)) => order::compare_documents(key, &index.key).is_eq(),
            Some(Hint::Natural(_)) | None => false,
        }
}

/// Whether the index scan has selective bounds on a field other than the time and meta fields,
/// which a scan in the collection's key order cannot use.
fn adds_bounds(series: &TimeSeries, scan: &IndexScan) -> bool {
    let mut fields = scan.index.fields.iter().zip(&scan.bounds);
    fields.any(|((path, _), intervals)| {
        path.as_str() != series.time_field
            && !series.is_meta_path(path.as_str())
            && bounds::is_selective(intervals)
    })
}

/// The scan direction that returns one series in the requested order; `None` unless the sort is by
/// time alone.
fn time_order(series: &TimeSeries, wanted: &Requirements<'_>) -> Option<ScanDirection> {
    match wanted.sort.map(SortSpec::fields)? {
        [only] if only.path == series.time_field && !only.by_score => Some(match only.direction {
            Direction::Ascending => ScanDirection::Forward,
            Direction::Descending => ScanDirection::Backward,
        }),
        _ => None,
    }
}

/// The key prefix of the only series in which `scan` finds anything, if a bounded probe proves it.
fn only_series(
    state: &dyn ReadableState,
    scan: &SeriesScan,
) -> Result<Option<Vec<u8>>, QueryError> {
    let mut measurements = Measurements::new(scan.without_value_bounds());
    let mut found = None;
    for _ in 0..PROBED_KEYS_MAX {
        match measurements.next(state, None)? {
            ScanStep::Item(_) if found.is_some() => break,
            ScanStep::Item(_) => found = Some(measurements.leave_series().to_vec()),
            ScanStep::Skipped => {}
            ScanStep::End => return Ok(found),
        }
    }
    Ok(None)
}

impl SeriesEnds {
    /// The number of matches needed from each end of a series, for a sort with a limit, a `$group`
    /// by the meta value that takes first or last documents, or `distinct`. `None` unless time
    /// alone orders the measurements within a series.
    fn of(series: &TimeSeries, wanted: &Requirements<'_>) -> Option<SeriesEnds> {
        let is_in_key = |path: &str| path == series.time_field || series.is_meta_path(path);
        let sort = wanted.sort.map_or(&[][..], |sort| sort.fields());
        if !sort.iter().all(|it| !it.by_score && is_in_key(&it.path)) {
            return None;
        }
        if let Some(rows) = wanted.rows_max {
            let by_time = sort.iter().find(|it| it.path == series.time_field);
            let is_latest_first = by_time.is_some_and(|it| it.direction == Direction::Descending);
            let (earliest, latest) = if is_latest_first {
                (0, rows)
            } else {
                (rows, 0)
            };
            return wanted
                .wants_order()
                .then_some(SeriesEnds { earliest, latest });
        }
        let group = wanted.group_ends?;
        let mut orders = group
            .ends
            .iter()
            .flat_map(|end| end.sort_by.iter().flatten());
        let is_possible = group.keys.iter().all(|key| series.is_meta_path(key))
            && orders.all(|(path, _)| is_in_key(path));
        is_possible.then_some(SeriesEnds {
            earliest: 1,
            latest: u64::from(!group.ends.is_empty() || wanted.wants_order()),
        })
    }
}
