//! Open cursors of this node: rows that a client fetches batch by batch.
//!
//! A cursor keeps its snapshot readable while it is open, which is why idle cursors time out.
//! Between batches its scans are suspended and its memory is charged to its client. A cursor is
//! used by one command at a time.

mod budget;
mod control;
mod fairness;
mod large_events;
mod large_reads;
mod table;
mod tail;
#[cfg(test)]
mod tests;

pub use crate::admission::{leases::Lease, permits::Limiter};
pub use budget::Opener;
pub use control::Control;
pub use fairness::{Quota, Quotas, admit};
pub use large_events::{LargeEventGate, LargeEventPermit};
pub use large_reads::LargeReads;
pub use table::{CursorAge, Cursors, IdleCursor, TakenCursor};
pub use tail::{Look, Tail, await_rows};

use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::RawDocumentBuf;
use document::raw::DocumentWriter;
use document::validate;
use query::{Owner, QueryError, Row, large_rows};
use query_language::resources::MemoryPool;
use state_machine::Catalog;

use self::budget::{Charge, Footprint};
use self::tail::check_not_removed;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_OVERHEAD_BYTES};
use crate::spool::Spooled;
use crate::{Database, Error, ErrorKind, OperationContext, Principal, Runtime};

/// How long a batch of an `awaitData` cursor searches for a matching change. After that the client
/// gets an empty batch, and the next batch continues the search.
const SEARCH_TIME: Duration = Duration::from_millis(500);
/// The nesting limit of a row. Stages can nest deeper than stored documents.
const NESTING_MAX: usize = 1_000;
/// No smaller row can exceed [`NESTING_MAX`]: a level takes a type, a name, a length and a
/// terminator.
const DEEP_ROW_BYTES_MIN: usize = 7 * NESTING_MAX;
/// Measured memory of an idle cursor with a trivial query.
const CURSOR_BASE_BYTES: usize = 2_048;
/// Estimated size of a parsed query per byte of its command.
const PARSED_BYTES_PER_BYTE: usize = 4;
/// Only a row above this size is worth spooling to a file.
const SPOOLED_ROW_BYTES_MIN: usize = 256 << 10;

/// Above this size a batch's buffer grows by `GROWTH_FACTOR` instead of doubling, because each
/// reallocation copies it. The spare capacity is never written, and is released or charged to the
/// memory budget before the reply waits for a slow client.
const FAST_GROWTH_BYTES_MIN: usize = 64 << 10;
const GROWTH_FACTOR: usize = 16;
/// Room for the fields of a reply around a full batch.
const BATCH_OVERHEAD_BYTES: usize = 32 << 10;

/// The rows of a finite query.
pub type Rows = Box<dyn Iterator<Item = Result<Row, QueryError>> + Send>;

/// The memory that one batch may use.
pub trait BatchCapacity {
    /// Whether the batch may grow to `bytes`.
    fn admits(&mut self, bytes: usize) -> bool;

    /// The number of bytes that are reserved for the batch in the memory budget.
    fn reserved_bytes(&self) -> usize;

    /// Keeps the permit for the batch's large events until the batch is released.
    fn hold(&mut self, permit: Option<LargeEventPermit>);

    /// Whether the batch would rather keep a row of `bytes` than a copy of it.
    fn shares(&self, bytes: usize) -> bool;

    /// Keeps a row that it [`BatchCapacity::shares`]. The batch has an empty document in its place,
    /// which ends at `placeholder_end`.
    fn share(&mut self, placeholder_end: usize, row: Row);
}

/// The source of a cursor's rows.
pub enum Source {
    /// A finite sequence of rows.
    Rows(Rows),
    /// Documents that are already in memory.
    Documents(std::vec::IntoIter<RawDocumentBuf>),
    /// Rows of a tailable cursor, which later writes extend.
    Tail(Box<dyn Tail>),
}

impl Source {
    /// Returns the next row of the batch that started at `began`.
    fn next(&mut self, control: &Control, began: Instant) -> Result<Option<Row>, Error> {
        let tail = match self {
            Source::Rows(rows) => return Ok(rows.next().transpose()?),
            Source::Documents(documents) => return Ok(documents.next().map(Row::from)),
            Source::Tail(tail) => tail,
        };
        loop {
            match tail.look()? {
                Look::Ended => return Ok(tail.take()),
                Look::UpToDate | Look::Throttled => return Ok(None),
                // Without `awaitData`, the client may read only one batch, so keep searching.
                Look::ReadOn if tail.awaits() && control.runtime.since(began) >= SEARCH_TIME => {
                    return Ok(None);
                }
                Look::ReadOn => {}
            }
            if let Some(reason) = control.reason() {
                return Err(QueryError::Interrupted(reason).into());
            }
        }
    }
}

