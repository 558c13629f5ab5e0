//! A find that follows a capped collection as it grows.
//!
//! The find reads in passes. Each pass scans one snapshot, from the last document examined to the
//! end. Between passes the find holds only its position, so an idle cursor pins no MVCC version.

use std::ops::Bound;
use std::sync::Arc;

use bson::RawBsonRef;
use document::{DocumentError, ErrorKind};
use query_language::filter::Filter;
use state_machine::{CollectionEntry, EntryScan, ReadableState, Slice, keyspace};

use crate::error::QueryError;
use crate::find::parse_find;
use crate::plan::Access;
use crate::request::{FindRequest, Hint, ScanDirection};
use crate::row::Row;
use crate::scan::returned_key::ReturnedKey;
use crate::scan::row_transform::RowTransform;
use crate::{Interrupt, PlanSummary, ReadSource, usage};

/// MongoDB's error for a cursor whose position was evicted.
const CAPPED_POSITION_LOST: i32 = 136;
/// Documents that one step examines at most.
const STEP_DOCUMENTS_MAX: usize = 64;

/// The query and position of a tailable cursor.
pub struct TailableFind {
    collection: Arc<CollectionEntry>,
    filter: Filter,
    transform: RowTransform,
    shows_record_id: bool,
    skip: u64,
    /// The key of the last document examined, whether or not it matched.
    position: Option<Vec<u8>>,
    pass: Option<EntryScan>,
    /// Pins the snapshot that `pass` reads.
    state: Option<Arc<dyn ReadableState>>,
    interrupt: Interrupt,
}

/// The result of [`TailableFind::step`].
#[derive(Debug)]
pub enum TailStep {
    /// The next result.
    Row(Row),
    /// No result yet; the pass continues.
    Skipped,
    /// The pass has ended.
    End,
}

impl FindRequest {
    /// Checks that the request can be tailable, and replaces its plan by a collection scan: like
    /// MongoDB, a tailable cursor ignores index hints and bounds. Returns the scan's direction.
    pub fn make_tailable(
        &mut self,
        state: &dyn ReadableState,
    ) -> Result<ScanDirection, QueryError> {
        let sort = self.sort.take().filter(|sort| !sort.is_empty());
        let forward = Hint::Natural(ScanDirection::Forward);
        if let Some(sort) = &sort
            && Hint::parse(RawBsonRef::Document(sort))? != Some(forward)
        {
            let message = "cannot use tailable option with a sort other than {$natural: 1}";
            return Err(DocumentError::bad_value(message).into());
        }
        match state.catalog().collection(&self.namespace) {
            Some(view) if view.is_view() || view.time_series().is_some() => {
                let message = "Tailable cursors are not supported in aggregation.";
                return Err(DocumentError::new(ErrorKind::InvalidPipelineOperator, message).into());
            }
            Some(collection) if collection.cap().is_none() => {
                return Err(DocumentError::bad_value(format!(
                    "error processing query: ns={} tailable cursor requested on non capped collection",
                    self.namespace
                ))
                .into());
            }
            _ => {}
        }
        let direction = match self.hint {
            Some(Hint::Natural(direction)) if sort.is_none() => direction,
            _ => ScanDirection::Forward,
        };
        (self.hint, self.min, self.max) = (Some(Hint::Natural(direction)), None, None);
        Ok(direction)
    }
}

impl TailableFind {
    /// Parses a request after [`FindRequest::make_tailable`]; `None` if the collection does not
    /// exist. The caller applies the request's limit.
    pub fn open(
        state: &dyn ReadableState,
        request: FindRequest,
    ) -> Result<Option<TailableFind>, QueryError> {
        let find = parse_find(state, request)?;
        if find.filter.text().is_some() {
            let message = "text and tailable cursor not allowed in same query";
            return Err(DocumentError::bad_value(message).into());
        }
        let planned = find.plan(state)?;
        let (find, Some(collection)) = (planned.find, &planned.collection) else {
            return Ok(None);
        };
        if !matches!(planned.plan.access, Access::Collection(_) | Access::Nothing) {
            let message = "a tailable cursor cannot run a query that needs an index";
            return Err(DocumentError::bad_value(message).into());
        }
        usage::count_tailable_scan(collection);
        find.interrupt.takes(crate::CostlyStep::TailableScan);
        find.interrupt.planned(&|| PlanSummary::Collection);
        let tail = TailableFind {
            collection: Arc::clone(collection),
            transform: RowTransform {
                projection: find.projection.map(|it| (it, find.filter.clone())),
                key: find.shape.return_key.then_some(ReturnedKey::Nothing),
                record_id: None,
            },
            filter: find.filter,
            shows_record_id: find.shape.show_record_id,
            skip: find.skip,
            position: None,
            pass: None,
            state: None,
            interrupt: find.interrupt,
        };
        Ok(Some(tail))
    }

    /// The collection that the cursor follows.
    pub fn source(&self) -> ReadSource {
        ReadSource::new(&self.collection, std::iter::empty())
    }

    /// Whether a pass has begun and not ended.
    pub fn is_in_pass(&self) -> bool {
        self.pass.is_some()
    }

    /// Begins a pass over `state`, which must be no older than that of the last pass. Fails if the
    /// last document examined is gone, because later ones may have been evicted unseen.
    pub fn begin_pass(&mut self, state: &dyn ReadableState) -> Result<(), QueryError> {
        let from = match &self.position {
            None => Bound::Included(self.collection.scan_start(|key| state.get_key(key))?),
            Some(key) if state.get_key(key)?.is_some() => Bound::Excluded(key.clone()),
            Some(key) => return Err(position_lost(key).into()),
        };
        let to = keyspace::prefix_end(&keyspace::documents_prefix(self.collection.id));
        let (from, to) = (from.as_ref(), to.as_ref());
        self.pass = Some(state.range(from.map(Vec::as_slice), to.map(Vec::as_slice)));
        self.state = Some(state.pin());
        if self.shows_record_id {
            self.transform.record_id = Some((state.pin(), Arc::clone(&self.collection)));
        }
        Ok(())
    }

    /// Releases the state of the current pass, and keeps the position.
    pub fn end_pass(&mut self) {
        (self.pass, self.state, self.transform.record_id) = (None, None, None);
    }

    /// Examines a bounded number of documents.
    pub fn step(&mut self) -> Result<TailStep, QueryError> {
        for _ in 0..STEP_DOCUMENTS_MAX {
            let Some((key, document)) = self.pass.as_mut().and_then(|it| it.next()).transpose()?
            else {
                self.end_pass();
                return Ok(TailStep::End);
            };
            self.position = Some(key.to_vec());
            if let Some(row) = self.result_of(document)? {
                return Ok(TailStep::Row(row));
            }
        }
        Ok(TailStep::Skipped)
    }

    fn result_of(&mut self, document: Slice) -> Result<Option<Row>, QueryError> {
        self.interrupt.examined(0, 1);
        let row = Row::stored(document)?;
        if !self.filter.try_matches(&row)? {
            return Ok(None);
        }
        if self.skip > 0 {
            self.skip -= 1;
            return Ok(None);
        }
        self.transform.row(row).map(Some)
    }
}

fn position_lost(key: &[u8]) -> DocumentError {
    let record_id = keyspace::record_id(key).unwrap_or_default();
    let message = format!(
        "CollectionScan died due to position in capped collection being deleted. Last seen record id: RecordId({record_id})"
    );
    DocumentError::location(CAPPED_POSITION_LOST, message)
}
