//! The pull-based cursor over the rows of a read.

use std::sync::Arc;

use parking_lot::Mutex;
use query_language::aggregation::Program;
use query_language::filter::Filter;
use query_language::projection::TopLevelFields;
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use query_language::spill::SortedDocuments;

use crate::error::QueryError;
use crate::interrupt::Suspend;
use crate::pipeline_rows::PipelineRows;
use crate::row::Row;
use crate::scan::parallel::Preparation;
use crate::scan::row_transform::RowTransform;
use crate::scan::segments::ScanItem;
use crate::scan::step::ScanCounts;
use crate::scan::{Scan, sorting};

/// Iterates over the rows of one read, and pins its state until it is dropped. An error ends the
/// iteration.
pub struct FindCursor {
    rows: Option<Rows>,
}

enum Rows {
    AtMostOne(Option<Row>),
    Find(SharedRows),
    Pipeline(Box<PipelineRows>),
}

impl FindCursor {
    pub(crate) fn of_row(row: Option<Row>) -> FindCursor {
        FindCursor {
            rows: Some(Rows::AtMostOne(row)),
        }
    }

    pub(crate) fn of_find(rows: FindRows) -> FindCursor {
        FindCursor {
            rows: Some(Rows::Find(SharedRows::new(rows))),
        }
    }

    pub(crate) fn of_pipeline(rows: PipelineRows) -> FindCursor {
        FindCursor {
            rows: Some(Rows::Pipeline(Box::new(rows))),
        }
    }

    /// Suspends the scan of a find; see [`Suspend`].
    pub fn suspend(&self) {
        if let Some(Rows::Find(rows)) = &self.rows {
            rows.0.suspend();
        }
    }
}

impl Iterator for FindCursor {
    type Item = Result<Row, QueryError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = match self.rows.as_mut()? {
            Rows::AtMostOne(row) => row.take().map(Ok),
            Rows::Find(rows) => rows.next_row().transpose(),
            Rows::Pipeline(rows) => rows.next(),
        };
        if !matches!(next, Some(Ok(_))) {
            self.rows = None;
        }
        next
    }
}

impl std::iter::FusedIterator for FindCursor {}

impl std::fmt::Debug for FindCursor {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("FindCursor")
            .field("finished", &self.rows.is_none())
            .finish()
    }
}

/// The rows of a find, shared with the operation's `Owner` so that it can suspend the scan even
/// inside a pipeline. The lock is never contended: the owner suspends only between two rows.
#[derive(Clone)]
pub(crate) struct SharedRows(Arc<Mutex<SharedState>>);

struct SharedState {
    rows: FindRows,
    /// Size of the document that a pipeline read last, which a stage such as `$unwind` may hold.
    in_pipeline_bytes: usize,
}

impl SharedRows {
    pub fn new(rows: FindRows) -> SharedRows {
        let interrupt = rows.scan.interrupt.clone();
        let shared = Arc::new(Mutex::new(SharedState {
            rows,
            in_pipeline_bytes: 0,
        }));
        let weak = Arc::downgrade(&shared);
        interrupt.opened(weak);
        SharedRows(shared)
    }

    fn next_row(&self) -> Result<Option<Row>, QueryError> {
        self.0.lock().rows.next_row()
    }

    /// The next input document of a pipeline.
    pub fn next_input(&self) -> Result<Option<Row>, QueryError> {
        let mut state = self.0.lock();
        let row = state.rows.next_row()?;
        state.in_pipeline_bytes = row.as_ref().map_or(0, |row| row.as_bytes().len());
        Ok(row)
    }

    pub fn with<T>(&self, work: impl FnOnce(&mut FindRows) -> T) -> T {
        work(&mut self.0.lock().rows)
    }

    /// See [`Scan::begin_batches`]. Has no effect unless the rows are all matches, as scanned.
    pub fn begin_batches(&self, compile: impl FnOnce(Option<&Filter>) -> Option<Program>) {
        let rows = &mut self.0.lock().rows;
        if let (Order::AsScanned, true) = (&rows.order, rows.is_whole_scan())
            && let Some(resources) = &rows.resources
            && rows.scan.begin_batches(compile, resources)
        {
            (rows.resources, rows.is_in_batches) = (None, true);
        }
    }

    /// The next input of a blocking stage.
    pub fn next_item(&self) -> Result<Option<ScanItem>, QueryError> {
        let rows = &mut self.0.lock().rows;
        if rows.is_in_batches {
            return rows.scan.next_item();
        }
        Ok(rows.next_row()?.map(ScanItem::Row))
    }

    /// See [`Scan::decline_batch`].
    pub fn decline_batch(&self) {
        self.0.lock().rows.scan.decline_batch();
    }
}

impl Suspend for Mutex<SharedState> {
    fn suspend(&self) -> usize {
        let mut state = self.lock();
        state.rows.scan.suspend() + state.in_pipeline_bytes
    }
}

