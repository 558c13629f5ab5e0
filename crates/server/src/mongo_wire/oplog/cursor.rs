//! The source of an oplog cursor. It builds one oplog entry at a time from the change history,
//! forward or backward. The history has one *record* for each Raft log entry that changed data, and
//! is read in *chunks*; a record can span several chunks and yield several oplog entries.

use std::sync::Arc;

use bson::{RawDocumentBuf, Timestamp};
use database::change_streams::{
    Chunk, ChunkStart, HistoryReader, Interest, locate, locate_backfilled,
};
use database::cursors::{LargeEventGate, Limiter, Look, Tail};
use database::{Database, Error, cluster_time};
use document::{DocumentError, ErrorKind};
use query::{Interrupt, QueryError, Row, large_rows};
use query_language::aggregation::Pipeline;
use state_machine::{is_wall_time, timestamp_of};
use tokio::sync::watch;

use super::bounds::TimeBounds;
use super::entry::{self, EntryWriter, RecordProgress};
use crate::failure::Failure;
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::{batches, read_point};

/// The initial size, in log entries, of the `Window` of a backward read. It starts small and
/// doubles, because most clients want only the newest entries.
const WINDOW_ENTRIES_MIN: u64 = 4;
const WINDOW_ENTRIES_MAX: u64 = 512;
/// The maximum size of an oplog entry. It is above the document size limit, because the filter or
/// projection may remove the excess.
const ENTRY_BYTES_MAX: usize = 128 << 20;

/// MongoDB's error code for a scan whose position has been truncated from the oplog.
const CAPPED_POSITION_LOST: i32 = 136;

/// The requested order of entries.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Order {
    Forward,
    Backward,
    Tailing { awaits: bool },
}

pub(super) struct OplogCursor {
    reader: HistoryReader,
    /// How much of the record at the reader's position has already been turned into entries.
    progress: RecordProgress,
    direction: Direction,
    /// The time of the no-op entry that precedes the history, until that entry is returned.
    beginning: Option<Timestamp>,
    output: Output,
    /// Admission control for large entries. Used only with `awaitData`, where a throttled cursor
    /// may return an empty batch.
    gate: LargeEventGate,
}

/// Adapts a non-tailable oplog cursor to the row iterator that a pipeline reads.
pub(super) struct OplogRows {
    cursor: OplogCursor,
    interrupt: Interrupt,
}

enum Direction {
    Forward { end: u64 },
    Tailing { awaits: bool },
    Backward(Window),
}

/// The state of a backward read. The history can only be read forward, so the cursor lists the log
/// indexes in one range (a window) at a time, newest window first, and visits them in reverse. It
/// reverses the oplog entries of each record in the same way.
struct Window {
    /// The exclusive lower bound of the whole read, as a log index.
    first: u64,
    /// The window holds the log indexes after `start`, up to `end`.
    start: u64,
    end: u64,
    /// The log index up to which the window's records have been collected in `indexes`.
    listed: u64,
    indexes: Vec<u64>,
    /// The log index of the record whose entries are being listed.
    listing: Option<u64>,
    /// The start positions of the current record's entries that have not been returned yet.
    starts: Vec<(ChunkStart, RecordProgress)>,
}

/// Applies the filter, `skip` and the projection.
#[derive(Default)]
struct Output {
    pipeline: Option<Pipeline>,
    skip: u64,
    ready: Option<RawDocumentBuf>,
}

/// The result of one bounded read.
enum Step {
    Entry(RawDocumentBuf),
    Other(Look),
}

impl Window {
    fn new(first: u64, end: u64) -> Window {
        Window {
            first,
            start: end,
            end,
            listed: end,
            indexes: Vec::new(),
            listing: None,
            starts: Vec::new(),
        }
    }

    /// Moves to the preceding window; false if there is none.
    fn move_back(&mut self) -> bool {
        if self.start <= self.first {
            return false;
        }
        let entries = (2 * (self.end - self.start)).clamp(WINDOW_ENTRIES_MIN, WINDOW_ENTRIES_MAX);
        self.end = self.start;
        self.start = self.end.saturating_sub(entries).max(self.first);
        self.listed = self.start;
        true
    }

    /// Reads the next chunk, and appends the log indexes of its records in the window to `indexes`.
    fn list(&mut self, database: &Database, reader: &mut HistoryReader) -> Result<(), Error> {
        reader.seek(self.listed);
        let scan = reader
            .read(database)?
            .ok_or_else(|| reader.lost(database))?;
        let indexes = scan
            .chunk
            .after(self.listed)
            .iter()
            .map(|entry| entry.index);
        self.indexes
            .extend(indexes.take_while(|index| *index <= self.end));
        // Skip the rest of a large record: its first chunk already gave its log index.
        self.listed = scan.chunk.next.at.after.max(self.listed + 1);
        Ok(())
    }
}

impl Output {
    fn push(&mut self, entry: RawDocumentBuf) -> Result<(), Error> {
        let passed = match &self.pipeline {
            Some(pipeline) => batches::long(true, || {
                pipeline.run(Box::new(std::iter::once(Ok(entry)))).next()
            }),
            None => Some(Ok(entry)),
        };
        match passed.transpose()? {
            Some(_) if self.skip > 0 => self.skip -= 1,
            passed => self.ready = passed,
        }
        Ok(())
    }
}

