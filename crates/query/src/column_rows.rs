//! The input of a `$group` or a count over a time series, taken from its column blocks.
//!
//! A *run* is a sequence of consecutive rows of a block that belong to the same group. The first
//! row of a run becomes a document with the fields that the `$group` reads, and the `$group` takes
//! the remaining rows as columns. If the group key depends on a column that varies within the
//! block, each row is a run of its own. Measurements outside usable blocks are scanned as
//! documents, so accumulators receive the same values in the same order as from an ordinary scan.

use std::ops::Range;

use bson::{DateTime, RawBsonRef, RawDocumentBuf};
use document::raw::{self, DocumentWriter};
use query_language::aggregation::{Column, ColumnDemand, Followers};
use query_language::filter::Filter;
use state_machine::{ColumnBlock, ReadableState};

use crate::error::QueryError;
use crate::find::PlannedFind;
use crate::plan::Access;
use crate::plan::conjunction::Conjunction;
use crate::plan::series_scan::{SeriesScan, constants_of};
use crate::request::ScanDirection;
use crate::row::Row;
use crate::scan::Scan;
use crate::scan::step::{ScanCounts, ScanStep};

/// A scan whose filter depends only on the time range and the meta value.
pub(crate) struct ColumnPlan {
    scan: SeriesScan,
    demand: ColumnDemand,
    time_field: String,
    /// The meta field, if the filter may read it.
    filtered: Option<String>,
}

/// A running [`ColumnPlan`]. It cannot be suspended, because its consumer reads all rows before it
/// returns a result.
pub(crate) struct ColumnRows {
    scan: Scan,
    filter: Filter,
    plan: ColumnPlan,
    block: Option<DecodedBlock>,
}

struct DecodedBlock {
    constants: RawDocumentBuf,
    times: Vec<i64>,
    inputs: Vec<DecodedColumn>,
    /// The fields of [`ColumnDemand::constants`] that are not constant in this block.
    varying: Vec<(String, DecodedColumn)>,
    /// The rows that have not been returned.
    rest: Range<usize>,
}

/// The owned values from which a [`Column`] borrows.
enum DecodedColumn {
    Integers(Vec<i32>),
    Doubles(Vec<f64>),
    Mixed(Vec<Option<RawBsonRef<'static>>>),
}

impl DecodedColumn {
    fn of(block: &ColumnBlock, name: &str) -> Option<DecodedColumn> {
        (block.integers(name).map(DecodedColumn::Integers))
            .or_else(|| block.doubles(name).map(DecodedColumn::Doubles))
            .or_else(|| block.numbers(name).map(DecodedColumn::Mixed))
    }

    fn part(&self, rows: Range<usize>) -> Column<'_> {
        match self {
            DecodedColumn::Integers(values) => Column::Integers(&values[rows]),
            DecodedColumn::Doubles(values) => Column::Doubles(&values[rows]),
            DecodedColumn::Mixed(values) => Column::Mixed(&values[rows]),
        }
    }
}

impl ColumnPlan {
    pub fn of(
        planned: &PlannedFind,
        demand: ColumnDemand,
        state: &dyn ReadableState,
    ) -> Result<Option<ColumnPlan>, QueryError> {
        let (find, collection) = (&planned.find, planned.collection.as_ref());
        let Some((collection, series)) = collection.and_then(|it| Some((it, it.time_series()?)))
        else {
            return Ok(None);
        };
        let scan = match &planned.plan.access {
            Access::Series(scan) => scan.clone(),
            Access::Collection(ScanDirection::Forward) => {
                let conjunction = Conjunction::of_filter(&find.filter, find.collation.as_ref());
                SeriesScan::new(collection.id, series, &conjunction)
            }
            _ => return Ok(None),
        };
        let is_possible = scan.decides_by_series
            && scan.ends.is_none()
            && scan.direction == ScanDirection::Forward
            && !planned.plan.must_sort
            && (find.skip, find.limit) == (0, None)
            && demand
                .period
                .as_ref()
                .is_none_or(|(it, _)| *it == series.time_field);
        if !is_possible {
            return Ok(None);
        }
        let plan = ColumnPlan {
            scan,
            demand,
            time_field: series.time_field.clone(),
            filtered: series
                .meta_field
                .clone()
                .filter(|_| !find.filter.is_always_true()),
        };
        // Without a usable column block, keep a full collection scan, which can run in parallel.
        let is_whole = matches!(planned.plan.access, Access::Collection(_));
        let first = plan.scan.by_headers().first_block(state)?;
        let fits = first.map_or(!is_whole, |block| plan.decode(&block, &[]).is_some());
        Ok(fits.then_some(plan))
    }

