//! Runs the operations of a cost run on the leader, and checks what each can tell by itself.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bson::{RawBsonRef, RawDocumentBuf, rawbson, rawdoc};
use database::pipeline_output::{self, Output};
use database::{
    Database, Error, ErrorKind, OperationContext, ReadLevel, Resource, Uninterrupted, catalog,
    index_build, transactions, ttl, write_path,
};
use document::raw::DocumentWriter;
use query::Row;
use query_language::Context;
use query_language::resources::MemoryShare;
use state_machine::{Command, CommandError, IndexSelection, Namespace, SessionStamp, Snapshot};
use writes::{
    BulkStatement, StatementOutcome, UpdateStatement, WriteOptions, WriteOutcome, WritePlanner,
};

use super::generator::{Operation, Statement, update};
use super::shape::Shape;
use crate::workload::{DATABASE, find};

/// More than the query pool of a cost run.
const STAGE_BYTES: usize = 24 << 20;

/// The useful work of an operation.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    /// Each statement counts as its matches, and at least as one.
    pub units: u64,
    /// What it has added to the sum of `n`.
    pub increments: u64,
}

pub(super) fn namespace() -> Namespace {
    Namespace::new(DATABASE, "costs")
}

pub(super) fn finding(text: impl Into<String>) -> Error {
    ErrorKind::Internal(text.into()).into()
}

/// One operation of one client.
pub(super) struct Execution {
    pub database: Arc<Database>,

    pub session: SessionStamp,
    pub shape: Shape,
    /// Whether its transactions are strictly serializable.
    pub is_strict: bool,
}

impl Work {
    fn add(&mut self, statements: &[Statement], outcome: &WriteOutcome) -> Result<(), Error> {
        for (statement, result) in statements.iter().zip(&outcome.statements) {
            self.units += match result {
                StatementOutcome::Updated {
                    matched, modified, ..
                } => {
                    self.increments += modified * u64::from(statement.counts);
                    1.max(*matched)
                }
                StatementOutcome::Failed(error) if statement.counts || !is_expected(error) => {
                    return Err(error.clone().into());
                }
                _ => 1,
            };
        }
        Ok(())
    }
}

fn is_expected(error: &CommandError) -> bool {
    use CommandError::{DocumentValidation, DuplicateKey};
    matches!(error, DuplicateKey { .. } | DocumentValidation { .. })
}

fn single<'v>(field: &str, value: impl Into<RawBsonRef<'v>>) -> RawDocumentBuf {
    let mut document = DocumentWriter::new();
    document.append(field, value.into());
    document.finish()
}

fn planner(statements: &[Statement], options: WriteOptions) -> WritePlanner {
    let statements = statements.iter().map(|it| it.write.clone());
    WritePlanner::bulk(options, statements.collect())
}

impl Execution {
    /// Runs the operation in a memory account, as the server does.
    pub async fn run(self, operation: Operation) -> Result<Work, Error> {
        let mut memory = self.database.operation_memory();
        let mut running = pin!(self.execute(operation));
        poll_fn(|context| memory.during(|| running.as_mut().poll(context))).await
    }