/// A row that was read but did not fit its batch.
enum PendingRow {
    InMemory(Row),
    Spooled(Spooled),
}

impl PendingRow {
    fn load(self, runtime: &Runtime) -> Result<Row, Error> {
        match self {
            PendingRow::InMemory(row) => Ok(row),
            PendingRow::Spooled(file) => {
                large_rows::admit(file.bytes())?;
                let failed = |error: std::io::Error| Error::internal(error.to_string());
                Ok(RawDocumentBuf::from_bytes(file.read_all(runtime).map_err(failed)?)?.into())
            }
        }
    }

    fn memory_bytes(&self) -> usize {
        match self {
            PendingRow::InMemory(row) => row.as_bytes().len(),
            PendingRow::Spooled(_) => 0,
        }
    }
}

/// One cursor.
pub struct OpenCursor {
    /// `database.collection`, as it appears in replies.
    pub namespace: String,
    /// The session that it belongs to.
    pub session: Option<Vec<u8>>,
    /// The principal that may read it.
    pub owner: Option<Principal>,
    /// The number of the transaction that opened it.
    pub transaction: Option<i64>,
    source: Source,
    pending: Option<PendingRow>,
    opener: Opener,
    /// The cursor's memory, excluding its scans and the pending row, which are measured when the
    /// cursor is suspended.
    footprint: Footprint,
    charge: Option<Charge>,
    /// Rows left before the limit; `None` if there is no limit.
    remaining: Option<u64>,
    /// Interrupts its query.
    pub control: Arc<Control>,
    /// The first bytes of the command that opened it, once it has outlived that command.
    pub command_prefix: Option<Arc<[u8]>>,
    batches_returned: u64,
    rows_returned: u64,
    /// The end of the first batch.
    kept: Option<Instant>,
    /// The time at which the cursor became idle.
    used: Option<Instant>,
    /// Whether it is exempt from the idle timeout.
    pub no_timeout: bool,
    /// Whether its rows come from documents that were validated when they were stored. Checking
    /// them again would take a quarter of the time of a large read.
    pub has_validated_input: bool,
    /// The part of the cursor's time limit that earlier batches have not used.
    pub time_left: Option<Duration>,
}

impl OpenCursor {
    /// Opens a cursor on `source`, for a command of size `command_bytes`.
    pub fn open<E>(
        namespace: String,
        source: impl FnOnce() -> Result<Source, E>,
        limit: Option<u64>,
        control: Arc<Control>,
        opener: Opener,
        command_bytes: usize,
    ) -> Result<Self, E> {
        let (source, pooled_bytes) = MemoryPool::measure(source);
        let source = source?;
        let source_bytes = match &source {
            Source::Documents(documents) => documents
                .as_slice()
                .iter()
                .map(|it| size_of_val(it) + it.as_bytes().len())
                .sum(),
            Source::Rows(_) | Source::Tail(_) => command_bytes * PARSED_BYTES_PER_BYTE,
        };
        Ok(OpenCursor {
            opener,
            footprint: Footprint {
                pooled_bytes: usize::try_from(pooled_bytes).unwrap_or(0),
                other_bytes: CURSOR_BASE_BYTES + source_bytes,
            },
            charge: None,
            namespace,
            session: None,
            owner: None,
            transaction: None,
            source,
            pending: None,
            remaining: limit,
            command_prefix: None,
            batches_returned: 0,
            rows_returned: 0,
            kept: None,
            used: None,
            control,
            no_timeout: false,
            has_validated_input: false,
            time_left: None,
        })
    }

