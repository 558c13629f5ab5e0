//! Open cursors of this node: rows that a client fetches batch by batch.
//!
//! A cursor keeps its snapshot readable while it lives, so idle cursors time out. Between batches
//! its scans are suspended and its memory is charged to [`super::cursor_budget`]. A cursor is used
//! by one command at a time.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bson::{Bson, RawDocumentBuf};
use document::validate;
use node::MemoryBudget;
use parking_lot::Mutex;
use query::{Owner, QueryError, Row, large_rows};
use query_language::resources::MemoryPool;
use tokio::sync::Semaphore;

use super::budget::BatchCapacity;
use super::change_streams::{Look, Tail};
use super::control::Control;
use super::cursor_budget::{Charge, CursorBudget, Footprint, Opener};
use super::failure::{Code, Failure};
use super::limits::{CURSOR_TIMEOUT, DOCUMENT_BYTES_MAX, DOCUMENT_OVERHEAD_BYTES};
use super::security::{Login, Ownership};
use super::server::Server;
use super::spool::Spooled;
use document::raw::DocumentWriter;

/// How long a batch looks through changes for one that a client of a tail wants. It then gets an
/// empty batch, and the next one goes on from there.
const SEARCH_TIME: Duration = Duration::from_millis(500);
/// Levels of a row: stages add some to what is stored.
const NESTING_MAX: usize = 1_000;
/// Measured memory of an idle cursor with a trivial query.
const CURSOR_BASE_BYTES: usize = 2_048;
/// Estimated size of a parsed query per byte of its command.
const PARSED_BYTES_PER_BYTE: usize = 4;
/// Spooled rows of all cursors. Beyond this, rows stay in memory and are charged in full.
const SPOOLED_ROWS_MAX: usize = 128;
/// A smaller row is not worth a file.
const SPOOLED_ROW_BYTES_MIN: usize = 256 << 10;

/// Where a cursor's rows come from.
pub(crate) type Rows = Box<dyn Iterator<Item = Result<Row, QueryError>> + Send>;

/// What a cursor reads.
pub(crate) enum Source {
    /// Rows that come to an end.
    Rows(Rows),
    /// Documents that are already in memory.
    Documents(std::vec::IntoIter<RawDocumentBuf>),
    /// Rows that go on as long as somebody writes.
    Tail(Box<dyn Tail>),
}

