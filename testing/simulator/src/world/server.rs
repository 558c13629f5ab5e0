//! Runs a client's request on a member's [`Database`], with the calls that the server makes.

use std::sync::Arc;
use std::time::Duration;

use database::read_point::ReadScope;
use database::{
    Database, Error, ErrorKind, OperationContext, ReadConcern, ReadLevel, Uninterrupted, catalog,
    early_read, index_build, read_point, transactions, write_path,
};
use state_machine::{ChangeKind, ChangedEntry, Command, CommandError, Namespace, SessionStamp};

use super::{searches, statements};
use crate::history::Outcome;
use crate::replay::{Action, Reply, Statement};
use crate::workload::{Answer, Call, Change, Request, find, generated_namespace};

/// Longer than a client waits, so that a write may still take effect after its retry has begun.
const WRITE_TIME_LIMIT: Duration = Duration::from_secs(1);
/// How long a read looks for a leader.
const READ_TIME_LIMIT: Duration = Duration::from_millis(50);
/// From this feature level on, sorted writes are linearizable.
const CLAIMS_FEATURE_LEVEL: u32 = 7;
/// MongoDB's number for the error of a statement that the deadline prevented.
const MAX_TIME_EXPIRED: i32 = 50;

/// What the client learns, or a finding.
pub(super) type Response = Result<Outcome<Answer>, String>;

/// Whatever the call reads must include the log up to `committed`.
pub(super) async fn serve(
    database: Arc<Database>,
    call: Call,
    read_concern: ReadConcern,
    committed: u64,
) -> Response {
    let mut context = OperationContext::new(&database, &Uninterrupted);
    context.read_concern = read_concern;
    let limit = match call.is_read() {
        true => READ_TIME_LIMIT,
        false => WRITE_TIME_LIMIT,
    };
    context.deadline = Some(database.runtime().now() + limit);
    let result = match &call {
        Call::Single(request, session) => {
            if let Some(SessionStamp { lsid, txn_number }) = session {
                context.is_retryable = true;
                transactions::supersede(&database, lsid, *txn_number);
            }
            run(&context, request, session.clone(), committed).await
        }
        Call::Begin {
            stamp,
            first,
            is_strict,
        } => {
            context.read_concern.level = is_strict.then_some(ReadLevel::Linearizable);
            begin(context, stamp, first, committed).await
        }
        Call::Statement(SessionStamp { lsid, txn_number }, request) => {
            match transactions::resume(&database, lsid, *txn_number) {
                Ok(transaction) => statement(context, transaction, request).await,
                Err(error) => Err(error),
            }
        }
        Call::Commit(stamp) => commit(&context, stamp, committed).await,
        Call::Abort(SessionStamp { lsid, txn_number }) => {
            transactions::abort(&database, lsid, *txn_number).map(|()| Answer::Aborted)
        }
    };
    match result {
        Ok(answer) => Ok(Outcome::Done(answer)),
        Err(error) => outcome_of(&call, &error).ok_or_else(|| {
            format!("{error}; entry {committed} was committed before this request: {call:?}")
        }),
    }
}

/// What a driver concludes from an error. `None` if no workload can cause it.
fn outcome_of(call: &Call, error: &Error) -> Option<Outcome<Answer>> {
    use ErrorKind::*;
    match error.kind() {
        WriteConflict | ReadConflict(_) | NoSuchTransaction(_) => {
            Some(Outcome::Done(Answer::Aborted))
        }
        Command(_) | FeatureLevel { .. } | DiskFull(_) if matches!(call, Call::Commit(_)) => {
            Some(Outcome::Done(Answer::Aborted))
        }
        _ if error.nothing_written => is_transient(error).then_some(Outcome::Failed),
        _ => is_transient(error).then_some(Outcome::Unknown),
    }
}

fn is_transient(error: &Error) -> bool {
    use ErrorKind::*;
    error.is_state_change()
        || matches!(
            error.kind(),
            NoQuorum | TimeLimit | Overloaded(_) | DiskFull(_)
        )
}

