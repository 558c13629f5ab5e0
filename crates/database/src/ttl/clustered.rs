//! Expiry in clustered collections with `expireAfterSeconds`.
//!
//! Documents whose `_id` is a date are stored in the order in which they expire, so the leader
//! deletes one range of `_id` values after another with an ordinary delete. As in MongoDB, dates
//! before 1970 and other types never expire.

use std::sync::Arc;
use std::time::Duration;

use bson::{DateTime, RawDocumentBuf, rawdoc};
use query::FindRequest;
use query::write::{DeleteStatement, StatementOutcome, WriteOptions, WritePlanner};
use state_machine::{CollectionEntry, CommandError, Snapshot};

use super::BATCH_ENTRIES;
use crate::{Database, Error, ErrorKind, OperationContext, Uninterrupted, containment, write_path};

/// How long a batch waits for a transaction that has locked one of its documents. The next pass
/// tries again.
const BATCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The expiry of one collection during one pass.
pub(super) struct Expiry {
    collection: Arc<CollectionEntry>,
    /// The earliest date that no batch has covered.
    from_ms: i64,
    /// The latest date that had expired when the pass began.
    until_ms: i64,
}

impl Expiry {
    /// One for each collection whose documents expire by `_id`.
    pub fn of_all(database: &Database) -> Vec<Expiry> {
        let (snapshot, now_ms) = (
            database.node.reader().snapshot(),
            database.runtime.wall_ms(),
        );
        let expiring = snapshot.catalog().collections().filter_map(|collection| {
            let seconds = collection.id_expiry_seconds()?;
            Some(Expiry {
                collection: Arc::clone(collection),
                from_ms: 0,
                until_ms: now_ms.saturating_sub(seconds.saturating_mul(1_000)),
            })
        });
        expiring.collect()
    }

    /// Deletes a batch and returns the number of deleted documents; `None` when this pass is over.
    pub async fn step(&mut self, database: &Arc<Database>) -> Result<Option<u64>, Error> {
        let Some(last_ms) = self.end_of_batch(database).await? else {
            return Ok(None);
        };
        if !self.is_current(&database.node.reader().snapshot()) {
            return Ok(None);
        }
        let delete = DeleteStatement {
            filter: between(self.from_ms, last_ms),
            multi: true,
            hint: None,
            collation: None,
        };
        self.from_ms = last_ms + 1;
        let mut options = WriteOptions::new(self.collection.namespace.clone());
        options.terms.collection_id = Some(self.collection.id);
        let context = OperationContext {
            deadline: Some(database.runtime.now() + BATCH_TIMEOUT),
            ..OperationContext::new(database, &Uninterrupted)
        };
        let outcome = write_path::run(&context, WritePlanner::delete(options, vec![delete])).await;
        let error: Error = match outcome.map(|mut outcome| outcome.statements.pop()) {
            Ok(Some(StatementOutcome::Deleted { count })) => return Ok(Some(count)),
            Ok(Some(StatementOutcome::Failed(error))) => error.into(),
            Ok(_) => return Ok(Some(0)),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::Command(CommandError::CollectionGone { .. }) => Ok(None),
            _ if context.is_out_of_time() => Ok(Some(0)),
            _ => Err(error),
        }
    }

    /// The date of the last document of the next batch.
    async fn end_of_batch(&self, database: &Database) -> Result<Option<i64>, Error> {
        let filter = between(self.from_ms, self.until_ms);
        let request = FindRequest {
            sort: Some(rawdoc! { "_id": 1 }),
            ..FindRequest::new(self.collection.namespace.clone(), filter)
        };
        let reader = database.node.reader();
        let searching = containment::blocking(database, "a TTL pass", move || {
            let mut last_ms = None;
            for row in query::find(&reader.snapshot(), request)?.take(BATCH_ENTRIES) {
                last_ms = row?
                    .get_datetime("_id")
                    .ok()
                    .map(DateTime::timestamp_millis);
            }
            Ok::<_, query::QueryError>(last_ms)
        });
        Ok(searching.await??)
    }

    /// False once the collection has been dropped, replaced or given another expiry.
    fn is_current(&self, snapshot: &Snapshot) -> bool {
        let current = snapshot.collection(&self.collection.namespace);
        current.is_some_and(|current| {
            current.id == self.collection.id
                && current.id_expiry_seconds() == self.collection.id_expiry_seconds()
        })
    }
}

fn between(first_ms: i64, last_ms: i64) -> RawDocumentBuf {
    let [first, last] = [first_ms, last_ms].map(DateTime::from_millis);
    rawdoc! { "_id": { "$gte": first, "$lte": last } }
}
