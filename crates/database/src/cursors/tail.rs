//! The source of a tailable cursor.

use std::time::Duration;

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use query::{InterruptReason, Owner, QueryError, Row};
use tokio::sync::watch;

use super::{LargeEventGate, Limiter, admit};
use crate::cursors::Control;
use crate::topology::Kind;
use crate::{Database, Error, read_point};

/// The outcome of one step of the search for the next row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Look {
    /// A row is ready, or the source is exhausted.
    Ended,
    /// No row yet, and there is more to read.
    ReadOn,
    /// No row, and everything available has been read.
    UpToDate,
    /// The next row needs a permit from [`Tail::gate`].
    Throttled,
}

/// Rows of a tailable cursor, which later writes extend.
pub trait Tail: Send {
    /// Searches a bounded part of the source for the next row.
    fn look(&mut self) -> Result<Look, Error>;

    /// Takes the row that [`Tail::look`] has found.
    fn take(&mut self) -> Option<Row>;

    /// Whether more rows may follow.
    fn goes_on(&self) -> bool;

    /// Whether a batch waits for its first row (`awaitData`).
    fn awaits(&self) -> bool;

    /// Whether a batch accepts an await timeout.
    fn accepts_await_time(&self) -> bool {
        true
    }

    /// Releases what an idle cursor must not hold, such as a snapshot.
    fn suspend(&mut self) {}

    /// The client's limit on threads, if the next call of `look` may be expensive; see
    /// [`super::admit`].
    fn limiter(&self) -> Option<Limiter>;

    /// Whether the next call of `look` is cheap enough to run on an async worker thread.
    fn is_near(&self) -> bool {
        self.limiter().is_none()
    }

    /// Returns a counter to wait on, and a threshold. `look` may find another row once the counter
    /// exceeds the threshold.
    fn news(&mut self) -> (&mut watch::Receiver<u64>, u64);

    /// The limit on large rows, if the source has one.
    fn gate(&mut self) -> Option<&mut LargeEventGate> {
        None
    }

    /// Records that this row is delivered to the client.
    fn give(&mut self, _row: &RawDocument) {}

    /// The token from which the client can resume after this batch, if the source has tokens.
    /// `waits` is true if a row was taken but not delivered.
    fn resume_token(&mut self, _waits: bool) -> Option<RawDocumentBuf> {
        None
    }
}

/// Fails on a member that was removed from the replica set. Such a member receives no more writes,
/// so a tailable cursor would return empty batches forever; the error makes the client resume on
/// another member.
pub(super) fn check_not_removed(database: &Database) -> Result<(), Error> {
    let view = database.topology.view();
    if view.kind == Kind::Removed {
        return Err(read_point::not_readable(&view));
    }
    Ok(())
}

/// Waits until a row is ready or `patience` has elapsed. Fails when the cursor or the command is
/// killed, or this member is removed.
pub async fn await_rows(
    database: &Database,
    tail: &mut dyn Tail,
    control: &Control,
    patience: Duration,
) -> Result<(), Error> {
    let give_up = database.runtime.now() + patience;
    let mut rest = Duration::ZERO;
    loop {
        check_not_removed(database)?;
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
            let removed = async {
                let mut views = database.topology.subscribe();
                drop(views.wait_for(|view| view.kind == Kind::Removed).await);
            };
            tokio::select! {
                biased;
                () = news => rest = database.changes.rest(),
                () = control.killed() => {}
                () = removed => {}
                () = database.runtime.sleep_until(give_up) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Poll;

    use consensus::MembershipChange;
    use query_language::Context;

    use super::*;
    use crate::change_streams::{ChangeStream, Scope, StreamOptions};
    use crate::cursors::{OpenCursor, Opener, Source};
    use crate::tests_cluster::with_cluster;
    use crate::{Caller, ErrorKind, OperationContext, Uninterrupted};

    #[test]
    fn a_tailable_cursor_fails_when_its_member_is_removed() {
        with_cluster(|members| {
            let database = members.all[2].database.clone();
            members.tick_until(|_| database.topology.view().is_readable().then_some(()));
            let mut context = OperationContext::new(&database, &Uninterrupted);
            context.read_concern.allows_follower = true;
            let (options, evaluation) = (StreamOptions::new(Scope::Cluster), Context::none());
            let open = pin!(ChangeStream::open(&context, options, &[], &evaluation));
            let Poll::Ready(Ok(mut stream)) = members.drive(open) else {
                panic!("a secondary serves streams");
            };
            let control = Control::new(database.runtime.clone());
            let is_removal = |error: Error| matches!(error.kind(), ErrorKind::Recovering(_));
            {
                let patience = Duration::from_secs(600);
                let mut waiting = pin!(await_rows(&database, &mut stream, &control, patience));
                assert!(members.drive(waiting.as_mut()).is_pending());
                let removal = MembershipChange::Remove(database.node.status().id);
                members.all[0]
                    .node
                    .change_membership(removal, Box::new(drop));
                members.tick_until(|_| database.node.status().removed.then_some(()));
                let outcome = members.drive(waiting).map(|it| it.map_err(is_removal));
                assert_eq!(outcome, Poll::Ready(Err(true)));
            }
            // A tailable cursor without `awaitData` never waits, so `check_resumable` must report
            // the removal too.
            let source = || Ok::<_, Error>(Source::Tail(Box::new(stream)));
            let opener = Opener {
                client: Uninterrupted.client_id(),
                connection: 1,
            };
            let cursor = OpenCursor::open(String::new(), source, None, control, opener, 0)
                .expect("it opens");
            assert!(cursor.check_resumable(&context, 1).is_err_and(is_removal));
        });
    }
}
