//! The source of an oplog cursor. It builds one entry at a time in either direction.

use bson::RawDocumentBuf;
use database::change_streams::{
    FedEntry, HistoryReader, LargeEventGate, Limiter, Look, Scan, Tail,
};
use database::{Database, Error};
use document::{DocumentError, ErrorKind};
use query::{Row, large_rows};
use query_language::aggregation::Pipeline;
use tokio::sync::watch;

use super::entry::{self, EntryWriter};
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::mongo_wire::batches;

/// Log entries in a window of a backward read. Most clients want only the newest.
const WINDOW_ENTRIES_MIN: u64 = 4;
const WINDOW_ENTRIES_MAX: u64 = 512;
/// An entry may exceed the document limit, because the filter or projection may remove the excess.
const ENTRY_BYTES_MAX: usize = 128 << 20;

pub(super) struct OplogCursor {
    pub reader: HistoryReader,
    pub direction: Direction,
    /// The log index of the no-op entry that precedes the history, while that entry is due.
    pub beginning: Option<u64>,
    pub output: Output,
    /// Used only with `awaitData`, where a batch may be empty.
    pub gate: LargeEventGate,
}

pub(super) enum Direction {
    Forward { end: u64 },
    Tailing { awaits: bool },
    Backward(Window),
}

/// The history can only be read forward, so a backward read lists the log indexes of one window
/// after another and visits them in reverse.
pub(super) struct Window {
    /// The read covers the log indexes after this one.
    first: u64,
    /// The window holds the log indexes after `start`, up to `end`.
    start: u64,
    end: u64,
    /// How far the window has been listed.
    listed: u64,
    indexes: Vec<u64>,
}

/// Applies the filter, `skip` and the projection.
pub(super) struct Output {
    pub pipeline: Pipeline,
    pub skip: u64,
    pub ready: Option<RawDocumentBuf>,
}

impl Window {
    pub(super) fn new(first: u64, end: u64) -> Window {
        Window {
            first,
            start: end,
            end,
            listed: end,
            indexes: Vec::new(),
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

    /// Lists the window's entries in the next chunk.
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
        // The first chunk of a large record is enough to list it.
        self.listed = scan.chunk.next.at.after.max(self.listed + 1);
        Ok(())
    }
}

impl Output {
    fn push(&mut self, entry: RawDocumentBuf) -> Result<(), Error> {
        let passed = self
            .pipeline
            .run(Box::new(std::iter::once(Ok(entry))))
            .next();
        match passed.transpose()? {
            Some(_) if self.skip > 0 => self.skip -= 1,
            passed => self.ready = passed,
        }
        Ok(())
    }
}

impl OplogCursor {
    /// Does a bounded amount of work.
    fn step(&mut self, database: &Database) -> Result<Look, Error> {
        let has_advanced = match &mut self.direction {
            Direction::Forward { end } => {
                let end = *end;
                self.push_beginning()? || self.scan_up_to(database, end)?
            }
            Direction::Tailing { .. } => {
                self.reader.skip(database, 0);
                if !self.push_beginning()? {
                    return self.scan(database, u64::MAX);
                }
                true
            }
            Direction::Backward(window) if window.listed < window.end => {
                window.list(database, &mut self.reader).map(|()| true)?
            }
            Direction::Backward(window) => match window.indexes.pop() {
                Some(index) => {
                    self.reader.seek(index - 1);
                    self.scan_up_to(database, index)?
                }
                None => window.move_back() || self.push_beginning()?,
            },
        };
        Ok(if has_advanced {
            Look::ReadOn
        } else {
            Look::UpToDate
        })
    }

    fn push_beginning(&mut self) -> Result<bool, Error> {
        let Some(since) = self.beginning.take() else {
            return Ok(false);
        };
        let entry = entry::beginning(since)?;
        batches::long(true, || self.output.push(entry)).map(|()| true)
    }

    /// Like [`Self::scan`] for a cursor that cannot wait: missing history is an error, not its end.
    fn scan_up_to(&mut self, database: &Database, end: u64) -> Result<bool, Error> {
        let has_more = self.reader.after() < end;
        if has_more && self.scan(database, end)? == Look::UpToDate {
            return Err(self.reader.lost(database));
        }
        Ok(has_more)
    }

    /// Scans one chunk until an entry matches or `end` is passed.
    fn scan(&mut self, database: &Database, end: u64) -> Result<Look, Error> {
        let Some(mut scan) = self.reader.read(database)? else {
            return Ok(Look::UpToDate);
        };
        if scan.chunk.is_fragment {
            if self.awaits() && !self.gate.admits(scan.chunk.record_bytes()) {
                return Ok(Look::Throttled);
            }
            if !self.awaits() && scan.chunk.record_bytes() > large_rows::SMALL_BYTES_MAX {
                // The holder of a lease may need this turn.
                scan.turn = None;
                large_rows::admit(scan.chunk.record_bytes())?;
            }
            self.reader.take_turn(&mut scan)?;
        }
        let entries = scan.chunk.after(self.reader.after()).iter();
        for fed in entries.take_while(|fed| fed.index <= end) {
            batches::long(true, || self.push_entry(database, &scan, fed))?;
            if self.output.ready.is_some() || scan.chunk.is_fragment {
                self.reader.seek(fed.index);
                return Ok(Look::ReadOn);
            }
        }
        self.reader.advance(&scan.chunk);
        Ok(Look::ReadOn)
    }

    /// Builds the entry that starts with `fed`, reading the rest of its record if it is large.
    fn push_entry(
        &mut self,
        database: &Database,
        scan: &Scan,
        fed: &FedEntry,
    ) -> Result<(), Error> {
        let mut rest = self.reader.rest_of_record(database, &scan.chunk)?;
        let mut writer = EntryWriter::new(fed, rest.is_some());
        writer.push(fed)?;
        let mut oversized = None;
        while let Some(chunk) = rest {
            if writer.bytes() > DOCUMENT_BYTES_MAX && oversized.is_none() {
                oversized = Some(database.changes.quotas.oversized_entry.acquire_blocking()?);
            }
            if writer.bytes() > ENTRY_BYTES_MAX {
                return Err(DocumentError::new(ErrorKind::BsonObjectTooLarge,
                    format!(
                        "the oplog entry at log index {} exceeds {ENTRY_BYTES_MAX} bytes; use a change stream",
                        fed.index
                    ),).into());
            }
            chunk.after(0).iter().try_for_each(|fed| writer.push(fed))?;
            rest = self.reader.rest_of_record(database, &chunk)?;
        }
        self.output.push(writer.finish(fed)?)
    }
}

impl Tail for OplogCursor {
    fn look(&mut self) -> Result<Look, Error> {
        let database = self.reader.database()?;
        if self.output.ready.is_some() {
            return Ok(Look::Ended);
        }
        let look = self.step(&database)?;
        Ok(if self.output.ready.is_some() {
            Look::Ended
        } else {
            look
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