    async fn execute(self, operation: Operation) -> Result<Work, Error> {
        let (mut work, options) = (Work::default(), WriteOptions::new(namespace()));
        match &operation {
            Operation::Bulk {
                statements,
                is_ordered,
            }
            | Operation::Chain {
                statements,
                is_ordered,
            } => {
                let options = WriteOptions {
                    ordered: *is_ordered,
                    ..options
                };
                let outcome = self.write(statements, options).await?;
                work.add(statements, &outcome)?;
                let is_missed = |it: &StatementOutcome| {
                    matches!(it, StatementOutcome::Updated { matched: 0, .. })
                };
                if matches!(operation, Operation::Chain { .. })
                    && outcome.statements.iter().any(is_missed)
                {
                    return Err(finding(
                        "a statement has missed the result of an earlier one",
                    ));
                }
            }
            Operation::Transaction(statements, pause) => {
                let pause = self.database.runtime().sleep(Duration::from_micros(*pause));
                let committed = self.transaction(statements, &mut work, pause).await?;
                work.increments *= u64::from(committed.is_some());
            }
            Operation::Retry(statements) => self.retry(statements, &mut work).await?,
            Operation::Handshake([one, other]) => {
                let first = self.write(one, options.clone());
                let (first, second) = tokio::join!(biased; first, self.write(other, options));
                let outcomes = [first?, second?];
                let is_missed = |it: &WriteOutcome| {
                    let last = it.statements.last();
                    matches!(last, Some(StatementOutcome::Updated { matched: 0, .. }))
                };
                if outcomes.iter().all(is_missed) {
                    return Err(finding("each bulk has missed the other's first statement"));
                }
                work.add(one, &outcomes[0])?;
                work.add(other, &outcomes[1])?;
            }
            Operation::Stamp(field) => self.stamp(field, &mut work).await?,
            Operation::Merge(ids) => {
                self.merge(ids).await?;
                (work.units, work.increments) = (ids.len() as u64, ids.len() as u64);
            }
            Operation::Index(field) => {
                self.index(field).await?;
                work.units = operation.reach(&self.shape);
            }
            Operation::Expire => {
                let expired = rawdoc! { "k": -1 };
                let before = find(&self.database.local_snapshot(), &namespace(), &expired)?;
                work.units = 1 + before.len() as u64;
                ttl::pass(&self.database).await?;
            }
        }
        if self.shape.is_capped {
            // A document that is evicted after the search is not counted as a match.
            work.units = work.units.max(operation.reach(&self.shape));
        }
        Ok(work)
    }