/// Turns the error of a generated statement into a reply, which the replay then has to explain.
fn rejection(error: Error) -> Result<Reply, Error> {
    use ErrorKind::*;
    match error.kind() {
        Command(CommandError::DuplicateKey { .. }) => Ok(Reply::DuplicateKey),
        Command(CommandError::Document(it)) if it.kind.code() == MAX_TIME_EXPIRED => {
            Err(TimeLimit.into())
        }
        WriteConflict | ReadConflict(_) | NoSuchTransaction(_) | Internal(_) => Err(error),
        _ if is_transient(&error) => Err(error),
        _ => Ok(Reply::Rejected(error.to_string())),
    }
}

async fn run(
    context: &OperationContext<'_>,
    request: &Request,
    session: Option<SessionStamp>,
    committed: u64,
) -> Result<Answer, Error> {
    match request {
        Request::Read { namespace, filter } => {
            let view = read_view(context, ReadScope::Collection(namespace), committed).await?;
            Ok(Answer::Documents(find(&*view, namespace, filter)?))
        }
        Request::Search { namespace, search } => {
            let view = read_view(context, ReadScope::Everything, committed).await?;
            searches::search(context, &*view, namespace, search).map(Answer::Documents)
        }
        Request::DefineSearchIndex {
            namespace,
            name,
            kind,
            definition,
        } => {
            searches::define(context, namespace, (name, *kind), definition.as_ref()).await?;
            Ok(Answer::Created)
        }
        Request::Generated(statement) => {
            let result = run_generated(context, statement, session, committed).await;
            result.or_else(rejection).map(Answer::Replied)
        }
        Request::GeneratedBulk(bulk) => {
            check_generated_level(context)?;
            let results = statements::bulk(context, bulk, session).await?;
            let replies = results.into_iter().map(|it| it.or_else(rejection));
            replies.collect::<Result<_, _>>().map(Answer::BulkReplied)
        }
        Request::Write {
            change: Change::FindAndModify(claim),
            ..
        } if claim.sort.is_some() && context.database.feature_level() < CLAIMS_FEATURE_LEVEL => {
            Ok(Answer::Unsupported)
        }
        Request::Write { namespace, change } => {
            let outcome = write_path::run(context, change.planner(namespace, session)).await?;
            Ok(Answer::Written(outcome))
        }
        Request::VerifiedWrite { namespace, change } => {
            let outcome = write_path::run(context, change.planner(namespace, session)).await?;
            let applied = context.database.applied_index();
            loop {
                let may_wait = !context.is_out_of_time() && context.database.view().is_primary();
                match read_point::verify(context, applied).await {
                    Some(true) => break,
                    Some(false) if may_wait => {}
                    _ => return Err(ErrorKind::OutcomeUnknown.into()),
                }
            }
            Ok(Answer::Written(outcome))
        }
        Request::CreateCollection { namespace, options } => {
            let (namespace, options) = (namespace.clone(), options.clone());
            let command = Command::CreateCollection { namespace, options };
            match catalog::change(context, &command).await {
                Err(error) if !leaves_default_options(&error) => Err(error),
                // The server's dispatch rejects it before a new witness looks at its feature level.
                Err(_) if context.database.node().is_witness() => Err(ErrorKind::NotLeader.into()),
                _ => Ok(Answer::Created),
            }
        }
        Request::CreateIndex { namespace, spec } => {
            index_build::create_indexes(context, namespace.clone(), vec![spec.clone()]).await?;
            Ok(Answer::Created)
        }
        Request::Transaction(_) => unreachable!("the client sends its statements one by one"),
    }
}

fn check_generated_level(context: &OperationContext<'_>) -> Result<(), Error> {
    // A member that is joining, or has just founded the cluster, does not know the level yet.
    if context.database.feature_level() < CLAIMS_FEATURE_LEVEL {
        return Err(ErrorKind::NotLeader.into());
    }
    Ok(())
}

async fn run_generated(
    context: &OperationContext<'_>,
    statement: &Statement,
    session: Option<SessionStamp>,
    committed: u64,
) -> Result<Reply, Error> {
    check_generated_level(context)?;
    let namespace = generated_namespace(&statement.collection);
    match &statement.action {
        Action::Read(filter, read) => {
            let view = read_view(context, ReadScope::Collection(&namespace), committed).await?;
            Ok(statements::read(&*view, namespace, filter, read)?)
        }
        Action::Insert(documents) => {
            statements::insert(context, namespace, documents, session).await
        }
        Action::Modify(modify) => statements::modify(context, namespace, modify, session).await,
        Action::Ddl(ddl) => statements::ddl(context, namespace, ddl).await,
    }
}