    /// Starts the column scan instead of `planned`, the find that this plan was derived from.
    pub fn rows(mut self, mut planned: PlannedFind, state: &dyn ReadableState) -> ColumnRows {
        self.scan.offers_columns = true;
        planned.plan.access = Access::Series(self.scan.clone());
        ColumnRows {
            filter: planned.find.filter.clone(),
            scan: planned.scan(state),
            plan: self,
            block: None,
        }
    }

    /// Decodes the block's rows, starting at the key `from`. `None` if the block has to be read as
    /// documents.
    fn decode(&self, block: &ColumnBlock, from: &[u8]) -> Option<DecodedBlock> {
        let (constant, varying): (Vec<_>, Vec<_>) =
            (self.demand.constants.iter()).partition(|name| constants_of(block, [*name]).is_some());
        let constants = constants_of(block, constant.into_iter().chain(&self.filtered))?;
        let varying = varying
            .into_iter()
            .map(|name| Some((name.clone(), DecodedColumn::of(block, name)?)));
        let inputs = self
            .demand
            .inputs
            .iter()
            .map(|name| DecodedColumn::of(block, name));
        let times = block.times()?;
        Some(DecodedBlock {
            constants,
            varying: varying.collect::<Option<_>>()?,
            inputs: inputs.collect::<Option<_>>()?,
            rest: self.scan.rows_in_time(block, &times, from)?,
            times,
        })
    }
}

impl ColumnRows {
    pub fn next_row(&mut self) -> Result<Option<Row>, QueryError> {
        loop {
            if let Some(block) = &mut self.block
                && let Some(row) = block.rest.next()
            {
                return Ok(Some(block.document(row, &self.plan).into()));
            }
            self.block = None;
            let step = self.scan.advance();
            if let Some((block, from)) = self.scan.offered_columns()
                && let Some(decoded) = self.plan.decode(&block, &from)
            {
                self.accept(decoded)?;
            }
            self.scan.report();
            match step? {
                ScanStep::Item(row) => return Ok(Some(row)),
                ScanStep::Skipped => {}
                ScanStep::End => return Ok(None),
            }
        }
    }

    /// Consumes the remaining rows of the last returned document's run, as columns. `None` if that
    /// document did not come from a block, or each row is its own run.
    pub fn followers(&mut self) -> Option<Followers<'_>> {
        let block = self.block.as_mut().filter(|it| it.varying.is_empty())?;
        let Range { start, end } = block.rest;
        let last_ms = self.plan.demand.end_of_period(block.times[start - 1]);
        let count = block.times[start..end].partition_point(|time| *time <= last_ms);
        block.rest.start += count;
        let columns = block
            .inputs
            .iter()
            .map(|it| it.part(start..start + count))
            .collect();
        Some(Followers { count, columns })
    }

    /// Returns the number of matches and the scan statistics.
    pub fn count(mut self) -> Result<(u64, ScanCounts), QueryError> {
        while self.next_row()?.is_some() {
            self.block = None;
        }
        Ok((self.scan.counts.matched, self.scan.counts))
    }

    fn accept(&mut self, block: DecodedBlock) -> Result<(), QueryError> {
        let rows = block.rest.len() as u64;
        self.scan.pass_offered_columns();
        self.scan.counts.documents += rows;
        // The filter has the same result for all of these rows, so only the first is tested.
        if rows > 0
            && self
                .filter
                .try_matches(&block.document(block.rest.start, &self.plan))?
        {
            self.scan.counts.matched += rows;
            self.block = Some(block);
        }
        Ok(())
    }
}

impl DecodedBlock {
    /// Builds the document for one row. A field may occur twice in it, with the same value.
    fn document(&self, row: usize, plan: &ColumnPlan) -> RawDocumentBuf {
        let mut document = DocumentWriter::with_capacity(self.constants.as_bytes().len() + 64);
        document.append(
            &plan.time_field,
            RawBsonRef::DateTime(DateTime::from_millis(self.times[row])),
        );
        raw::elements(&self.constants).for_each(|it| document.copy(&it));
        let varying = self.varying.iter().map(|(name, column)| (name, column));
        for (name, column) in varying.chain(plan.demand.inputs.iter().zip(&self.inputs)) {
            if let Some(value) = column.part(row..row + 1).first() {
                document.append(name, value);
            }
        }
        document.finish()
    }
}
