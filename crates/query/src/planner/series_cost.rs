//! Compares a plan on secondary indexes with a scan of a time series in its key order.
//!
//! Both are costed in turn, the cheaper so far first, in the units of `trial_runs`. The index plan
//! has a trial run. The scan is only walked: column blocks count by their headers, and a series is
//! left as soon as its cost is known. Steps that cost as much in the walk as in the scan are
//! charged several times their cost. So the comparison adds little to a query that keeps its index,
//! and a kept index is at most a few times slower than the scan.

use query_language::filter::OnArrays;
use query_language::interruption;
use state_machine::catalog::time_series::TimeSeries;
use state_machine::{CollectionEntry, ReadableState};

use super::requirements::Requirements;
use super::trial_runs::{SCANNED_DOCUMENT_COST, Trial};
use crate::error::QueryError;
use crate::plan::conjunction::Conjunction;
use crate::plan::series_scan::{SeriesScan, span_of};
use crate::plan::{Access, IndexScan, Plan, bounds};
use crate::scan::measurements::Measurements;
use crate::scan::step::ScanStep;

/// An index plan with at most this many fetches is kept without a comparison.
const FETCHES_MIN: u64 = 32;
/// The cost of those fetches.
const COMPARED_COST_MIN: u64 = 11 * FETCHES_MIN + 10;
/// A fetch costs this many times more if it has to decode a column block.
const BLOCK_FETCH_FACTOR: u64 = 5;
/// The charge for a step of the scan that returns nothing: a seek, a block header or a key of an
/// unwanted series.
const STEP_COST: u64 = 60;
/// The same if the index plan fetches only matches, so that the scan can save little.
const STEP_COST_BESIDE_EXACT_PLAN: u64 = 320;
/// The charge for a measurement that is stored as a document.
const DOCUMENT_COST: u64 = 8;
/// The cost of a row of a column block.
const BLOCK_ROW_COST: u64 = 2;
/// The rows per unit of cost, if the consumer takes the columns themselves.
const COLUMN_ROWS_PER_UNIT: u64 = 4;

/// Whether `scan` is cheaper than `plan`, which reads an index or a union. `has_ends` is set if the
/// scan would read only the ends of each series.
pub(super) fn is_scan_cheaper(
    state: &dyn ReadableState,
    (collection, series): (&CollectionEntry, &TimeSeries),
    (conjunction, wanted): (&Conjunction<'_>, &Requirements<'_>),
    plan: &Plan,
    (scan, has_ends): (&SeriesScan, bool),
) -> Result<bool, QueryError> {
    let rows_max = wanted.rows_max.filter(|_| !plan.must_sort);
    // A blocking sort of all rows would delay the first one, and may exceed the memory limit.
    let saves_sort = wanted.wants_order() && !plan.must_sort && wanted.rows_max.is_none();
    if saves_sort && !has_ends || plan.covers_filter && rows_max.is_some_and(|it| it <= FETCHES_MIN)
    {
        return Ok(false);
    }
    let documents = state
        .counts(&collection.namespace)
        .map_or(0, |it| it.documents);
    let mut index = Trial::new(state, collection, wanted, plan.clone(), documents);
    while index.cost <= COMPARED_COST_MIN {
        if index.is_finished {
            return Ok(false);
        }
        index.take_turn()?;
    }
    if wanted.filter_may_fail() {
        return Ok(false);
    }
    let fetches = wanted.fetches_for(plan);
    // Without conditions on values, the probe finds only the blocks of SSTables.
    let fetches_from_blocks = fetches && scan.without_value_bounds().first_block(state)?.is_some();
    let factor = if fetches_from_blocks {
        BLOCK_FETCH_FACTOR
    } else {
        1
    };
    let has_all_rows = matches!(&plan.access, Access::Index(it) if fetches && rows_max.is_none()
        && finds_all_rows(series, it, conjunction));
    let takes_columns = wanted.takes_columns || wanted.is_count();
    let mut walk = Walk {
        measurements: Measurements::new(scan.by_headers()),
        series_cost: if has_all_rows {
            // Each row costs the scan less than it costs the index plan.
            Some(0)
        } else {
            let rows = wanted.rows_max.unwrap_or(1);
            (has_ends && scan.decides_by_series).then(|| rows.saturating_mul(DOCUMENT_COST))
        },
        rows_left: wanted
            .rows_max
            .filter(|_| scan.decides_by_series && !wanted.wants_order()),
        takes_columns: takes_columns && scan.decides_by_series,
        step_cost: match plan.covers_filter && !fetches_from_blocks {
            true => STEP_COST_BESIDE_EXACT_PLAN,
            false => STEP_COST,
        },
        cost: 0,
        is_finished: false,
    };
    let whole_scan_cost = documents.saturating_mul(2 * SCANNED_DOCUMENT_COST);
    loop {
        interruption::count(1)?;
        let index_cost = index.cost.saturating_mul(factor);
        if index_cost > whole_scan_cost || walk.is_finished && index_cost > walk.cost {
            return Ok(true);
        }
        if index_cost > walk.cost {
            walk.step(state)?;
        } else if index.is_finished {
            return Ok(false);
        } else {
            index.take_turn()?;
        }
    }
}

/// Whether `scan` finds every measurement that a scan in key order would read.
fn finds_all_rows(series: &TimeSeries, scan: &IndexScan, conjunction: &Conjunction<'_>) -> bool {
    let mut fields = scan.index.fields.iter().zip(&scan.bounds);
    scan.index.kind.is_ordered()
        && !scan.index.sparse
        && scan.index.partial.is_none()
        && conjunction
            .bounds
            .iter()
            .all(|it| it.pattern.is_none() && !matches!(it.on_arrays, OnArrays::Invalid))
        && fields.all(|((path, _), intervals)| match path.as_str() {
            path if path == series.time_field => intervals.len() == 1,
            path => series.is_meta_path(path) || bounds::is_everything(intervals),
        })
}

/// Adds up the cost of a scan in key order.
struct Walk {
    measurements: Measurements,
    /// The cost of the rows of one series, if it does not depend on their number.
    series_cost: Option<u64>,
    /// The number of rows after which the scan would stop.
    rows_left: Option<u64>,
    takes_columns: bool,
    step_cost: u64,
    cost: u64,
    is_finished: bool,
}

impl Walk {
    fn step(&mut self, state: &dyn ReadableState) -> Result<(), QueryError> {
        let (rows, cost) = match self.measurements.next(state, None)? {
            ScanStep::End => {
                self.is_finished = true;
                return Ok(());
            }
            ScanStep::Item(_) => {
                if self.series_cost.is_some() {
                    self.measurements.leave_series();
                }
                (1, self.series_cost.unwrap_or(DOCUMENT_COST))
            }
            ScanStep::Skipped => {
                self.cost = self.cost.saturating_add(self.step_cost);
                let Some((block, _)) = self.measurements.take_offered() else {
                    return Ok(());
                };
                match self.series_cost {
                    Some(_) => self.measurements.resume_at(span_of(block.series()).1),
                    None => self.measurements.finish_piece(),
                }
                let rows = block.rows() as u64;
                let cost = match self.takes_columns {
                    true => rows / COLUMN_ROWS_PER_UNIT,
                    false => rows * BLOCK_ROW_COST,
                };
                (rows, self.series_cost.unwrap_or(cost))
            }
        };
        self.cost = self.cost.saturating_add(cost);
        self.rows_left = self.rows_left.map(|left| left.saturating_sub(rows));
        self.is_finished = self.rows_left == Some(0);
        Ok(())
    }
}
