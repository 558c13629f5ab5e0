//! The cursors that are kept between batches, by id and by session.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use node::{MemoryBudget, Node};
use parking_lot::Mutex;
use query::PlanSummary;
use query_language::resources::MemoryPool;
use tokio::sync::Semaphore;

use super::budget::CursorBudget;
use super::{Control, OpenCursor, Source};
use crate::limits::CURSOR_TIMEOUT;
use crate::{Error, ErrorKind, Principal, Runtime};

/// The limit on spooled rows across all cursors. Further rows stay in memory and are charged in
/// full.
const SPOOLED_ROWS_MAX: usize = 128;

/// An open cursor, for diagnostics.
pub struct CursorAge {
    /// The id that `killCursors` takes.
    pub id: i64,
    /// `database.collection`.
    pub namespace: String,
    /// The time since its first batch.
    pub age: Duration,
}

/// A cursor between two batches, for `$currentOp`.
pub struct IdleCursor {
    /// Its id, namespace and age.
    pub opened: CursorAge,
    /// The time since its last batch.
    pub idle: Duration,
    /// The session that it belongs to.
    pub session: Option<Vec<u8>>,
    /// See [`OpenCursor::command_prefix`].
    pub command_prefix: Option<Arc<[u8]>>,
    /// The plan of its query.
    pub plan: Option<PlanSummary>,
    /// The number of batches so far.
    pub batches_returned: u64,
    /// The number of rows in those batches.
    pub rows_returned: u64,
    /// Whether it is exempt from the idle timeout.
    pub no_timeout: bool,
    /// Whether it stays open after its last row.
    pub is_tailable: bool,
    /// Whether its batches wait for rows.
    pub awaits_data: bool,
}

/// A cursor checked out by a command. It is closed on drop unless it is returned to the table.
pub struct TakenCursor<'a> {
    /// The cursor; `None` once it has been returned to the table.
    cursor: Option<Box<OpenCursor>>,
    cursors: &'a Cursors,
    id: i64,
}

impl TakenCursor<'_> {
    /// Returns the cursor to the table for the next batch.
    pub fn give_back(mut self) {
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
    /// Checked out by a command.
    InUse {
        control: Arc<Control>,
        owner: Option<Principal>,
        session: Option<Vec<u8>>,
    },
}

impl Slot {
    fn owner(&self) -> Option<&Principal> {
        match self {
            Slot::Idle(cursor) => cursor.owner.as_ref(),
            Slot::InUse { owner, .. } => owner.as_ref(),
        }
    }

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
    /// An index of (session id, cursor id), so that ending a session or transaction does not scan
    /// all cursors.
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
pub struct Cursors {
    runtime: Runtime,
    open: Mutex<Table>,
    hasher: RandomState,
    issued: AtomicU64,
    timed_out: AtomicU64,
    timeout_ms: AtomicI64,
    pub(super) budget: CursorBudget,
    /// Permits for the files of spooled rows. They are separate from the permits for spooled
    /// messages, so that idle cursors cannot exhaust those.
    pub(super) spool_files: Arc<Semaphore>,
}

impl Cursors {
    pub(crate) fn new(
        memory: MemoryBudget,
        query_memory: Arc<MemoryPool>,
        runtime: Runtime,
    ) -> Self {
        Cursors {
            runtime,
            open: Mutex::default(),
            hasher: RandomState::new(),
            issued: AtomicU64::new(0),
            timed_out: AtomicU64::new(0),
            timeout_ms: AtomicI64::new(CURSOR_TIMEOUT.as_millis() as i64),
            budget: CursorBudget::new(memory, query_memory),
            spool_files: Arc::new(Semaphore::new(SPOOLED_ROWS_MAX)),
        }
    }

    /// The number of open cursors.
    pub fn count(&self) -> usize {
        self.open.lock().slots.len()
    }

    /// The oldest query cursor that is between two batches. Tailable cursors are left out, because
    /// they keep no old versions.
    pub fn oldest_query(&self) -> Option<CursorAge> {
        let open = self.open.lock();
        let queries = open.slots.iter().filter_map(|(id, slot)| match slot {
            Slot::Idle(cursor) if matches!(cursor.source, Source::Rows(_)) => {
                Some((cursor.kept?, *id, &cursor.namespace))
            }
            _ => None,
        });
        queries.min().map(|(kept, id, namespace)| CursorAge {
            id,
            namespace: namespace.clone(),
            age: self.runtime.since(kept),
        })
    }

    /// The idle cursors of the owners that `is_wanted` selects, in no particular order.
    pub fn idle(&self, is_wanted: impl Fn(Option<&Principal>) -> bool) -> Vec<IdleCursor> {
        let open = self.open.lock();
        let now = self.runtime.now();
        let idle = open.slots.iter().filter_map(|(id, slot)| match slot {
            Slot::Idle(cursor) if is_wanted(slot.owner()) => Some(IdleCursor {
                opened: CursorAge {
                    id: *id,
                    namespace: cursor.namespace.clone(),
                    age: now.saturating_duration_since(cursor.kept?),
                },
                idle: now.saturating_duration_since(cursor.used?),
                session: cursor.session.clone(),
                command_prefix: cursor.command_prefix.clone(),
                plan: cursor.control.plan(),
                batches_returned: cursor.batches_returned,
                rows_returned: cursor.rows_returned,
                no_timeout: cursor.no_timeout,
                is_tailable: cursor.is_tail(),
                awaits_data: cursor.accepts_await_time(),
            }),
            _ => None,
        });
        idle.collect()
    }