impl Source {
    /// The next row of a batch that began then.
    fn next(&mut self, control: &Control, began: Instant) -> Result<Option<Row>, Failure> {
        let tail = match self {
            Source::Rows(rows) => return Ok(rows.next().transpose()?),
            Source::Documents(documents) => return Ok(documents.next().map(Row::from)),
            Source::Tail(tail) => tail,
        };
        loop {
            match tail.look()? {
                Look::Ended => return Ok(tail.take()),
                Look::UpToDate | Look::Throttled => return Ok(None),
                // One that comes to an end may be read by a client that wants a single batch.
                Look::ReadOn if tail.awaits() && began.elapsed() >= SEARCH_TIME => return Ok(None),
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
    fn load(self) -> Result<Row, Failure> {
        match self {
            PendingRow::InMemory(row) => Ok(row),
            PendingRow::Spooled(file) => {
                large_rows::admit(file.bytes())?;
                let failed =
                    |error: std::io::Error| Failure::new(Code::InternalError, error.to_string());
                Ok(RawDocumentBuf::from_bytes(file.read_all().map_err(failed)?)?.into())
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
pub(crate) struct OpenCursor {
    /// `database.collection`, as replies name it.
    pub namespace: String,
    pub session: Option<Vec<u8>>,
    pub ownership: Ownership,
    /// The number of the transaction that it is a part of.
    pub transaction: Option<i64>,
    source: Source,
    pending: Option<PendingRow>,
    opener: Opener,
    /// Excludes the scans and the pending row, which are measured when the cursor is suspended.
    footprint: Footprint,
    charge: Option<Charge>,
    /// Rows that may still be given; `None` for all.
    remaining: Option<u64>,
    pub control: Arc<Control>,
    used: Instant,
    pub no_timeout: bool,
    /// What earlier batches left of the time limit the cursor was opened with.
    pub time_left: Option<Duration>,
}

impl OpenCursor {
    /// Opens the source of a command of `command_bytes`.
    pub(crate) fn open(
        namespace: String,
        source: impl FnOnce() -> Result<Source, Failure>,
        limit: Option<u64>,
        control: Arc<Control>,
        opener: Opener,
        command_bytes: usize,
    ) -> Result<Self, Failure> {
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
            ownership: Ownership::default(),
            transaction: None,
            source,
            pending: None,
            remaining: limit,
            control,
            used: Instant::now(),
            no_timeout: false,
            time_left: None,
        })
    }

    /// Prepares the cursor to be idle. Returns false if its client may not hold that much memory.
    #[must_use]
    pub(crate) fn suspend(&mut self, server: &Server) -> bool {
        // Large rows are spooled early, or a few of them would crowd out all other cursors.
        let threshold = server.settings.memory.query_bytes() / 2;
        if let Some(PendingRow::InMemory(row)) = &self.pending
            && row.as_bytes().len() > SPOOLED_ROW_BYTES_MIN
            && server.query_memory.held_bytes() + row.as_bytes().len() > threshold
            && let Some(file) =
                Spooled::try_write(&server.spool, &server.cursors.spool_files, row.as_bytes())
        {
            self.pending = Some(PendingRow::Spooled(file));
        }
        let mut footprint = self.footprint;
        footprint.other_bytes += self.control.suspend_scans();
        footprint.other_bytes += self.pending.as_ref().map_or(0, PendingRow::memory_bytes);
        server
            .cursors
            .budget
            .charge(&mut self.charge, self.opener, footprint)
    }

    /// Writes up to `documents_max` rows into the open array; returns whether there may be more.
    pub(crate) fn fill(
        &mut self,
        writer: &mut DocumentWriter,
        documents_max: Option<u64>,
        capacity: &mut BatchCapacity<'_>,
    ) -> Result<bool, Failure> {
        let (more, change) =
            MemoryPool::measure(|| self.write_rows(writer, documents_max, capacity));
        self.footprint.pooled_bytes = self.footprint.pooled_bytes.saturating_add_signed(change);
        if let Source::Tail(tail) = &mut self.source {
            capacity.reservation.copying.event = tail.gate().and_then(|gate| gate.take());
        }
        more
    }

    fn write_rows(
        &mut self,
        writer: &mut DocumentWriter,
        documents_max: Option<u64>,
        capacity: &mut BatchCapacity<'_>,
    ) -> Result<bool, Failure> {
        let (start, began) = (writer.len(), Instant::now());
        let mut given = 0;
        loop {
            if self.remaining == Some(0) {
                return Ok(false);
            }
            if documents_max.is_some_and(|most| given >= most) {
                return Ok(true);
            }
            let row = match self.pending.take() {
                Some(row) => row.load()?,
                None => match self.source.next(&self.control, began)? {
                    Some(row) => sound(row, &self.namespace)?,
                    None => return Ok(self.goes_on()),
                },
            };
            if row.as_bytes().len() > DOCUMENT_BYTES_MAX + DOCUMENT_OVERHEAD_BYTES {
                return Err(Failure::new(
                    Code::BSONObjectTooLarge,
                    format!(
                        "BSONObj size: {} is invalid: a returned document must not exceed {DOCUMENT_BYTES_MAX} bytes",
                        row.as_bytes().len()
                    ),
                ));
            }
            let bytes = writer.len() - start + row.as_bytes().len();
            // The first row always fits: a document is smaller than a message.
            if !capacity.admits(bytes) && given > 0 {
                // A copy, because a stored row pins its whole block.
                self.pending = Some(PendingRow::InMemory(row.into_document().into()));
                return Ok(true);
            }
            // A first row or a single batch can exceed its reservation. Streams have their own gate.
            if !matches!(&self.source, Source::Tail(tail) if tail.awaits()) {
                large_rows::admit(bytes.saturating_sub(capacity.reservation.held_bytes()))?;
            }
            writer.push_document(&row);
            if let Source::Tail(tail) = &mut self.source {
                tail.give(&row);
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
    /// Whether there may be more though there is nothing now.
    fn goes_on(&self) -> bool {
        matches!(&self.source, Source::Tail(tail) if tail.goes_on())
    }

    /// Whether its rows go on as long as somebody writes.
    pub(crate) fn is_tail(&self) -> bool {
        matches!(self.source, Source::Tail(_))
    }

    /// Whether its next batch may keep a thread busy.
    pub(crate) fn may_be_long(&self) -> bool {
        !matches!(&self.source, Source::Tail(tail) if tail.is_near())
    }

    /// From where a client of changes can go on; `None` of other cursors.
    pub(crate) fn resume_token(&mut self) -> Option<RawDocumentBuf> {
        match &mut self.source {
            Source::Tail(tail) => tail.resume_token(self.pending.is_some()),
            Source::Rows(_) | Source::Documents(_) => None,
        }
    }

    /// What it waits for, if it has nothing to give.
    pub(crate) fn awaited(&mut self) -> Option<&mut dyn Tail> {
        match &mut self.source {
            Source::Tail(tail) if self.pending.is_none() && tail.awaits() => Some(&mut **tail),
            _ => None,
        }
    }
}

/// The row, if a client can read it. One that cannot would end the connection, and nobody would
/// know which document it was.
fn sound(row: Row, namespace: &str) -> Result<Row, Failure> {
    let Err(error) = validate::well_formed(&row, NESTING_MAX) else {
        return Ok(row);
    };
    let id = row.get("_id").ok().flatten();
    let id = id.and_then(|id| Bson::try_from(id).ok());
    let id = id.map_or("none".to_owned(), |id| id.to_string());
    Err(Failure::new(
        Code::InvalidBSON,
        format!(
            "{namespace} contains a document with invalid BSON (_id: {id}): {error}. Replace or delete it by _id; \
             'validate' lists all such documents"
        ),
    ))
}

/// A cursor that a command is pulling rows from. It is closed unless it is given back, however the
/// command ends.
pub(crate) struct TakenCursor<'a> {
    /// `None` once it was given back.
    cursor: Option<Box<OpenCursor>>,
    cursors: &'a Cursors,
    id: i64,
}

impl TakenCursor<'_> {
    /// For the next batch.
    pub(crate) fn give_back(mut self) {
        if let Some(cursor) = self.cursor.take() {
            self.cursors.put_back(self.id, cursor);
        }
    }
}

impl Drop for TakenCursor<'_> {
    fn drop(&mut self) {
        if self.cursor.is_some() {
            self.cursors.close(self.id);
        }
    }
}

impl Deref for TakenCursor<'_> {
    type Target = OpenCursor;

    fn deref(&self) -> &OpenCursor {
        self.cursor
            .as_ref()
            .expect("it is here until it is given back")
    }
}

impl DerefMut for TakenCursor<'_> {
    fn deref_mut(&mut self) -> &mut OpenCursor {
        self.cursor
            .as_mut()
            .expect("it is here until it is given back")
    }
}

enum Slot {
    Idle(Box<OpenCursor>),
    /// A command is pulling rows.
    InUse {
        control: Arc<Control>,
        ownership: Ownership,
        session: Option<Vec<u8>>,
    },
}

impl Slot {
    fn session(&self) -> Option<&[u8]> {
        match self {
            Slot::Idle(cursor) => cursor.session.as_deref(),
            Slot::InUse { session, .. } => session.as_deref(),
        }
    }
}

#[derive(Default)]
struct Table {
    slots: HashMap<i64, Slot>,
    /// Lets a session or transaction end without visiting every cursor.
    by_session: BTreeSet<(Vec<u8>, i64)>,
}

impl Table {
    fn remove(&mut self, id: i64) -> Option<Slot> {
        let slot = self.slots.remove(&id)?;
        if let Some(session) = slot.session() {
            self.by_session.remove(&(session.to_vec(), id));
        }
        Some(slot)
    }
}

/// All cursors of one node.
pub(crate) struct Cursors {
    open: Mutex<Table>,
    hasher: RandomState,
    issued: AtomicU64,
    timed_out: AtomicU64,
    budget: CursorBudget,
    /// Permits for spooled rows. Idle cursors must not use up those of their client's messages.
    spool_files: Arc<Semaphore>,
}

impl Cursors {
    pub(crate) fn new(memory: MemoryBudget, query_memory: Arc<MemoryPool>) -> Self {
        Cursors {
            open: Mutex::default(),
            hasher: RandomState::new(),
            issued: AtomicU64::new(0),
            timed_out: AtomicU64::new(0),
            budget: CursorBudget::new(memory, query_memory),
            spool_files: Arc::new(Semaphore::new(SPOOLED_ROWS_MAX)),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.open.lock().slots.len()
    }

    /// Bytes in use of the memory budget's `cursors` part.
    pub(crate) fn small_bytes(&self) -> usize {
        self.budget.small_bytes()
    }

    pub(crate) fn timed_out(&self) -> u64 {
        self.timed_out.load(Ordering::Relaxed)
    }

    /// Keeps a suspended cursor for later batches and returns its id.
    pub(crate) fn keep(&self, mut cursor: OpenCursor) -> i64 {
        assert!(cursor.charge.is_some(), "an idle cursor is charged");
        let mut open = self.open.lock();
        cursor.used = Instant::now();
        loop {
            let serial = self.issued.fetch_add(1, Ordering::Relaxed);
            // Not guessable, never 0 and never negative.
            let id = (self.hasher.hash_one(serial) >> 1) as i64;
            if id != 0 && !open.slots.contains_key(&id) {
                if let Some(session) = &cursor.session {
                    open.by_session.insert((session.clone(), id));
                }
                open.slots.insert(id, Slot::Idle(Box::new(cursor)));
                return id;
            }
        }
    }

    /// Whether a cursor waits for rows, so that the time of its next batch is no limit.
    pub(crate) fn awaits_rows(&self, id: i64) -> bool {
        let open = self.open.lock();
        matches!(open.slots.get(&id), Some(Slot::Idle(cursor)) if cursor.is_tail())
    }

    /// Whose a cursor is; `None` if there is none of this number.
    pub(crate) fn ownership(&self, id: i64) -> Option<Ownership> {
        self.open.lock().slots.get(&id).map(|slot| match slot {
            Slot::Idle(cursor) => cursor.ownership.clone(),
            Slot::InUse { ownership, .. } => ownership.clone(),
        })
    }

    /// Takes a cursor out for one batch.
    pub(crate) fn take(&self, id: i64, namespace: &str) -> Result<TakenCursor<'_>, Failure> {
        Ok(TakenCursor {
            cursor: Some(self.take_out(id, namespace)?),
            cursors: self,
            id,
        })
    }

    fn take_out(&self, id: i64, namespace: &str) -> Result<Box<OpenCursor>, Failure> {
        let mut open = self.open.lock();
        let slot = open.slots.get_mut(&id).ok_or_else(|| not_found(id))?;
        match slot {
            Slot::InUse { .. } => Err(Failure::new(
                Code::CursorInUse,
                format!("cursor id {id} is already in use"),
            )),
            Slot::Idle(cursor) if cursor.namespace != namespace => Err(Failure::new(
                Code::Unauthorized,
                format!(
                    "Requested getMore on namespace '{namespace}', but cursor belongs to a different namespace {}",
                    cursor.namespace
                ),
            )),
            Slot::Idle(cursor) => {
                let in_use = Slot::InUse {
                    control: cursor.control.clone(),
                    ownership: cursor.ownership.clone(),
                    session: cursor.session.clone(),
                };
                match std::mem::replace(slot, in_use) {
                    Slot::Idle(cursor) => Ok(cursor),
                    Slot::InUse { .. } => {
                        unreachable!("the slot was seen to be idle under the same lock")
                    }
                }
            }
        }
    }

    /// Puts a cursor back after a batch, unless it was killed meanwhile.
    fn put_back(&self, id: i64, mut cursor: Box<OpenCursor>) {
        cursor.used = Instant::now();
        let mut open = self.open.lock();
        if let Some(slot) = open.slots.get_mut(&id) {
            *slot = Slot::Idle(cursor);
        }
    }

    /// Forgets a cursor; whether there was one.
    pub(crate) fn close(&self, id: i64) -> bool {
        // Dropped outside the lock: rows may hold much.
        let slot = self.open.lock().remove(id);
        if let Some(Slot::InUse { control, .. }) = &slot {
            control.kill();
        }
        slot.is_some()
    }

    /// Closes a session's cursors, also one that a command is waiting on: that ends.
    pub(crate) fn close_session(&self, session: &[u8]) {
        self.close_slots(Some(session), |_| true);
    }

    /// Closes those of a transaction that has ended.
    pub(crate) fn close_transaction(&self, session: &[u8], number: i64) {
        self.close_idle(Some(session), |cursor| cursor.transaction == Some(number));
    }

    /// Closes the cursors of the sessions that `matches` selects by id and user.
    pub(crate) fn close_sessions(&self, matches: impl Fn(&[u8], Option<&Login>) -> bool) {
        self.close_slots(None, |slot| {
            let ownership = match slot {
                Slot::Idle(cursor) => &cursor.ownership,
                Slot::InUse { ownership, .. } => ownership,
            };
            slot.session()
                .is_some_and(|session| matches(session, ownership.owner()))
        });
    }

    /// Closes what lay unused for too long. Called from time to time.
    pub(crate) fn close_timed_out(&self) {
        let now = Instant::now();
        let closed = self.close_idle(None, |cursor| {
            !cursor.no_timeout && now - cursor.used >= CURSOR_TIMEOUT
        });
        self.timed_out.fetch_add(closed, Ordering::Relaxed);
    }

    fn close_idle(&self, session: Option<&[u8]>, condition: impl Fn(&OpenCursor) -> bool) -> u64 {
        self.close_slots(
            session,
            |slot| matches!(slot, Slot::Idle(cursor) if condition(cursor)),
        )
    }

    /// Closes the matching cursors, among those of `session` if one is given.
    fn close_slots(&self, session: Option<&[u8]>, condition: impl Fn(&Slot) -> bool) -> u64 {
        let mut open = self.open.lock();
        let mut ids: Vec<i64> = match session {
            Some(session) => {
                let range = (session.to_vec(), 0)..=(session.to_vec(), i64::MAX);
                open.by_session.range(range).map(|(_, id)| *id).collect()
            }
            None => open.slots.keys().copied().collect(),
        };
        ids.retain(|id| open.slots.get(id).is_some_and(&condition));
        // Dropped outside the lock: rows may hold much.
        let closed: Vec<Slot> = ids.into_iter().filter_map(|id| open.remove(id)).collect();
        drop(open);
        for slot in &closed {
            if let Slot::InUse { control, .. } = slot {
                control.kill();
            }
        }
        closed.len() as u64
    }
}

/// Code 43.
pub(crate) fn not_found(id: i64) -> Failure {
    Failure::new(Code::CursorNotFound, format!("cursor id {id} not found"))
}
