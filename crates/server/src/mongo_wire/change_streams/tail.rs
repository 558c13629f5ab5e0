//! What a cursor reads that has no end.

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use query::Row;
use tokio::sync::watch;

use super::{LargeEventGate, Limiter};
use crate::mongo_wire::failure::Failure;

/// How far a look for the next row has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Look {
    /// There is a row, or there will never be another.
    Ended,
    /// None in what was read, and there is more to read.
    ReadOn,
    /// None in all that there is by now.
    UpToDate,
    /// The next row needs a permit from [`Tail::gate`].
    Throttled,
}

/// Rows that go on as long as somebody writes.
pub(crate) trait Tail: Send {
    /// Looks for the next row, through a bounded part of the history.
    fn look(&mut self) -> Result<Look, Failure>;

    /// The row that [`Tail::look`] has found.
    fn take(&mut self) -> Option<Row>;

    /// Whether there will be more.
    fn goes_on(&self) -> bool;

    /// Whether a batch waits for the first row.
    fn awaits(&self) -> bool;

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
