//! One cursor's position in the change history.
//!
//! A reader gets the chunk at its position, waits for it, or fails with `ChangeStreamHistoryLost`
//! (286). It holds no chunk between reads, so the memory of an idle cursor does not depend on its
//! position.

use std::sync::{Arc, Weak};

use node::HistorySize;
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::chunk::{Chunk, ChunkStart, ReadError, history_lost};
use super::subscriptions::{Interest, Subscription};
use crate::admission::permits::{Limiter, interruptibly};
use crate::cursors::Quota;
use crate::{Database, Error, ErrorKind, OperationContext};

/// Reads the history chunk by chunk.
pub struct HistoryReader {
    position: ChunkStart,
    /// The chunk last read, until the cache evicts it.
    chunk: Weak<Chunk>,
    /// The last log index of the history when the reader was opened.
    opened_at: u64,
    subscription: Subscription,
    quota: Arc<Quota>,
    backfill_rounds: watch::Receiver<u64>,
    /// Set if the last read found its position not yet backfilled: the value of `backfill_rounds`
    /// at that time.
    missing_in_round: Option<u64>,
}

/// A chunk to scan, with the permit that a lagging reader needs for the scan.
pub struct Scan {
    /// The changes.
    pub chunk: Arc<Chunk>,
    /// A permit of the client's `Quota::turns`, held until the scan ends.
    pub turn: Option<OwnedSemaphorePermit>,
}

impl HistoryReader {
    /// Creates a reader that starts after the log index `after`.
    pub fn new(context: &OperationContext<'_>, interest: Interest, after: u64) -> HistoryReader {
        let database = context.database;
        HistoryReader {
            position: ChunkStart::after(after),
            chunk: Weak::new(),
            opened_at: database.node.change_history().until,
            subscription: Subscription::new(database, interest),
            quota: database.changes.quotas.of(context.caller.client_id()),
            backfill_rounds: database.changes.backfill_rounds.subscribe(),
            missing_in_round: None,
        }
    }

    /// Returns the `Database`, or a shutdown error if it no longer exists.
    pub fn database(&self) -> Result<Arc<Database>, Error> {
        self.subscription
            .database
            .upgrade()
            .ok_or_else(|| ErrorKind::ShuttingDown.into())
    }

    /// The last log index that has been read completely.
    pub fn after(&self) -> u64 {
        self.position.at.after
    }

    /// Continues after log index `index`.
    pub fn seek(&mut self, index: u64) {
        self.position = ChunkStart::after(index);
    }

    /// The current position, which may lie within a record.
    pub fn position(&self) -> &ChunkStart {
        &self.position
    }

    /// Returns to an earlier [`HistoryReader::position`].
    pub fn restore(&mut self, position: ChunkStart) {
        self.position = position;
    }

    /// Continues after the chunk that was just read.
    pub fn advance(&mut self, chunk: &Chunk) {
        assert!(
            chunk.covers(self.position.at),
            "history is read without gaps"
        );
        self.position = chunk.next.clone();
    }

    /// Moves past the log index `done`, and then past the entries that are known not to concern
    /// this reader.
    pub fn skip(&mut self, database: &Database, done: u64) {
        let index = self
            .subscription
            .skippable(&database.changes.subscriptions, done.max(self.after()));
        if index > self.after() {
            self.seek(index);
        }
    }

    /// Returns the chunk at the current position; `None` if that part of the history has not been
    /// written or backfilled yet.
    pub fn read(&mut self, database: &Database) -> Result<Option<Scan>, Error> {
        self.missing_in_round = None;
        if let Some(chunk) = self
            .chunk
            .upgrade()
            .filter(|chunk| chunk.covers(self.position.at))
        {
            return Ok(Some(Scan { chunk, turn: None }));
        }
        let is_lagging = self.is_lagging(database, self.after());
        let turn = is_lagging
            .then(|| self.quota.turns.acquire_blocking())
            .transpose()?;
        let round = *self.backfill_rounds.borrow();
        match database.changes.chunk(database, &self.position, is_lagging) {
            Ok(chunk) => {
                self.chunk = chunk.as_ref().map(Arc::downgrade).unwrap_or_default();
                Ok(chunk.map(|chunk| Scan { chunk, turn }))
            }
            Err(ReadError::Failed(failure)) => Err(failure),
            Err(ReadError::Lost) => {
                self.check_retained(database)?;
                self.missing_in_round = Some(round);
                Ok(None)
            }
        }
    }