impl OplogCursor {
    /// Opens a cursor over the part of the history within `bounds`.
    pub(super) async fn open(
        invocation: &Invocation<'_>,
        bounds: TimeBounds,
        order: Order,
    ) -> Result<OplogCursor, Failure> {
        let context = &invocation.context;
        cluster_time::ensure_started(context.database).await;
        let mut end = read_point::snapshot(invocation).await?.as_of();
        read_point::wait_applied(context.database, end).await?;
        let start = match bounds.first {
            Some(time) => locate_backfilled(context, time).await?,
            None => locate(context, timestamp_of(0)).await?,
        };
        if let Some(time) = bounds.last {
            end = end.min(locate(context, time).await?.after + 1);
        }
        // Choose the time of the initial no-op entry. `start.previous` is only an upper bound on
        // the times before `start`, where records from before the cluster clock started may lie.
        // If that bound is not below the requested time, use the history's beginning instead.
        let oldest = match bounds.first {
            Some(time) if time <= start.previous => locate(context, timestamp_of(0)).await?,
            _ => start,
        };
        let beginning = if is_wall_time(oldest.previous) {
            oldest.previous
        } else {
            timestamp_of(oldest.since.max(1))
        };
        Ok(OplogCursor {
            reader: HistoryReader::new(context, Interest::Everything, start.after),
            progress: RecordProgress::default(),
            direction: match order {
                Order::Forward => Direction::Forward { end },
                Order::Backward => Direction::Backward(Window::new(start.after, end)),
                Order::Tailing { awaits } => Direction::Tailing { awaits },
            },
            beginning: Some(beginning).filter(|time| bounds.first <= Some(*time)),
            output: Output::default(),
            gate: LargeEventGate::new(context),
        })
    }

    /// Passes each entry through `pipeline`, and omits the first `skip` results.
    pub(super) fn through(mut self, pipeline: Pipeline, skip: u64) -> OplogCursor {
        (self.output.pipeline, self.output.skip) = (Some(pipeline), skip);
        self
    }

    /// Advances the cursor by a bounded amount of work, which may or may not yield an entry.
    fn step(&mut self, database: &Database) -> Result<Step, Error> {
        match self.direction {
            Direction::Backward(_) => self.step_back(database),
            _ if self.beginning.is_some() => Ok(self.take_beginning()),
            Direction::Forward { end } if self.reader.after() >= end => {
                Ok(Step::Other(Look::UpToDate))
            }
            Direction::Forward { end } => self.read_up_to(database, end),
            Direction::Tailing { .. } => {
                self.reader.skip(database, 0);
                self.read(database, u64::MAX)
            }
        }
    }

    fn step_back(&mut self, database: &Database) -> Result<Step, Error> {
        let Direction::Backward(window) = &mut self.direction else {
            unreachable!("the direction of a cursor does not change");
        };
        if let Some(index) = window.listing {
            return self.list_entry(database, index);
        } else if let Some((position, progress)) = window.starts.pop() {
            self.reader.restore(position);
            self.progress = progress;
            return self.read_up_to(database, u64::MAX);
        } else if window.listed < window.end {
            window.list(database, &mut self.reader)?;
        } else if let Some(index) = window.indexes.pop() {
            window.listing = Some(index);
            self.reader.seek(index - 1);
            self.progress = RecordProgress::default();
        } else if !window.move_back() {
            return Ok(self.take_beginning());
        }
        Ok(Step::Other(Look::ReadOn))
    }

    /// Records where the next oplog entry of the record at `index` starts, so that it can be
    /// rebuilt later. The record's last entry is returned instead, since a backward read needs it
    /// first.
    fn list_entry(&mut self, database: &Database, index: u64) -> Result<Step, Error> {
        let start = (self.reader.position().clone(), self.progress);
        let step = self.read_up_to(database, index)?;
        if let Direction::Backward(window) = &mut self.direction {
            if self.reader.after() < index {
                window.starts.push(start);
                return Ok(Step::Other(Look::ReadOn));
            }
            window.listing = None;
        }
        Ok(step)
    }

    fn take_beginning(&mut self) -> Step {
        let entry = self.beginning.take().map(entry::beginning);
        entry.map_or(Step::Other(Look::UpToDate), Step::Entry)
    }

    /// Like [`Self::read`] for a cursor that cannot wait: missing history is an error, not its end.
    fn read_up_to(&mut self, database: &Database, end: u64) -> Result<Step, Error> {
        match self.read(database, end)? {
            Step::Other(Look::UpToDate) => Err(self.reader.lost(database)),
            step => Ok(step),
        }
    }

