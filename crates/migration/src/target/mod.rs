//! The target cluster. A process writes to it only while it holds the migration's lease.

pub(crate) mod checkpoint;
mod definitions;
pub(crate) mod lease;
pub(crate) mod pool;
mod search_indexes;
mod writes;

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use bson::raw::cstr;
use bson::{Binary, RawDocument, RawDocumentBuf, doc, rawdoc};
use client::{Client, ClientError, integer};
use document::validate::{NESTING_MAX, well_formed};
use parking_lot::Mutex;
use state_machine::Namespace;

use crate::change::{Id, Position};
use crate::definition::{Definition, Stage, index_name};
use crate::endpoints::{Record, Target, Writes};
use crate::progress::Progress;
use crate::{Error, Result};
use checkpoint::Checkpoint;
use lease::Lease;
use pool::Pool;
use writes::Batch;

/// The collection in the `admin` database that holds the migration's state.
pub(crate) const STATE_COLLECTION: &str = "cstore_migration";
const NAMESPACE_NOT_FOUND: i32 = 26;
const NAMESPACE_EXISTS: i32 = 48;
/// A batch whose transaction takes longer than this is split. The target aborts a transaction after
/// 60 s, and would do so at every retry of the same batch.
const TRANSACTION_TIME_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Cluster<'a> {
    pub pool: &'a Pool,
    pub lease: &'a Lease<'a>,
    progress: &'a Progress<'a>,
    transaction_number: AtomicI64,
    /// The errors of failed index builds, by collection and index name. These builds are not
    /// retried before the cut-over.
    failed_builds: Mutex<BTreeMap<(Namespace, String), String>>,
}

/// Whether the name belongs to a view, or to a collection with documents.
pub(crate) fn is_occupied(pool: &Pool, namespace: &Namespace) -> Result<bool> {
    let Namespace {
        database,
        collection,
    } = namespace;
    let view =
        rawdoc! { "listCollections": 1, "filter": { "name": &**collection, "type": "view" } };
    let any = rawdoc! { "find": &**collection, "limit": 1, "projection": { "_id": 1 } };
    Ok(!pool.all(database, &view)?.is_empty() || !pool.all(database, &any)?.is_empty())
}

/// All collections and views.
pub(crate) fn namespaces(pool: &Pool) -> Result<Vec<Namespace>> {
    let reply = pool.run("admin", &rawdoc! { "listDatabases": 1, "nameOnly": true })?;
    let mut found = Vec::new();
    for row in
        document::raw::members(reply.get_array("databases")?).filter_map(|it| it.as_document())
    {
        let database = row.get_str("name")?;
        if !matches!(database, "config" | "local") {
            for row in pool.all(
                database,
                &rawdoc! { "listCollections": 1, "nameOnly": true },
            )? {
                found.push(Namespace::new(database, row.get_str("name")?));
            }
        }
    }
    Ok(found)
}

impl<'a> Cluster<'a> {
    pub fn new(pool: &'a Pool, lease: &'a Lease<'a>, progress: &'a Progress<'a>) -> Self {
        Cluster {
            pool,
            lease,
            progress,
            transaction_number: AtomicI64::new(0),
            failed_builds: Mutex::default(),
        }
    }

    /// Sends a retryable write.
    fn send(&self, batch: &Batch<'_>, allows_duplicates: bool) -> Result<()> {
        self.lease.check()?;
        let statements = Some((batch.sequence, &batch.statements[..]));
        let database = &batch.namespace.database;
        let reply = self
            .pool
            .with(|client| client.write(database, &batch.command, statements))
            .map_err(|error| batch.explain(error.into()))?;
        batch.check(&reply, allows_duplicates)
    }

    fn in_transaction(&self, number: i64, mut command: RawDocumentBuf) -> RawDocumentBuf {
        command.append(
            cstr!("lsid"),
            rawdoc! { "id": Binary::from(self.lease.owner) },
        );
        command.append(cstr!("txnNumber"), number);
        command.append(cstr!("autocommit"), false);
        command
    }

    fn run_transaction(
        &self,
        client: &mut Client,
        number: i64,
        advance: RawDocumentBuf,
        writes: &[(&Namespace, Writes)],
    ) -> Result<()> {
        let connection = client.primary()?;
        let failed = |error: ClientError| match error {
            ClientError::Command { code, .. } if pool::is_too_large(code) => Error::TooLarge,
            other => other.into(),
        };
        let started = Instant::now();
        let mut first = self.in_transaction(number, advance);
        first.append(cstr!("startTransaction"), true);
        check_owner(&connection.run("admin", first)?)?;
        for mut batch in writes
            .iter()
            .flat_map(|(namespace, it)| writes::all(namespace, it))
        {
            if started.elapsed() > TRANSACTION_TIME_MAX {
                return Err(Error::TooLarge);
            }
            batch.command = self.in_transaction(number, batch.command);
            let statements = Some((batch.sequence, &batch.statements[..]));
            let reply =
                connection.run_batch(&batch.namespace.database, batch.command.clone(), statements);
            batch.check(&reply.map_err(|it| batch.explain(failed(it)))?, false)?;
        }
        let commit = self.in_transaction(number, rawdoc! { "commitTransaction": 1 });
        connection.run("admin", commit).map(drop).map_err(failed)
    }
}