    fn context(&self) -> OperationContext<'_> {
        OperationContext::new(&self.database, &Uninterrupted)
    }

    async fn write(
        &self,
        statements: &[Statement],
        options: WriteOptions,
    ) -> Result<WriteOutcome, Error> {
        let mut context = self.context();
        context.is_retryable = options.session.is_some();
        write_path::run(&context, planner(statements, options)).await
    }

    /// Runs `meanwhile` before the commit. Returns `None` after a write conflict, or if a `$merge` has
    /// exhausted the query pool.
    async fn transaction<T>(
        &self,
        statements: &[Statement],
        work: &mut Work,
        meanwhile: impl Future<Output = T>,
    ) -> Result<Option<T>, Error> {
        let (database, number) = (&self.database, self.session.txn_number);
        // A retryable write in `meanwhile` would end a transaction of its own session.
        let session = Vec::from_iter(self.session.lsid.iter().map(|it| !it));
        let mut context = self.context();
        context.read_concern.level = self.is_strict.then_some(ReadLevel::Linearizable);
        let transaction = transactions::begin(&context, &session, number, None).await?;
        let attempt = async {
            for statement in statements.chunks(1) {
                let mut context = self.context();
                context.transaction = Some(transaction.clone());
                let planner = planner(statement, WriteOptions::new(namespace()));
                let outcome = write_path::run(&context, planner).await;
                work.units += u64::from(outcome.is_err());
                work.add(statement, &outcome?)?;
                transactions::resume(database, &session, number)?;
            }
            let result = meanwhile.await;
            transactions::commit(&self.context(), &session, number).await?;
            Ok::<T, Error>(result)
        };
        let is_transient = |error: &Error| match error.kind() {
            ErrorKind::WriteConflict | ErrorKind::ReadConflict(_) => true,
            ErrorKind::Overloaded(Resource::TransactionMemory) => self.shape.is_short_of_memory,
            _ => false,
        };
        match attempt.await {
            Err(error) if is_transient(&error) => {
                transactions::abort_quietly(database, &transaction);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    async fn retry(&self, statements: &[Statement], work: &mut Work) -> Result<(), Error> {
        let options = WriteOptions {
            session: Some(self.session.clone()),
            ..WriteOptions::new(namespace())
        };
        let first = self.write(statements, options.clone()).await?;
        work.add(statements, &first)?;
        let (mut locking, retry) = (Work::default(), self.write(statements, options));
        if let Some(second) = (self.transaction(&statements[..1], &mut locking, retry)).await? {
            work.increments += locking.increments;
            if second? != first {
                return Err(finding("the retry has another result"));
            }
        }
        work.units += locking.units;
        Ok(())
    }

    async fn stamp(&self, field: &str, work: &mut Work) -> Result<(), Error> {
        let assignment = single(field, "$$NOW");
        let counted = rawdoc! { "k": { "$gte": 0 } };
        let statement = [Statement::from(UpdateStatement {
            multi: true,
            ..update(counted.clone(), rawbson!([{ "$set": assignment }]))
        })];
        let options = WriteOptions::new(namespace());
        work.add(&statement, &self.write(&statement, options).await?)?;
        let mut times = BTreeSet::new();
        for row in query::find(
            &self.database.local_snapshot(),
            query::FindRequest::new(namespace(), counted),
        )? {
            times.insert(row?.get_datetime(field).ok());
        }
        if times.contains(&None) || times.len() > 1 || (times.is_empty() && !self.shape.is_capped) {
            return Err(finding(format!("$$NOW has the values {times:?}")));
        }
        Ok(())
    }

    async fn index(&self, field: &str) -> Result<(), Error> {
        let index = rawdoc! { "name": field, "key": single(field, 1) };
        index_build::create_indexes(&self.context(), namespace(), vec![index]).await?;
        let dropping = Command::DropIndexes {
            namespace: namespace(),
            indexes: IndexSelection::Names(vec![field.to_owned()]),
        };
        catalog::change(&self.context(), &dropping).await.map(drop)
    }

    async fn merge(&self, ids: &[i64]) -> Result<(), Error> {
        let increment = rawdoc! { "$set": { "n": { "$add": [{ "$ifNull": ["$n", 0] }, 1] } } };
        let stage = rawdoc! {
            "$merge": { "into": "costs", "whenMatched": [increment], "whenNotMatched": "discard" },
        };
        let evaluation = Context::at(self.database.runtime().wall_ms(), 0);
        let output = Output::parse(DATABASE, &[&stage], &evaluation)?.expect("it writes");
        let rows = Vec::from_iter(ids.iter().map(|id| Ok(Row::from(rawdoc! { "_id": *id }))));
        let rows = |_: &Snapshot| {
            // Stands for a stage that cannot spill. It stays charged until the last row is written.
            let mut stage =
                MemoryShare::new(Some(self.database.query_memory().clone()), usize::MAX);
            stage.require(STAGE_BYTES * usize::from(self.shape.is_short_of_memory))?;
            let rows = rows.into_iter().inspect(move |_| {
                let _held = &stage;
            });
            Ok::<database::cursors::Rows, Error>(Box::new(rows))
        };
        pipeline_output::run(&self.context(), output, &namespace(), &evaluation, rows).await
    }
}

/// Creates and fills the collection.
pub(super) async fn create(database: Arc<Database>, shape: Shape) -> Result<(), Error> {
    let context = || OperationContext::new(&database, &Uninterrupted);
    let (namespace, options) = (namespace(), shape.options());
    let create = Command::CreateCollection {
        namespace: namespace.clone(),
        options,
    };
    catalog::change(&context(), &create).await?;
    index_build::create_indexes(&context(), namespace.clone(), shape.indexes()).await?;
    let inserts = (0..shape.documents).map(|id| BulkStatement::Insert(shape.counted(id)));
    let planner = WritePlanner::bulk(WriteOptions::new(namespace), inserts.collect());
    let outcome = write_path::run(&context(), planner).await?;
    let error = outcome.errors().next().map(|(_, error)| error.clone());
    error.map_or(Ok(()), |error| Err(error.into()))
}
