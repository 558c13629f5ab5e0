//! What a cursor reads that has no end.

use std::time::Duration;

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use query::{InterruptReason, Owner, QueryError, Row};
use tokio::sync::watch;

use super::{LargeEventGate, Limiter, admit};
use crate::cursors::Control;
use crate::{Database, Error};

/// How far a look for the next row has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Look {
    /// There is a row, or there will never be another.
    Ended,
    /// None in what was read, and there is more to read.
    ReadOn,
    /// None in all that there is by now.
    UpToDate,
    /// The next row needs a permit from [`Tail::gate`].
    Throttled,
}

/// Rows of a tailable cursor, which later writes extend.
pub trait Tail: Send {
    /// Looks for the next row, through a bounded part of the history.
    fn look(&mut self) -> Result<Look, Error>;

    /// The row that [`Tail::look`] has found.
    fn take(&mut self) -> Option<Row>;

    /// Whether there will be more.
    fn goes_on(&self) -> bool;

    /// Whether a batch waits for the first row.
    fn awaits(&self) -> bool;

    /// Whether a batch may be given a time to wait.
    fn accepts_await_time(&self) -> bool {
        true
    }

    /// Releases what an idle cursor must not hold, such as a snapshot.
    fn suspend(&mut self) {}

    /// The client's limit on threads, if the next look may be expensive; see [`super::admit`].
    fn limiter(&self) -> Option<Limiter>;

    /// Whether the next look is cheap enough for a worker thread.
    fn is_near(&self) -> bool {
        self.limiter().is_none()
    }

    /// A counter, and the value that it exceeds once another look may find a row.
    fn news(&mut self) -> (&mut watch::Receiver<u64>, u64);

    /// The limit on large rows, if the source has one.
    fn gate(&mut self) -> Option<&mut LargeEventGate> {
        None
    }

    /// The client gets this row.
    fn give(&mut self, _row: &RawDocument) {}

    /// From where the client can go on after this batch, where rows say that; `waits` if one was taken that it did
    /// not get.
    fn resume_token(&mut self, _waits: bool) -> Option<RawDocumentBuf> {
        None
    }
}

/// Returns once there is a row, or the time is up. Fails when the cursor or the command is killed.
pub async fn await_rows(
    database: &Database,
    tail: &mut dyn Tail,
    control: &Control,
    patience: Duration,
) -> Result<(), Error> {
    let give_up = database.runtime.now() + patience;
    let mut rest = Duration::ZERO;
    loop {
        let admitted = admit(tail.limiter()).await?;
        let look = database
            .runtime
            .blocking(admitted.is_some(), || tail.look())?;
        drop(admitted);
        if control.reason() == Some(InterruptReason::Killed) {
            return Err(QueryError::Interrupted(InterruptReason::Killed).into());
        }
        match (look, tail.gate()) {
            (Look::Throttled, Some(gate)) => gate.acquire().await?,
            (Look::ReadOn | Look::UpToDate, Some(gate)) => drop(gate.take()),
            _ => {}
        }
        if look == Look::Ended || database.runtime.now() >= give_up {
            return Ok(());
        }
        if look == Look::UpToDate {
            let (applied, known) = tail.news();
            let news = async {
                if !rest.is_zero() {
                    database.runtime.sleep(rest).await;
                }
                drop(applied.wait_for(|applied| *applied > known).await);
            };
            tokio::select! {
                biased;
                () = news => rest = database.changes.rest(),
                () = control.killed() => {}
                () = database.runtime.sleep_until(give_up) => {}
            }
        }
    }
}