async fn read_view(
    context: &OperationContext<'_>,
    scope: ReadScope<'_>,
    committed: u64,
) -> Result<read_point::ReadView, Error> {
    let view = match early_read::begin(context, scope) {
        Some((snapshot, confirmation)) => {
            let holds = confirmation.holds(context.database).await;
            holds.then_some(read_point::ReadView::Applied(snapshot))
        }
        None => None,
    };
    let view = match view {
        Some(view) => view,
        None => read_point::view_of(context, scope).await?,
    };
    if let read_point::ReadView::Applied(snapshot) = &view {
        let as_of = snapshot.as_of();
        let may_skip = context.read_concern.after_time.is_none();
        match scope {
            ReadScope::Collection(namespace) if may_skip && as_of < committed => {
                check_skipped(context.database, namespace, as_of, committed).await?;
            }
            _ => check_fresh("read", as_of, committed)?,
        }
    }
    Ok(view)
}

/// Checks that apply changes nothing in `namespace` after `as_of` and up to `committed`.
async fn check_skipped(
    database: &Database,
    namespace: &Namespace,
    as_of: u64,
    committed: u64,
) -> Result<(), Error> {
    // A deposed leader might not apply these entries before the client gives up.
    check_fresh("read index", database.node().indices().commit, committed)?;
    read_point::wait_applied(database, committed).await?;
    // Trimming or a snapshot can remove the records. The workloads' checkers still judge the read.
    let mut records = Vec::new();
    let mut seen = as_of;
    while seen < committed
        && let Ok(batch) = database.node().changes_after(seen, 64 << 10)
        && batch.until > seen
    {
        seen = batch.until;
        records.extend(batch.records);
    }
    for (index, record) in records {
        let entry = ChangedEntry::decode(&record).expect("apply wrote the record");
        let is_visible = entry.changes.iter().any(|change| {
            change.namespace == *namespace
                || matches!(&change.kind, ChangeKind::Rename { to, .. } if to == namespace)
        });
        if is_visible && index <= committed {
            check_fresh("read", as_of, index)?;
        }
    }
    Ok(())
}

/// The feature level allows no options, or a delayed request finds the collection created by a
/// write. The workloads run either way.
fn leaves_default_options(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::FeatureLevel { .. } | ErrorKind::Command(CommandError::NamespaceExists { .. })
    )
}

async fn begin(
    context: OperationContext<'_>,
    stamp: &SessionStamp,
    first: &Request,
    committed: u64,
) -> Result<Answer, Error> {
    let transaction = transactions::begin(&context, &stamp.lsid, stamp.txn_number, None).await?;
    let read_index = transaction.view().await?.read_index();
    check_fresh("transaction start", read_index, committed)?;
    statement(context, transaction, first).await
}

/// A statement that fails aborts its transaction.
async fn statement(
    mut context: OperationContext<'_>,
    transaction: Arc<transactions::SessionTransaction>,
    request: &Request,
) -> Result<Answer, Error> {
    context.transaction = Some(transaction.clone());
    let result = run(&context, request, None, 0).await;
    let is_rejected = matches!(&result, Ok(Answer::Replied(reply)) if reply.is_error());
    if result.is_err() || is_rejected || context.write.is_refused() {
        transactions::abort_quietly(context.database, &transaction);
    }
    result
}

async fn commit(
    context: &OperationContext<'_>,
    stamp: &SessionStamp,
    committed: u64,
) -> Result<Answer, Error> {
    let answer = match transactions::commit(context, &stamp.lsid, stamp.txn_number).await {
        Ok(()) => Answer::Committed,
        Err(error) if matches!(error.kind(), ErrorKind::NoSuchTransaction(_)) => Answer::Aborted,
        Err(error) => return Err(error),
    };
    let applied = context.database.applied_index();
    check_fresh("lookup of a commit", applied, committed)?;
    Ok(answer)
}

fn check_fresh(what: &str, as_of: u64, committed: u64) -> Result<(), Error> {
    if as_of < committed {
        return Err(ErrorKind::Internal(format!("a stale {what}, as of entry {as_of}")).into());
    }
    Ok(())
}