    /// Prepares the cursor to be idle, and charges its memory to its client. Returns false if the
    /// client may not hold that much memory.
    #[must_use]
    pub fn suspend(&mut self, database: &Database) -> bool {
        self.batches_returned += 1;
        self.rows_returned += self.control.returned();
        // Spool a large pending row once the query pool is half full, or a few such rows would
        // crowd out all other cursors.
        let threshold = database.config.memory.query_bytes() / 2;
        if let Some(PendingRow::InMemory(row)) = &self.pending
            && row.as_bytes().len() > SPOOLED_ROW_BYTES_MIN
            && database.query_memory.held_bytes() + row.as_bytes().len() > threshold
            && let Some(file) = Spooled::try_write(
                &database.spool,
                &database.cursors.spool_files,
                row.as_bytes(),
            )
        {
            self.pending = Some(PendingRow::Spooled(file));
        }
        if let Source::Tail(tail) = &mut self.source {
            tail.suspend();
        }
        // A scan that was reading ahead returns its buffers to the pool.
        let (scan_bytes, change) = MemoryPool::measure(|| self.control.suspend_scans());
        self.footprint.pooled_bytes = self.footprint.pooled_bytes.saturating_add_signed(change);
        let mut footprint = self.footprint;
        footprint.other_bytes += scan_bytes + self.command_prefix.as_deref().map_or(0, <[u8]>::len);
        footprint.other_bytes += self.pending.as_ref().map_or(0, PendingRow::memory_bytes);
        database
            .cursors
            .budget
            .charge(&mut self.charge, self.opener, footprint)
    }

    /// Writes up to `documents_max` rows into the open array; returns whether there may be more.
    pub fn fill(
        &mut self,
        writer: &mut DocumentWriter,
        documents_max: Option<u64>,
        capacity: &mut impl BatchCapacity,
    ) -> Result<bool, Error> {
        let (more, change) =
            MemoryPool::measure(|| self.write_rows(writer, documents_max, capacity));
        self.footprint.pooled_bytes = self.footprint.pooled_bytes.saturating_add_signed(change);
        if let Source::Tail(tail) = &mut self.source {
            capacity.hold(tail.gate().and_then(|gate| gate.take()));
        }
        more
    }

    fn is_known_well_formed(&self, row: &Row) -> bool {
        self.has_validated_input && (row.is_stored() || row.as_bytes().len() < DEEP_ROW_BYTES_MIN)
    }

    fn write_rows(
        &mut self,
        writer: &mut DocumentWriter,
        documents_max: Option<u64>,
        capacity: &mut impl BatchCapacity,
    ) -> Result<bool, Error> {
        let (start, began) = (writer.len(), self.control.runtime.now());
        let (mut given, mut shared_bytes) = (0, 0);
        loop {
            if self.remaining == Some(0) {
                return Ok(false);
            }
            if documents_max.is_some_and(|most| given >= most) {
                return Ok(true);
            }
            let row = match self.pending.take() {
                Some(row) => row.load(&self.control.runtime)?,
                None => match self.source.next(&self.control, began)? {
                    Some(row) if self.is_known_well_formed(&row) => row,
                    Some(row) => check_well_formed(row, &self.namespace)?,
                    None => return Ok(self.goes_on()),
                },
            };
            if row.as_bytes().len() > DOCUMENT_BYTES_MAX + DOCUMENT_OVERHEAD_BYTES {
                return Err(Error::invalid(
                    document::ErrorKind::BsonObjectTooLarge,
                    format!(
                        "BSONObj size: {} is invalid: a returned document must not exceed {DOCUMENT_BYTES_MAX} bytes",
                        row.as_bytes().len()
                    ),
                ));
            }
            let bytes = writer.len() - start + shared_bytes + row.as_bytes().len();
            // The first row always fits: a document is smaller than a message.
            if !capacity.admits(bytes) && given > 0 {
                // Copy the row, because a row that points into a storage block pins the whole
                // block.
                self.pending = Some(PendingRow::InMemory(row.into_document().into()));
                return Ok(true);
            }
            // A first row, or a single-batch reply, can exceed the batch's reservation, and the
            // excess needs admission. A tail that awaits data is exempt if its own `LargeEventGate`
            // limits it.
            let is_gated = match &mut self.source {
                Source::Tail(tail) => tail.awaits() && tail.gate().is_some(),
                Source::Rows(_) | Source::Documents(_) => false,
            };
            if !is_gated {
                large_rows::admit(bytes.saturating_sub(capacity.reserved_bytes()))?;
            }
            if let Source::Tail(tail) = &mut self.source {
                tail.give(&row);
            }
            if capacity.shares(row.as_bytes().len()) {
                let placeholder = RawDocumentBuf::new();
                shared_bytes += row.as_bytes().len() - placeholder.as_bytes().len();
                writer.push_document(&placeholder);
                capacity.share(writer.len(), row);
            } else {
                let copied_bytes = bytes - shared_bytes;
                if copied_bytes > FAST_GROWTH_BYTES_MIN {
                    let capacity = (GROWTH_FACTOR * copied_bytes)
                        .min(DOCUMENT_BYTES_MAX + BATCH_OVERHEAD_BYTES);
                    writer.make_room(row.as_bytes().len() + BATCH_OVERHEAD_BYTES / 8, capacity);
                }
                writer.push_document(&row);
            }
            given += 1;
            self.control.give();
            if let Some(remaining) = &mut self.remaining {
                *remaining -= 1;
            }
        }
    }
}