    /// Builds the next entry, if the current chunk starts one at or before the log index `end`.
    fn read(&mut self, database: &Database, end: u64) -> Result<Step, Error> {
        let Some(mut scan) = self.reader.read(database)? else {
            return Ok(Step::Other(Look::UpToDate));
        };
        let next = scan.chunk.after(self.reader.after()).first();
        let Some(piece) = next.filter(|piece| piece.index <= end) else {
            self.reader.advance(&scan.chunk);
            return Ok(Step::Other(Look::ReadOn));
        };
        if scan.chunk.is_fragment {
            let is_one_change =
                piece.changed.times.is_some() && piece.changed.transaction.is_none();
            let bytes = if is_one_change {
                scan.chunk.bytes
            } else {
                scan.chunk.record_bytes()
            };
            if self.awaits() && !self.gate.admits(bytes) {
                return Ok(Step::Other(Look::Throttled));
            }
            if !self.awaits() && bytes > large_rows::SMALL_BYTES_MAX {
                // Release the client's scan permit before blocking: a read that has already been
                // admitted may need that permit to finish.
                scan.turn = None;
                large_rows::admit(bytes)?;
            }
            self.reader.take_turn(&mut scan)?;
        }
        let chunk = scan.chunk.clone();
        batches::long(chunk.is_fragment, || self.build(database, chunk)).map(Step::Entry)
    }

    /// Builds the entry that starts in `chunk`, and moves the reader past it. The entry may
    /// continue in later chunks.
    fn build(
        &mut self,
        database: &Database,
        mut chunk: Arc<Chunk>,
    ) -> Result<RawDocumentBuf, Error> {
        let after = self.reader.after();
        let has_more = |chunk: &Chunk| chunk.next.at.offset > 0;
        let mut writer = EntryWriter::new(&chunk.after(after)[0], self.progress, has_more(&chunk));
        let mut oversized = None;
        loop {
            let piece = &chunk.after(after)[0];
            let continues = writer.push(piece)?;
            self.progress = writer.end();
            if self.progress.changes < piece.first_place + piece.changed.changes.len() {
                return Ok(writer.finish(piece, false));
            }
            if !has_more(&chunk) {
                self.reader.seek(piece.index);
                self.progress = RecordProgress::default();
                return Ok(writer.finish(piece, true));
            }
            self.reader.advance(&chunk);
            if !continues {
                return Ok(writer.finish(piece, false));
            }
            if writer.bytes() > DOCUMENT_BYTES_MAX && oversized.is_none() {
                let quotas = &database.changes().quotas;
                oversized = Some(quotas.oversized_entry.acquire_blocking()?);
            }
            if writer.bytes() > ENTRY_BYTES_MAX {
                let message = format!(
                    "the oplog entry at log index {} exceeds {ENTRY_BYTES_MAX} bytes; use a change stream",
                    piece.index
                );
                return Err(DocumentError::new(ErrorKind::BsonObjectTooLarge, message).into());
            }
            chunk = self.reader.rest_of_record(database, &chunk)?;
        }
    }
}

impl OplogRows {
    pub(super) fn new(cursor: OplogCursor, interrupt: Interrupt) -> OplogRows {
        OplogRows { cursor, interrupt }
    }
}

impl Iterator for OplogRows {
    type Item = Result<Row, QueryError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(reason) = self.interrupt.reason() {
                return Some(Err(QueryError::Interrupted(reason)));
            }
            match self.cursor.look().map_err(Error::into_kind) {
                Ok(Look::ReadOn) => {}
                Ok(_) => return self.cursor.take().map(Ok),
                Err(database::ErrorKind::Command(error)) => return Some(Err(error.into())),
                Err(database::ErrorKind::Overloaded(resource)) => {
                    let code = ErrorKind::IngressRequestRateLimitExceeded;
                    return Some(Err(DocumentError::new(code, resource.to_string()).into()));
                }
                Err(other) => {
                    let message = format!("the oplog scan lost its position: {other}");
                    let error = DocumentError::location(CAPPED_POSITION_LOST, message);
                    return Some(Err(error.into()));
                }
            }
        }
    }
}

impl Tail for OplogCursor {
    fn look(&mut self) -> Result<Look, Error> {
        let database = self.reader.database()?;
        if self.output.ready.is_some() {
            return Ok(Look::Ended);
        }
        match self.step(&database)? {
            Step::Entry(entry) => self.output.push(entry)?,
            Step::Other(look) => return Ok(look),
        }
        Ok(if self.output.ready.is_some() {
            Look::Ended
        } else {
            Look::ReadOn
        })
    }

    fn gate(&mut self) -> Option<&mut LargeEventGate> {
        Some(&mut self.gate)
    }

    fn take(&mut self) -> Option<Row> {
        self.output.ready.take().map(Row::from)
    }

    fn goes_on(&self) -> bool {
        matches!(self.direction, Direction::Tailing { .. })
    }

    fn awaits(&self) -> bool {
        matches!(self.direction, Direction::Tailing { awaits: true })
    }

    fn limiter(&self) -> Option<Limiter> {
        match self.direction {
            Direction::Tailing { .. } => self.reader.limiter(true),
            _ => Some(self.reader.lagging_limiter()),
        }
    }

    fn news(&mut self) -> (&mut watch::Receiver<u64>, u64) {
        self.reader.news()
    }
}
