//! The source of a tailable cursor on a capped collection.
//!
//! The cursor reads the collection itself, always from this member's newest state. It uses a change
//! stream subscription only to be woken when the collection is written.

use std::sync::{Arc, Weak};

use query::{FindRequest, ReadableState, Row, TailStep, TailableFind};
use tokio::sync::watch;

use crate::change_streams::Interest;
use crate::change_streams::subscriptions::Subscription;
use crate::cursors::{Limiter, Look, Quota, Tail};
use crate::{Database, Error, ErrorKind, OperationContext};

/// Follows a capped collection in insertion order.
pub struct CappedTail {
    find: TailableFind,
    database: Weak<Database>,
    subscription: Subscription,
    quota: Arc<Quota>,
    awaits: bool,
    found: Option<Row>,
    /// The log index of the snapshot that the last pass over the collection read.
    read_index: u64,
    /// Whether the last pass has reached the end of the collection.
    is_caught_up: bool,
}

impl CappedTail {
    /// Opens the cursor on `state`. `request` must have passed [`FindRequest::make_tailable`].
    /// Returns `None` if the collection does not exist.
    pub fn open(
        context: &OperationContext<'_>,
        state: &dyn ReadableState,
        request: FindRequest,
        awaits: bool,
    ) -> Result<Option<CappedTail>, Error> {
        let (database, namespace) = (context.database, request.namespace.clone());
        let Some(mut find) = TailableFind::open(state, request)? else {
            return Ok(None);
        };
        find.begin_pass(state)?;
        Ok(Some(CappedTail {
            find,
            database: Arc::downgrade(database),
            subscription: Subscription::new(database, Interest::Collection(namespace)),
            quota: database.changes.quotas.of(context.caller.client_id()),
            awaits,
            found: None,
            read_index: state.as_of(),
            is_caught_up: false,
        }))
    }

    fn begin_pass(&mut self) -> Result<(), Error> {
        let database = self.database.upgrade().ok_or(ErrorKind::ShuttingDown)?;
        let snapshot = database.local_snapshot();
        if let Some(loss) = self.find.source().loss(snapshot.catalog()) {
            return Err(ErrorKind::SourceDropped(loss).into());
        }
        self.read_index = snapshot.as_of();
        Ok(self.find.begin_pass(&snapshot)?)
    }
}

impl Tail for CappedTail {
    fn look(&mut self) -> Result<Look, Error> {
        if self.found.is_some() {
            return Ok(Look::Ended);
        }
        if !self.find.is_in_pass() {
            self.begin_pass()?;
        }
        let step = self.find.step()?;
        self.is_caught_up = matches!(step, TailStep::End);
        Ok(match step {
            TailStep::Row(row) => {
                self.found = Some(row);
                Look::Ended
            }
            TailStep::Skipped => Look::ReadOn,
            TailStep::End => Look::UpToDate,
        })
    }

    fn take(&mut self) -> Option<Row> {
        self.found.take()
    }

    fn goes_on(&self) -> bool {
        true
    }

    fn awaits(&self) -> bool {
        self.awaits
    }

    fn accepts_await_time(&self) -> bool {
        self.awaits
    }

    fn limiter(&self) -> Option<Limiter> {
        let is_idle = self.is_caught_up && *self.subscription.touched.borrow() <= self.read_index;
        (!is_idle).then(|| self.quota.live_threads.clone())
    }

    fn news(&mut self) -> (&mut watch::Receiver<u64>, u64) {
        (&mut self.subscription.touched, self.read_index)
    }

    fn suspend(&mut self) {
        self.find.end_pass();
    }
}