    /// The bytes in use in the `cursors` part of the memory budget.
    pub fn small_bytes(&self) -> usize {
        self.budget.small_bytes()
    }

    /// How long a cursor may be idle, in milliseconds.
    pub fn timeout_ms(&self) -> i64 {
        self.timeout_ms.load(Ordering::Relaxed)
    }

    /// Sets the idle timeout, also for open cursors. As in MongoDB, a negative one acts like 0.
    pub fn set_timeout_ms(&self, timeout_ms: i64) {
        self.timeout_ms.store(timeout_ms, Ordering::Relaxed);
    }

    /// The number of cursors that have timed out since startup.
    pub fn timed_out(&self) -> u64 {
        self.timed_out.load(Ordering::Relaxed)
    }

    /// Keeps a suspended cursor for later batches and returns its id.
    pub fn keep(&self, mut cursor: OpenCursor) -> i64 {
        assert!(cursor.charge.is_some(), "an idle cursor is charged");
        let mut open = self.open.lock();
        cursor.used = Some(self.runtime.now());
        cursor.kept = cursor.used;
        loop {
            let serial = self.issued.fetch_add(1, Ordering::Relaxed);
            // Cursor ids must be positive and not guessable.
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

    /// Whether the cursor is idle and tailable, so that the time limit of its next batch is an
    /// await timeout rather than a deadline.
    pub fn awaits_rows(&self, id: i64) -> bool {
        let open = self.open.lock();
        matches!(open.slots.get(&id), Some(Slot::Idle(cursor)) if cursor.is_tail())
    }

    /// The owner of a cursor; the outer `None` if there is no such cursor.
    pub fn owner(&self, id: i64) -> Option<Option<Principal>> {
        Some(self.open.lock().slots.get(&id)?.owner().cloned())
    }

    /// Checks out a cursor for one batch.
    pub fn take(&self, id: i64, namespace: &str) -> Result<TakenCursor<'_>, Error> {
        Ok(TakenCursor {
            cursor: Some(self.take_out(id, namespace)?),
            cursors: self,
            id,
        })
    }

    fn take_out(&self, id: i64, namespace: &str) -> Result<Box<OpenCursor>, Error> {
        let mut open = self.open.lock();
        let slot = open.slots.get_mut(&id).ok_or_else(|| not_found(id))?;
        match slot {
            Slot::InUse { .. } => Err(ErrorKind::CursorInUse(format!("cursor id {id} is already in use")).into()),
            Slot::Idle(cursor) if cursor.namespace != namespace => Err(ErrorKind::ForeignCursor(format!(
                    "Requested getMore on namespace '{namespace}', but cursor belongs to a different namespace {}",
                    cursor.namespace
                )).into()),
            Slot::Idle(cursor) => {
                let in_use = Slot::InUse {
                    control: cursor.control.clone(),
                    owner: cursor.owner.clone(),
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
        cursor.used = Some(self.runtime.now());
        let mut open = self.open.lock();
        if let Some(slot) = open.slots.get_mut(&id) {
            *slot = Slot::Idle(cursor);
        }
    }

    /// Closes a cursor. Returns whether it existed.
    pub fn close(&self, id: i64) -> bool {
        // Drop the cursor outside the lock, because its rows may hold a lot of memory.
        let slot = self.open.lock().remove(id);
        if let Some(Slot::InUse { control, .. }) = &slot {
            control.kill();
        }
        slot.is_some()
    }

    /// Closes a session's cursors, and kills any command that is using one.
    pub fn close_session(&self, session: &[u8]) {
        self.close_slots(Some(session), |_| true);
    }

    /// Closes the idle cursors of a transaction that has ended.
    pub fn close_transaction(&self, session: &[u8], number: i64) {
        self.close_idle(Some(session), |cursor| cursor.transaction == Some(number));
    }

    /// Closes the cursors of the sessions that `matches` selects by id and user.
    pub fn close_sessions(&self, matches: impl Fn(&[u8], Option<&Principal>) -> bool) {
        self.close_slots(None, |slot| {
            slot.session()
                .is_some_and(|session| matches(session, slot.owner()))
        });
    }

    /// Closes the cursors whose idle timeout has expired. Called periodically.
    pub fn close_timed_out(&self) {
        let now = self.runtime.now();
        let timeout = Duration::from_millis(self.timeout_ms().try_into().unwrap_or(0));
        let is_expired = |used| now.saturating_duration_since(used) >= timeout;
        let closed = self.close_idle(None, |cursor| {
            !cursor.no_timeout && cursor.used.is_some_and(is_expired)
        });
        self.timed_out.fetch_add(closed, Ordering::Relaxed);
    }

    /// Releases the snapshots of idle cursors whose collection or index was dropped, because those
    /// snapshots would keep the dropped data on disk. The cursors stay, to report the drop to their
    /// clients.
    pub(crate) fn release_dropped(&self, node: &Node) {
        let mut open = self.open.lock();
        // Read the catalog under the lock, so that no cursor in the table was opened on a newer
        // catalog and is mistaken for dropped.
        let catalog = node.reader().catalog();
        let mut released = Vec::new();
        for slot in open.slots.values_mut() {
            if let Slot::Idle(cursor) = slot {
                released.extend(cursor.take_dropped_source(&catalog));
            }
        }
        // Drop the sources outside the lock, because their rows may hold a lot of memory.
        drop(open);
        drop(released);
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
        // Drop the cursors outside the lock, because their rows may hold a lot of memory.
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

fn not_found(id: i64) -> Error {
    ErrorKind::CursorNotFound(format!("cursor id {id} not found")).into()
}
