//! Expiry in time series collections below feature level 9.
//!
//! The leader searches a snapshot and proposes ordinary deletes of the keys that it found, with the
//! cutoff time in their filter. The search costs two seeks per series and needs no index.

use std::sync::Arc;

use bson::raw::CString;
use bson::{DateTime, RawBson, RawDocumentBuf, rawdoc};
use document::raw;
use query::{FindCursor, FindRequest, Hint, QueryError, ScanDirection};
use state_machine::catalog::time_series::Candidate;
use state_machine::{
    CollectionEntry, Command, CommandError, FEATURE_LEVEL_RESULTS, Image, Operation, Reply,
    Snapshot, Statement, StatementResult, WriteCommand, WriteTerms,
};

use crate::proposals::{propose, unexpected};
use crate::{Database, Error, containment};

/// The maximum number of measurements in one delete command.
const BATCH_MEASUREMENTS: usize = 1_000;

/// The expiry of one collection during one pass.
pub(super) struct Expiry {
    collection: Arc<CollectionEntry>,
    filter: RawDocumentBuf,
    /// The search for expired measurements; `None` once it is exhausted.
    search: Option<FindCursor>,
    /// The expired measurements that the last command did not reach, which the next command
    /// deletes.
    remaining: Vec<RawBson>,
}

impl Expiry {
    pub fn new(
        snapshot: &Snapshot,
        collection: &Arc<CollectionEntry>,
        now_ms: i64,
    ) -> Result<Expiry, Error> {
        let series = collection.time_series().expect("it is a time series");
        let seconds = series.expire_after_seconds.expect("it expires");
        let cutoff = DateTime::from_millis(now_ms.saturating_sub(seconds.saturating_mul(1_000)));
        let filter = if series.time_field.starts_with('$') {
            // A plain filter would read a field name that starts with `$` as an operator, so use
            // `$getField`.
            let time = rawdoc! { "$getField": { "$literal": &*series.time_field } };
            rawdoc! { "$expr": { "$lte": [time, cutoff] } }
        } else {
            let mut filter = RawDocumentBuf::new();
            let name = CString::try_from(&*series.time_field)?;
            filter.append(name, rawdoc! { "$lte": cutoff });
            filter
        };
        let request = FindRequest {
            hint: Some(Hint::Natural(ScanDirection::Forward)),
            is_of_write: true,
            ..FindRequest::new(collection.namespace.clone(), filter.clone())
        };
        Ok(Expiry {
            collection: Arc::clone(collection),
            filter,
            search: Some(query::find(snapshot, request)?),
            remaining: Vec::new(),
        })
    }

    /// Deletes a batch and returns the number of deleted measurements; `None` when this pass is
    /// over.
    pub async fn step(&mut self, database: &Database) -> Result<Option<u64>, Error> {
        let candidates = self.next_batch(database).await?;
        // After an upgrade, the next pass deletes the rest by key ranges.
        let is_upgraded = database.feature_level() >= FEATURE_LEVEL_RESULTS;
        if candidates.is_empty() || is_upgraded || !self.is_current(database) {
            return Ok(None);
        }
        let operation = Operation::Delete {
            filter: self.filter.clone(),
            candidates,
            multi: true,
            image: Image::None,
        };
        let command = Command::Write(WriteCommand {
            namespace: self.collection.namespace.clone(),
            session: None,
            ordered: true,
            now_ms: database.runtime.wall_ms(),
            terms: WriteTerms {
                collection_id: Some(self.collection.id),
                ..WriteTerms::default()
            },
            statements: vec![Statement {
                statement_id: 0,
                operation,
            }],
        });
        let mut result = match propose(database, &command).await? {
            Reply::Write(mut reply) => reply.results.pop().map(|(_, result)| result),
            Reply::Failed(CommandError::CollectionGone { .. }) => return Ok(None),
            other => return Err(unexpected(&other)),
        };
        if let Some(StatementResult::Suspended { done, remaining }) = result {
            // Retry only the measurements that the command did not reach. The next pass finds those
            // that have moved.
            let is_unreached =
                |it: &RawBson| matches!(Candidate::parse(it.as_raw_bson_ref()), Candidate::At(_));
            self.remaining = remaining.into_iter().filter(is_unreached).collect();
            result = Some(*done);
        }
        match result {
            Some(StatementResult::Deleted { n, .. }) => Ok(Some(n)),
            Some(StatementResult::Failed(error)) => Err(error.into()),
            _ => Ok(None),
        }
    }

    async fn next_batch(&mut self, database: &Database) -> Result<Vec<RawBson>, Error> {
        let Some(mut search) = self.search.take_if(|_| self.remaining.is_empty()) else {
            return Ok(std::mem::take(&mut self.remaining));
        };
        let searching = containment::blocking(database, "a TTL pass", move || {
            let mut batch = Vec::new();
            for row in search.by_ref().take(BATCH_MEASUREMENTS) {
                batch.extend(raw::field(&row?, "_id").map(raw::owned));
            }
            Ok::<_, QueryError>((search, batch))
        });
        let (search, batch) = searching.await??;
        self.search = (batch.len() == BATCH_MEASUREMENTS).then_some(search);
        Ok(batch)
    }

    /// False once the collection has been dropped, replaced or given another expiry.
    fn is_current(&self, database: &Database) -> bool {
        let snapshot = database.local_snapshot();
        let current = snapshot.collection(&self.collection.namespace);
        current.is_some_and(|current| {
            current.id == self.collection.id && current.options == self.collection.options
        })
    }
}