impl OpenCursor {
    /// Checks that the cursor `id` can be read again: its collection and index still exist, a
    /// tailable cursor's member is still in the replica set, and the operation is in the
    /// transaction that opened it.
    pub fn check_resumable(&self, context: &OperationContext<'_>, id: i64) -> Result<(), Error> {
        if self.is_tail() {
            check_not_removed(context.database)?;
        }
        // A transaction has its own copy of the catalog, so a drop does not affect its cursors.
        if self.transaction.is_none()
            && let Some(source) = self.control.source()
            && let Some(loss) = source.loss(context.database.local_snapshot().catalog())
        {
            return Err(ErrorKind::SourceDropped(loss).into());
        }
        let asked_in = context.transaction.as_ref().map(|it| it.number);
        let opened_in = self.transaction;
        let (code, text) = match (opened_in, asked_in) {
            _ if opened_in == asked_in => return Ok(()),
            (None, Some(now)) => (
                50739,
                format!("not created in a transaction, in transaction {now}"),
            ),
            (Some(then), None) => (
                50740,
                format!("created in transaction {then}, without a txnNumber"),
            ),
            (Some(then), Some(now)) => (
                50741,
                format!("created in transaction {then}, in transaction {now}"),
            ),
            (None, None) => return Ok(()),
        };
        Err(Error::numbered(
            code,
            format!("Cannot run getMore on cursor {id}, which was {text}"),
        ))
    }

    /// Detaches and returns the source if its collection or index was dropped, so that
    /// [`OpenCursor::check_resumable`] will always fail.
    fn take_dropped_source(&mut self, catalog: &Catalog) -> Option<Source> {
        let has_rows = self.transaction.is_none() && matches!(self.source, Source::Rows(_));
        if !has_rows || !self.control.source()?.is_dropped(catalog) {
            return None;
        }
        self.pending = None;
        let nothing = Source::Documents(Vec::new().into_iter());
        Some(std::mem::replace(&mut self.source, nothing))
    }

    /// Whether more rows may arrive later, although none is available now.
    fn goes_on(&self) -> bool {
        matches!(&self.source, Source::Tail(tail) if tail.goes_on())
    }

    /// Whether the cursor is tailable.
    pub fn is_tail(&self) -> bool {
        matches!(self.source, Source::Tail(_))
    }

    /// Whether a batch accepts an await timeout.
    pub fn accepts_await_time(&self) -> bool {
        matches!(&self.source, Source::Tail(tail) if tail.accepts_await_time())
    }

    /// Whether its next batch may keep a thread busy.
    pub fn may_be_long(&self) -> bool {
        !matches!(&self.source, Source::Tail(tail) if tail.is_near())
    }

    /// The resume token of a change stream; `None` for other cursors.
    pub fn resume_token(&mut self) -> Option<RawDocumentBuf> {
        match &mut self.source {
            Source::Tail(tail) => tail.resume_token(self.pending.is_some()),
            Source::Rows(_) | Source::Documents(_) => None,
        }
    }

    /// The tail to wait on, if the cursor awaits data and has no pending row.
    pub fn awaited(&mut self) -> Option<&mut dyn Tail> {
        match &mut self.source {
            Source::Tail(tail) if self.pending.is_none() && tail.awaits() => Some(&mut **tail),
            _ => None,
        }
    }
}

/// Checks that the row is well-formed BSON. If an invalid row were sent, the connection would be
/// closed without an error that identifies the document.
fn check_well_formed(row: Row, namespace: &str) -> Result<Row, Error> {
    let Err(error) = validate::well_formed(&row, NESTING_MAX) else {
        return Ok(row);
    };
    let id = row.get("_id").ok().flatten();
    let id = id.map_or("none".to_owned(), document::display::excerpt);
    Err(Error::invalid(
        document::ErrorKind::InvalidBson,
        format!(
            "{namespace} contains a document with invalid BSON (_id: {id}): {error}. Replace or delete it by _id; \
             'validate' lists all such documents"
        ),
    ))
}
