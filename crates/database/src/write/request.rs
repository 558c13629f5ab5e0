//! What a write owes its client, whichever planner it has: confirmed snapshots, and a reply that
//! shows what was applied before an error.

use document::DocumentError;
use query::QueryError;
use state_machine::{Namespace, Snapshot};
use writes::{Bulk, Environment, WriteOutcome};

use super::unconfirmed::Unconfirmed;
use crate::{Database, Error, ErrorKind, OperationContext, read_point};

/// MongoDB's error code for a statement that did not run before the deadline.
const MAX_TIME_EXPIRED: i32 = 50;
/// MongoDB's error code for a transaction that writes to a system collection.
const SYSTEM_COLLECTION_IN_TRANSACTION: i32 = 50791;

/// How much of a request its client could see if it failed now.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Nothing. A transaction's write stays here, because it is not durable before the commit.
    NothingApplied,
    /// Some entries, so the reply is owed even after the deadline.
    PartlyApplied,
    /// The write is the server's own. It reports no partial results, and may change users and roles.
    Internal,
}

/// One write of a request.
pub(crate) struct Request<'a> {
    pub context: &'a OperationContext<'a>,
    progress: Progress,
    pub(super) unconfirmed: Unconfirmed,
}

impl<'a> Request<'a> {
    pub(crate) fn new(context: &'a OperationContext<'a>, progress: Progress) -> Self {
        if progress == Progress::PartlyApplied {
            context.write.promise_answer();
        }
        Request {
            context,
            progress,
            unconfirmed: Unconfirmed::default(),
        }
    }

    /// Records that an entry of the request is applied.
    pub(crate) fn note_applied(&mut self) {
        if self.progress != Progress::Internal {
            self.progress = Progress::PartlyApplied;
            self.context.write.promise_answer();
        }
    }

    /// Runs a planner's `next`. Only a search for candidates can take long enough that the thread's
    /// other tasks must be handed off.
    pub(crate) fn plan<S>(
        &self,
        may_search: bool,
        next: impl FnOnce(&mut Environment<'_>) -> Result<S, QueryError>,
    ) -> Result<S, Error> {
        let database = self.context.database;
        if may_search {
            database.runtime.query(|| with_environment(database, next))
        } else {
            with_environment(database, next)
        }
    }

    /// Fails if the planner's step must not be taken. `is_last` means that it ends the write.
    pub(crate) async fn check_step(&mut self, bulk: &mut Bulk, is_last: bool) -> Result<(), Error> {
        let context = self.context;
        if let Some(transaction) = &context.transaction
            && bulk.has_results()
        {
            transaction.fix_snapshot();
        }
        // An interrupted search may have missed matches.
        if bulk.may_search() && context.caller.is_cut_short() {
            return Err(ErrorKind::Interrupted.into());
        }
        context.write.claim_turn.release_unless_claiming(bulk);
        if is_last {
            return self.unconfirmed.confirm(context.database).await;
        }
        if self.progress == Progress::PartlyApplied && context.is_out_of_time() {
            return Err(ErrorKind::TimeLimit.into());
        }
        Ok(())
    }

    /// Rejects a client's write of users or roles, and a transaction's write of a system collection.
    pub(crate) fn check_access(&self, namespace: &Namespace) -> Result<(), Error> {
        if self.progress != Progress::Internal && namespace.is_about_access() {
            return Err(ErrorKind::AccessCollection.into());
        }
        if self.context.transaction.is_some() && namespace.is_client_system_collection() {
            let message =
                format!("Cannot write to system collection {namespace} within a transaction.");
            return Err(Error::numbered(SYSTEM_COLLECTION_IN_TRANSACTION, message));
        }
        Ok(())
    }

    /// A snapshot to search in, outside transactions.
    pub(super) async fn snapshot(&mut self) -> Result<Snapshot, Error> {
        let database = self.context.database;
        // A snapshot that includes an entry of this request has every write that was acknowledged
        // before the request began. Any other must be confirmed at once if results are owed,
        // because a timeout would leave no time for that.
        let is_confirmed = self.context.write.last_index().is_some();
        if !is_confirmed && self.progress == Progress::PartlyApplied {
            return read_point::leader_snapshot(database).await;
        }
        let snapshot = self.unconfirmed.snapshot(database).await?;
        if is_confirmed {
            self.unconfirmed = Unconfirmed::default();
        }
        Ok(snapshot)
    }

    /// Builds the reply of a write that has ended with `result`.
    pub(crate) fn finish(
        &self,
        mut bulk: Bulk,
        result: Result<(), Error>,
    ) -> Result<WriteOutcome, Error> {
        self.context.write.claim_turn.release();
        match result {
            Ok(()) => {
                let outcome = bulk.outcome();
                if self.progress != Progress::Internal && outcome.errors().next().is_some() {
                    self.context.write.note_refused();
                }
                Ok(outcome)
            }
            Err(failure) if self.progress != Progress::PartlyApplied => Err(failure),
            // Report the applied statements, and an error for those that were not reached.
            Err(failure) if matches!(failure.kind(), ErrorKind::TimeLimit) => {
                let error = DocumentError::location(MAX_TIME_EXPIRED, failure.to_string());
                bulk.give_up(&error.into());
                Ok(bulk.outcome())
            }
            Err(failure) => Err(after_partial_write(failure, self.context.is_retryable)),
        }
    }
}

/// Calls a planner with the leader's clock and ObjectIds.
pub(crate) fn with_environment<T>(
    database: &Database,
    call: impl FnOnce(&mut Environment<'_>) -> Result<T, QueryError>,
) -> Result<T, Error> {
    let mut environment = Environment {
        now_ms: database.runtime.wall_ms(),
        generate_id: &mut || database.runtime.object_id(),
    };
    call(&mut environment).map_err(|error| Error::from(error).before_any_write())
}

/// Adjusts an error that occurred after part of the command was applied. A retry is safe only if
/// the session has recorded that part (`at_most_once`), so otherwise the error is not marked
/// retryable.
fn after_partial_write(mut failure: Error, at_most_once: bool) -> Error {
    failure.nothing_written = false;
    if !at_most_once {
        failure.retry = None;
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Resource;

    /// If the second chunk of an `updateMany` is rejected, a retry would apply the first chunk twice.
    #[test]
    fn an_overload_after_a_partial_write_is_retryable_only_for_retryable_writes() {
        let failure = after_partial_write(Resource::Queue.into(), false);
        assert_eq!(failure.retry, None);
        assert!(!failure.nothing_written);
        let remembered = after_partial_write(Resource::Queue.into(), true);
        assert_eq!(remembered.retry, Some(crate::Retry::Operation));
        assert!(!remembered.nothing_written);
    }
}