fn check_owner(reply: &RawDocument) -> Result<()> {
    match (integer(reply, "n"), reply.get_array("writeErrors")) {
        (Some(1), _) => Ok(()),
        (_, Ok(errors)) => {
            let message = errors.get_document(0)?.get_str("errmsg")?;
            Err(Error::Unavailable(format!(
                "target: cannot save the checkpoint: {message}"
            )))
        }
        _ => Err(Error::Superseded),
    }
}

impl Target for Cluster<'_> {
    fn position(&self) -> Result<Position> {
        let checkpoint = Checkpoint::load(self.pool)?;
        checkpoint
            .filter(|it| it.owner == self.lease.owner)
            .ok_or(Error::Superseded)?
            .position()
    }

    fn records(&self) -> Result<BTreeMap<Namespace, Record>> {
        Ok(checkpoint::records(self.pool)?.into_iter().collect())
    }

    fn save_record(&self, namespace: &Namespace, record: Option<&Record>) -> Result<()> {
        self.lease.check()?;
        checkpoint::save_record(self.pool, namespace, record)
    }

    fn is_occupied(&self, namespace: &Namespace) -> Result<bool> {
        is_occupied(self.pool, namespace)
    }

    fn create(&self, definition: &Definition) -> Result<()> {
        let namespace = &definition.namespace;
        match self.command(namespace, "create", definition.options_at(Stage::Copying))? {
            // The name was just freed, so `NamespaceExists` means that the command succeeded and
            // was then retried.
            Ok(())
            | Err(ClientError::Command {
                code: NAMESPACE_EXISTS,
                ..
            }) => Ok(()),
            Err(error) => Err(Error::Failed(format!(
                "cannot create {namespace} on the target: {error}"
            ))),
        }
    }

    fn drop_collection(&self, namespace: &Namespace) -> Result<()> {
        self.failed_builds
            .lock()
            .retain(|(of, _), _| of != namespace);
        Ok(self.command(namespace, "drop", doc! {})??)
    }

    fn rename(&self, from: &Namespace, to: &Namespace) -> Result<()> {
        self.lease.check()?;
        let command = rawdoc! { "renameCollection": from.to_string(), "to": to.to_string() };
        Ok(self
            .pool
            .with(|client| client.run_once("admin", &command, NAMESPACE_NOT_FOUND))?)
    }

    fn define(&self, definition: &Definition, stage: Stage) -> Result<()> {
        self.change_definition(definition, stage)
    }

    fn drop_indexes(&self, namespace: &Namespace, keep: Option<&Definition>) -> Result<bool> {
        let mut indexes = self
            .describe(namespace)?
            .map(|it| it.indexes)
            .unwrap_or_default();
        indexes
            .retain(|index| keep.is_none_or(|it| definitions::named(&it.indexes, index).is_none()));
        for index in &indexes {
            self.drop_index(namespace, index_name(index))?;
        }
        Ok(!indexes.is_empty())
    }

    fn insert(&self, namespace: &Namespace, documents: &[&RawDocument]) -> Result<()> {
        // End the batch at each malformed document. An unordered insert would continue after
        // rejecting it, and the document would lose its place in the natural order once it is
        // fixed.
        for run in documents.split_inclusive(|it| well_formed(it, NESTING_MAX).is_err()) {
            let run = run.iter().map(|&it| it.to_owned());
            writes::inserts(namespace, run).try_for_each(|batch| self.send(&batch, true))?;
        }
        Ok(())
    }

    fn existing(&self, namespace: &Namespace, ids: &[Id]) -> Result<HashSet<Id>> {
        let find = rawdoc! {
            "find": &*namespace.collection,
            "filter": Id::filter(ids),
            "projection": { "_id": 1 },
            "batchSize": ids.len() as i64 + 1,
        };
        let found = self.pool.all(&namespace.database, &find)?;
        Ok(found.iter().filter_map(|it| Id::of(it)).collect())
    }

    fn write(&self, namespace: &Namespace, writes: &Writes) -> Result<()> {
        writes::all(namespace, writes).try_for_each(|batch| self.send(&batch, false))
    }

    fn commit(&self, writes: &[(&Namespace, Writes)], position: &Position) -> Result<()> {
        let advance = Checkpoint::advance(self.lease.owner, position)?;
        if writes.is_empty() {
            return check_owner(&self.pool.run("admin", &advance)?);
        }
        let number = self.transaction_number.fetch_add(1, Ordering::Relaxed) + 1;
        let result = self
            .pool
            .with(|client| self.run_transaction(client, number, advance, writes));
        if result.is_err() {
            // Abort the transaction to release its locks. The failure may have ended it already.
            let abort = self.in_transaction(number, rawdoc! { "abortTransaction": 1 });
            let _ = self.pool.run("admin", &abort);
        }
        result
    }
}
