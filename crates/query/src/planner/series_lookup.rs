//! Replaces a plan on indexes that have entries per series with a scan of the series that they
//! find. Such a scan reads column blocks, and can skip to the ends of each series.

use std::sync::Arc;

use query_language::interruption;
use state_machine::{ReadableState, keyspace};

use super::requirements::Requirements;
use crate::error::QueryError;
use crate::plan::series_scan::{IndexLookup, SeriesScan, key_at};
use crate::plan::{Access, IndexScan, Plan, bounds};
use crate::request::ScanDirection;
use crate::scan::indexed_series::IndexedSeries;
use crate::scan::range::RangeScan;
use crate::scan::step::ScanStep;

/// Limits the memory of a list of series.
const LISTED_BYTES_MAX: usize = 2 << 20;
/// The entries that are read to learn whether a plan finds only one series.
const PROBED_ENTRIES_MAX: u64 = 4;
/// A list of more series is compared with the alternatives.
const FEW_SERIES: usize = 8;

/// Restricts `scan` to the series that `plan` finds, and returns whether it still needs a sort.
/// `None` if `plan` is not replaced. `is_grouped` is set if only the ends of each series are needed.
pub(super) fn narrow(
    state: &dyn ReadableState,
    (plan, wanted): (&Plan, &Requirements<'_>),
    scan: &mut SeriesScan,
    is_grouped: bool,
) -> Result<Option<bool>, QueryError> {
    let indexes = plan.access.index_scans();
    let fits = |index: &IndexScan| {
        let has_range = |it: &std::ops::RangeInclusive<i64>| {
            it.start() <= scan.times.start() && scan.times.end() <= it.end()
        };
        index.index.per_series.is_some()
            && !bounds::is_everything(&index.bounds[0])
            && index.times().iter().any(has_range)
    };
    let Some(first) = indexes.first().filter(|_| indexes.iter().all(fits)) else {
        return Ok(None);
    };
    // A hint determines the order of the rows, and that of the fields in covered rows.
    let is_hinted = wanted.hint.is_some() && !wanted.is_count();
    if scan.spans.is_empty() || is_hinted && (plan.covering.is_some() || is_grouped) {
        return Ok(None);
    }
    // Only a single series is stored in index order, and a limit must not wait for a long list.
    let streams = !plan.must_sort && (wanted.wants_order() || wanted.rows_max.is_some());
    let keeps_order = is_hinted || streams && !is_grouped;
    if keeps_order && indexes.len() > 1 {
        return Ok(None);
    }
    let Some((series, keys)) = list(state, indexes, keeps_order)? else {
        return Ok(None);
    };
    // Stepping over the other series is cheaper than seeking most of them.
    let is_wide = series.len() > FEW_SERIES
        && matches!(plan.access, Access::Index(_))
        && wanted.hint.is_none()
        && (plan.covering.is_none() || !is_grouped)
        && !wanted.filter_may_fail()
        && has_at_most(state, first, 2 * series.len())?;
    if !is_wide {
        let (start, end) = (*scan.times.start(), *scan.times.end());
        let span = |it: &Vec<u8>| (key_at(it, start, 0), key_at(it, end, u64::MAX));
        scan.spans = series.iter().map(span).collect();
        let plan = plan.clone();
        scan.lookup = Some(Arc::new(IndexLookup { plan, keys }));
    }
    if keeps_order {
        scan.direction = first.direction_in_series();
    }
    Ok(Some(plan.must_sort || wanted.wants_order() && !keeps_order))
}

/// The key prefixes of some series in ascending order, and the number of entries that were read.
type Listed = (Vec<Vec<u8>>, u64);

/// `None` if there are too many series, or if fetching their measurements is cheaper than a seek
/// for each.
fn list(
    state: &dyn ReadableState,
    indexes: &[IndexScan],
    wants_one: bool,
) -> Result<Option<Listed>, QueryError> {
    let (mut series, mut keys, mut bytes, mut single) = (Vec::new(), 0, 0, 0);
    for mut entries in indexes.iter().filter_map(IndexedSeries::of) {
        loop {
            interruption::count(1)?;
            match entries.next(state)? {
                ScanStep::Item(found) => {
                    bytes += 2 * found.memory_bytes();
                    single += usize::from(found.only.is_some());
                    series.push(found.prefix);
                }
                ScanStep::Skipped => {}
                ScanStep::End => break,
            }
            keys += 1;
            if bytes > LISTED_BYTES_MAX
                || single > FEW_SERIES && single == series.len()
                || wants_one && (series.len() > 1 || keys > PROBED_ENTRIES_MAX)
            {
                return Ok(None);
            }
        }
    }
    if single > 0 && single == series.len() {
        return Ok(None);
    }
    series.sort_unstable();
    series.dedup();
    Ok(Some((series, keys)))
}

/// Whether the whole index has at most `limit` entries.
fn has_at_most(
    state: &dyn ReadableState,
    scan: &IndexScan,
    limit: usize,
) -> Result<bool, QueryError> {
    let prefix = keyspace::index_prefix(scan.index.entries_id());
    let (from, to, mut count) = (prefix.to_vec(), bounds::end_of(&prefix), 0);
    let mut entries = RangeScan::new(state, from, to, ScanDirection::Forward);
    let excess = entries.next_value(state, &mut |_, _| {
        count += 1;
        count > limit
    })?;
    Ok(excess.is_none())
}