    /// Acquires the client's scan permit (`Scan::turn`) even if the reader is up to date. Call
    /// before expensive work.
    pub fn take_turn(&self, scan: &mut Scan) -> Result<(), Error> {
        if scan.turn.is_none() {
            scan.turn = Some(self.quota.turns.acquire_blocking()?);
        }
        Ok(())
    }

    /// Returns the next chunk of a large record. `chunk` must end in the middle of that record.
    pub fn rest_of_record(&self, database: &Database, chunk: &Chunk) -> Result<Arc<Chunk>, Error> {
        match database.changes.chunk(database, &chunk.next, true) {
            Ok(Some(next)) => Ok(next),
            Err(ReadError::Failed(failure)) => Err(failure),
            Ok(None) | Err(ReadError::Lost) => Err(self.lost(database)),
        }
    }

    /// Fails with `ChangeStreamHistoryLost` if the position is neither retained nor being
    /// backfilled.
    pub(super) fn check_retained(&self, database: &Database) -> Result<(), Error> {
        let history = database.node.change_history();
        if self.after() < history.since && !history.is_partial {
            return Err(self.lost(database));
        }
        Ok(())
    }

    /// The `ChangeStreamHistoryLost` error for the current position.
    pub fn lost(&self, database: &Database) -> Error {
        history_lost(&format!(
            "the resume point is at log index {}, but the change history starts after {}",
            self.after(),
            database.node.change_history().since
        ))
    }

    /// Returns a counter to wait on, and a threshold. Another read may succeed once the counter
    /// exceeds the threshold.
    pub fn news(&mut self) -> (&mut watch::Receiver<u64>, u64) {
        match self.missing_in_round {
            Some(round) => (&mut self.backfill_rounds, round),
            None => (&mut self.subscription.touched, self.position.at.after),
        }
    }

    /// Implements [`crate::cursors::Tail::limiter`]. If the cursor `has_pipeline`, even a single
    /// row may be expensive, so any unread change requires the limiter.
    pub fn limiter(&self, has_pipeline: bool) -> Option<Limiter> {
        let database = self.subscription.database.upgrade()?;
        let all = &database.changes.subscriptions;
        let after = self.subscription.skippable(all, self.after());
        if self.is_lagging(&database, after) {
            return Some(self.lagging_limiter());
        }
        let has_changes = *self.subscription.touched.borrow() > after;
        ((has_pipeline && has_changes) || all.has_large_entry_after(after))
            .then(|| self.quota.live_threads.clone())
    }

    /// The client's limit on threads for readers that are behind.
    pub fn lagging_limiter(&self) -> Limiter {
        self.quota.lagging_threads.clone()
    }

    fn is_lagging(&self, database: &Database, after: u64) -> bool {
        after < self.opened_at || database.changes.subscriptions.is_lagging(after)
    }
}

/// Waits until the history is `sufficient` or no backfill is pending, and returns its extent.
pub(super) async fn await_backfill(
    database: &Database,
    sufficient: impl Fn(&HistorySize) -> bool,
) -> Result<HistorySize, Error> {
    let mut rounds = database.changes.backfill_rounds.subscribe();
    loop {
        let history = database.node.change_history();
        if !history.is_partial || sufficient(&history) {
            return Ok(history);
        }
        interruptibly(&database.runtime, rounds.changed())
            .await?
            .map_err(|_| ErrorKind::ShuttingDown)?;
    }
}