/// The rows of a find: scanned, sorted if need be, skipped, limited and projected.
pub(crate) struct FindRows {
    /// Boxed, like the orders, because the rows are moved often while a find starts.
    scan: Box<Scan>,
    order: Order,
    skip: u64,
    /// Rows left until the limit.
    remaining: Option<u64>,
    shaping: RowTransform,
    /// The fields that a sort has to keep; `None` for all.
    needed: Option<TopLevelFields>,
    used_disk: bool,
    /// The resources for workers and vectors, if those are allowed, until the scan has begun.
    resources: Option<QueryResources>,
    is_in_batches: bool,
}

enum Order {
    AsScanned,
    /// Sorted when the first row is requested.
    Unsorted(Box<SortSpec>, QueryResources),
    Sorted(Box<SortedDocuments>),
}

impl FindRows {
    pub fn new(
        scan: Scan,
        sort: Option<(SortSpec, QueryResources)>,
        skip: u64,
        limit: Option<u64>,
        shaping: RowTransform,
    ) -> FindRows {
        FindRows {
            scan: Box::new(scan),
            order: sort.map_or(Order::AsScanned, |(sort, resources)| {
                Order::Unsorted(Box::new(sort), resources)
            }),
            skip,
            remaining: limit,
            shaping,
            needed: None,
            used_disk: false,
            resources: None,
            is_in_batches: false,
        }
    }

    /// Allows a parallel scan within `resources`. Workers filter the documents, and also project
    /// them or discard rows beyond a sort's limit.
    pub fn with_workers(mut self, resources: Option<QueryResources>) -> FindRows {
        let Some(resources) = resources else {
            return self;
        };
        let preparation = || match (&self.order, self.shaping.only_projection()) {
            (Order::Unsorted(sort, _), _) => {
                let keep = self.remaining.map(|limit| limit.saturating_add(self.skip));
                Preparation::for_sort(sort, keep.and_then(|it| it.try_into().ok()))
            }
            (_, Some((projection, filter))) => {
                Preparation::Projected(projection.clone(), filter.clone())
            }
            _ => Preparation::Whole,
        };
        self.scan.allow_workers(preparation, &resources);
        self.resources = Some(resources);
        self
    }

    /// Replaces the transformation that workers apply to matching documents, for a find without a
    /// projection. Has no effect if the rows must be sorted.
    pub fn prepare_with(&mut self, preparation: impl FnOnce() -> Preparation) {
        if let (Order::AsScanned, Some(resources)) = (&self.order, &self.resources) {
            self.scan.allow_workers(preparation, resources);
        }
    }

    /// Declares that the consumer may stop after a few rows. Call it after `prepare_with`.
    pub fn expect_early_end(&mut self) {
        self.resources
            .take_if(|_| matches!(self.order, Order::AsScanned));
    }

    /// Whether the find has neither a skip nor a limit, so that every match becomes a row.
    pub fn is_whole_scan(&self) -> bool {
        self.skip == 0 && self.remaining.is_none()
    }

    /// Declares that the consumer reads only the fields in `needed`.
    pub fn needing(mut self, needed: Option<TopLevelFields>) -> FindRows {
        self.needed = needed;
        self
    }

    /// The scan statistics so far.
    pub fn counts(&self) -> ScanCounts {
        self.scan.counts
    }

    /// Whether a sort spilled to disk.
    pub fn has_used_disk(&self) -> bool {
        self.used_disk || self.scan.has_used_disk()
    }

    /// Lets vectors select the documents, unless a limit may end the scan before that pays.
    #[cold]
    fn begin(&mut self, resources: &QueryResources) {
        match (&self.order, self.remaining) {
            (Order::Unsorted(sort, _), Some(limit)) => {
                let top = (&**sort, limit.saturating_add(self.skip));
                self.scan.begin_selection(Some(top), resources);
            }
            (_, None) => self.scan.begin_selection(None, resources),
            (_, Some(_)) => {}
        }
    }

    fn next_in_order(&mut self) -> Result<Option<Row>, QueryError> {
        if let Some(resources) = self.resources.take() {
            self.begin(&resources);
        }
        if let Order::Unsorted(sort, resources) = &self.order {
            let keep = self.remaining.map(|limit| limit.saturating_add(self.skip));
            let needed = self.needed.as_ref();
            let (rows, used_disk) = sorting::sort(&mut self.scan, sort, keep, needed, resources)?;
            self.used_disk = used_disk;
            self.order = Order::Sorted(Box::new(rows));
        }
        match &mut self.order {
            Order::Sorted(rows) => {
                self.scan.check()?;
                Ok(rows.next().transpose()?.map(Row::from))
            }
            Order::AsScanned | Order::Unsorted(..) => self.scan.next_row(),
        }
    }

    pub fn next_row(&mut self) -> Result<Option<Row>, QueryError> {
        if self.remaining == Some(0) {
            return Ok(None);
        }
        while self.skip > 0 {
            if self.next_in_order()?.is_none() {
                return Ok(None);
            }
            self.skip -= 1;
        }
        let Some(row) = self.next_in_order()? else {
            return Ok(None);
        };
        if let Some(remaining) = &mut self.remaining {
            *remaining -= 1;
        }
        if row.is_prepared() && self.shaping.only_projection().is_some() {
            return Ok(Some(row));
        }
        self.shaping.row(row).map(Some)
    }
}

impl Iterator for FindRows {
    type Item = Result<Row, QueryError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}
