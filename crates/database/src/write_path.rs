//! The entry to the write path. It chooses, once for each write, the planner of the cluster's feature
//! level, and between the log and the request's transaction. The crate [`writes`] describes the path.

mod in_transaction;

use bson::{RawBson, RawDocumentBuf, rawdoc};
use legacy_writes::LegacyPlanner;
use state_machine::{Command, FEATURE_LEVEL_RESULTS, Namespace, Reply};
use writes::{
    BulkStatement, DeleteStatement, UpdateStatement, WriteOptions, WriteOutcome, WritePlanner,
};

use crate::proposals::{await_announcements, propose_as};
use crate::transactions::{self, Change};
use crate::write::{Progress, Request, legacy, retry};
use crate::{Error, ErrorKind, OperationContext, Uninterrupted};

/// Runs a plan to completion.
pub fn run(
    context: &OperationContext<'_>,
    planner: WritePlanner,
) -> impl Future<Output = Result<WriteOutcome, Error>> {
    run_after(context, planner, false)
}

/// Runs a plan to completion. `anything_applied` is true if an earlier plan of the same request has
/// already written.
pub fn run_after(
    context: &OperationContext<'_>,
    planner: WritePlanner,
    anything_applied: bool,
) -> impl Future<Output = Result<WriteOutcome, Error>> {
    let progress = if anything_applied && context.transaction.is_none() {
        Progress::PartlyApplied
    } else {
        Progress::NothingApplied
    };
    // A future is copied whole at each level of its callers, and holds each argument twice.
    run_boxed(context, Box::new(planner), progress)
}

/// Runs a write of the server's own. It fails with the first error of a statement.
pub(crate) async fn run_internal(
    context: &OperationContext<'_>,
    planner: WritePlanner,
) -> Result<(), Error> {
    let outcome = run_boxed(context, Box::new(planner), Progress::Internal).await?;
    match outcome.errors().next() {
        Some((_, error)) => Err(error.clone().into()),
        None => Ok(()),
    }
}

async fn run_boxed(
    context: &OperationContext<'_>,
    mut planner: Box<WritePlanner>,
    progress: Progress,
) -> Result<WriteOutcome, Error> {
    let database = context.database;
    let collection = database
        .catalog()
        .collection(planner.bulk.namespace())
        .cloned();
    planner.expect_collection(collection);
    let feature_level = await_announcements(database).await;
    if progress != Progress::Internal {
        let seed = database.random_seeds.next(&database.runtime);
        planner.bulk.seed_random_numbers(seed);
    }
    let mut request = Request::new(context, progress);
    if feature_level < FEATURE_LEVEL_RESULTS {
        let edition = Command::edition_for(feature_level);
        let running = Box::pin(run_legacy(
            request,
            LegacyPlanner::new(planner.bulk, edition),
        ));
        return running.await;
    }
    let result = match &context.transaction {
        Some(transaction) => {
            Box::pin(in_transaction::run(&mut request, transaction, &mut planner)).await
        }
        None => retry::run(&mut request, &mut planner).await,
    };
    request.finish(planner.bulk, result)
}

async fn run_legacy(
    mut request: Request<'_>,
    mut planner: LegacyPlanner,
) -> Result<WriteOutcome, Error> {
    let result = match &request.context.transaction {
        Some(transaction) => {
            in_transaction::run_legacy(&mut request, transaction, &mut planner).await
        }
        None => legacy::run(&mut request, &mut planner).await,
    };
    request.finish(planner.bulk, result)
}

/// Proposes a client's command, and records whether its time limit passes meanwhile. In a
/// transaction, the command is applied to the transaction's view instead.
pub async fn propose_for(
    context: &OperationContext<'_>,
    command: &Command,
) -> Result<Reply, Error> {
    if command.is_about_access() {
        return Err(ErrorKind::AccessCollection.into());
    }
    match &context.transaction {
        Some(transaction) => {
            transactions::execute(context, transaction, Change::Command(command)).await
        }
        None => propose_as(context.database, command, Some(context)).await,
    }
}

/// Writes one internal document on behalf of a request, but outside its transaction and time limit.
pub async fn write_one(
    context: &OperationContext<'_>,
    namespace: Namespace,
    statement: BulkStatement,
) -> Result<(), Error> {
    let own = OperationContext::new(context.database, &Uninterrupted);
    let planner = WritePlanner::bulk(WriteOptions::new(namespace), vec![statement]);
    let result = Box::pin(run_internal(&own, planner)).await;
    if own.write.has_proposed() {
        context.write.note_proposed();
    }
    result
}

/// An upsert that replaces the document with this `_id`, or applies update operators to it.
pub fn replacement(id: &str, document: RawDocumentBuf) -> BulkStatement {
    let statement = UpdateStatement {
        filter: rawdoc! { "_id": id },
        update: RawBson::Document(document),
        array_filters: Vec::new(),
        multi: false,
        upsert: true,
        hint: None,
        sort: None,
        collation: None,
    };
    BulkStatement::Update(statement, RawDocumentBuf::new())
}

/// A delete of the document with this `_id`.
pub fn removal(id: &str) -> BulkStatement {
    BulkStatement::Delete(DeleteStatement {
        filter: rawdoc! { "_id": id },
        multi: false,
        hint: None,
        collation: None,
    })
}

#[cfg(test)]
mod tests;
