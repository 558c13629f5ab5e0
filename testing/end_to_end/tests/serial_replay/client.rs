//! A client that runs generated operations with the driver's own methods and retries, and records
//! what it sees. Positions are the cluster times in the replies.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bson::{Bson, Document, Timestamp, doc};
use end_to_end::PATIENCE;
use futures_util::TryStreamExt;
use mongodb::action::Action as _;
use mongodb::error::{
    Error, ErrorKind, Result, TRANSIENT_TRANSACTION_ERROR, UNKNOWN_TRANSACTION_COMMIT_RESULT,
    WriteFailure,
};
use mongodb::options::{ReadConcern, ReturnDocument, UpdateModifications};
use mongodb::{ClientSession, Collection, Database};
use simulator::history::Outcome;
use simulator::replay::{
    Action, Ddl, Generator, Image, Modify, Mutation, Position, Read, Record, Reply, Scope,
    Statement,
};
use tokio::sync::watch;

use super::events::position;

/// The errors of a failover, timeout or overload, after which a write may or may not have taken effect.
const INTERRUPTIONS: [i32; 12] = [
    50, 64, 91, 134, 189, 262, 462, 10107, 11600, 11602, 13435, 13436,
];
/// More than any result, so that no read depends on a cursor.
const BATCH_DOCUMENTS: u32 = 100_000;

/// The state of a round that all clients share.
pub struct Shared {
    generator: Mutex<Generator>,
    /// The latest position in any reply.
    seen: AtomicU64,
    /// The number of operations that have ended.
    pub ended: watch::Sender<usize>,
    pub is_stopped: AtomicBool,
}

impl Shared {
    pub fn new(generator: Generator, start: Timestamp) -> Shared {
        Shared {
            generator: Mutex::new(generator),
            seen: AtomicU64::new(position(start).0),
            ended: watch::Sender::new(0),
            is_stopped: AtomicBool::new(false),
        }
    }
}

pub async fn run(database: Database, shared: Arc<Shared>) -> Vec<Record> {
    let mut records = Vec::new();
    while !shared.is_stopped.load(Ordering::Relaxed) {
        let operation = shared.generator.lock().expect("no panic").operation();
        let after = Position(shared.seen.load(Ordering::SeqCst));
        // A causally consistent session would hide stale reads.
        let session = database.client().start_session().causal_consistency(false);
        let mut session = session.await.expect("a session needs no server");
        let (replies, outcome) = if operation.is_transaction {
            transaction(&database, &mut session, &operation.statements).await
        } else {
            let result = statement(&database, &mut session, &operation.statements[0]).await;
            match result.map_or_else(|error| reply_of(&error), Some) {
                Some(reply) => (vec![reply], Outcome::Done(())),
                None => (Vec::new(), Outcome::Unknown),
            }
        };
        let until = session.cluster_time().map_or(after, |time| {
            let fields = bson::serialize_to_document(time).expect("a document");
            position(fields.get_timestamp("clusterTime").expect("present"))
        });
        shared.seen.fetch_max(until.0, Ordering::SeqCst);
        shared.ended.send_modify(|count| *count += 1);
        records.push(Record {
            operation,
            after,
            until,
            replies,
            outcome,
        });
    }
    records
}

/// `None` if the error says nothing about the data.
fn reply_of(error: &Error) -> Option<Reply> {
    let code = match &*error.kind {
        ErrorKind::Command(error) => error.code,
        ErrorKind::Write(WriteFailure::WriteError(error)) => error.code,
        ErrorKind::InsertMany(errors) => errors.write_errors.as_ref()?.first()?.code,
        ErrorKind::InvalidArgument { .. } => panic!("{error}"),
        _ => return None,
    };
    match code {
        11000 => Some(Reply::DuplicateKey),
        _ if INTERRUPTIONS.contains(&code) => None,
        _ if error.contains_label(TRANSIENT_TRANSACTION_ERROR) => None,
        _ => Some(Reply::Rejected(error.kind.to_string())),
    }
}

async fn transaction(
    database: &Database,
    session: &mut ClientSession,
    statements: &[Statement],
) -> (Vec<Reply>, Outcome<()>) {
    let start = session.start_transaction();
    let start = start.read_concern(ReadConcern::linearizable());
    let mut replies = Vec::new();
    if start.await.is_err() {
        return (replies, Outcome::Failed);
    }
    for each in statements {
        match statement(database, session, each).await {
            Ok(reply) => replies.push(reply),
            Err(error) => {
                replies.extend(reply_of(&error));
                session.abort_transaction().await.expect("it was started");
                return (replies, Outcome::Failed);
            }
        }
    }
    let deadline = Instant::now() + PATIENCE;
    loop {
        match session.commit_transaction().await {
            Ok(()) => return (replies, Outcome::Done(())),
            Err(error) if error.contains_label(UNKNOWN_TRANSACTION_COMMIT_RESULT) => {
                assert!(Instant::now() < deadline, "{error}");
            }
            Err(error) if error.contains_label(TRANSIENT_TRANSACTION_ERROR) => {
                return (replies, Outcome::Failed);
            }
            Err(error) if reply_of(&error).is_none() => return (replies, Outcome::Unknown),
            Err(error) => panic!("a commit fails without a label: {error}"),
        }
    }
}

async fn statement(
    database: &Database,
    session: &mut ClientSession,
    statement: &Statement,
) -> Result<Reply> {
    let collection = database.collection::<Document>(&statement.collection);
    match &statement.action {
        Action::Read(filter, form) => read(&collection, session, filter.clone(), form).await,
        Action::Insert(documents) => {
            collection.insert_many(documents).session(session).await?;
            Ok(Reply::Done)
        }
        Action::Modify(write) => modify(&collection, session, write.clone()).await,
        Action::Ddl(ddl) => {
            let (target, command) = ddl_command(database, &statement.collection, ddl);
            target.run_command(command).session(session).await?;
            Ok(Reply::Done)
        }
    }
}

async fn read(
    collection: &Collection<Document>,
    session: &mut ClientSession,
    filter: Document,
    read: &Read,
) -> Result<Reply> {
    Ok(match read {
        Read::Count => Reply::Count(collection.count_documents(filter).session(session).await?),
        Read::Distinct(field) => {
            Reply::Values(collection.distinct(field, filter).session(session).await?)
        }
        Read::Find { sort, limit } => {
            let find = collection.find(filter).batch_size(BATCH_DOCUMENTS);
            let find = find.optional(sort.clone(), |find, sort| find.sort(sort));
            let find = find.optional(*limit, |find, limit| find.limit(limit.into()));
            let mut cursor = find.session(&mut *session).await?;
            Reply::Documents(cursor.stream(session).try_collect().await?)
        }
    })
}

async fn modify(
    collection: &Collection<Document>,
    session: &mut ClientSession,
    modify: Modify,
) -> Result<Reply> {
    let Modify {
        filter,
        sort,
        mutation,
        scope,
    } = modify;
    let Mutation::Update { update, upsert } = mutation else {
        let deleted = match scope {
            Scope::One => collection.delete_one(filter),
            Scope::Many => collection.delete_many(filter),
            Scope::Returning(_) => {
                let delete = collection.find_one_and_delete(filter).session(session);
                let delete = delete.optional(sort, |it, sort| it.sort(sort));
                return Ok(Reply::Image(delete.await?));
            }
        };
        return Ok(Reply::Count(deleted.session(session).await?.deleted_count));
    };
    let update = match update {
        Bson::Document(update) if update.keys().any(|name| name.starts_with('$')) => {
            Ok(UpdateModifications::Document(update))
        }
        Bson::Document(replacement) => Err(replacement),
        stages => Ok(UpdateModifications::Pipeline(
            bson::deserialize_from_bson(stages).expect("a pipeline"),
        )),
    };
    // The driver's methods have the same options, but no common trait.
    macro_rules! send {
        ($action:expr) => {{
            let action = $action.upsert(upsert).session(session);
            action.optional(sort, |it, sort| it.sort(sort)).await?
        }};
    }
    let returned = match scope {
        Scope::Returning(Image::After) => ReturnDocument::After,
        _ => ReturnDocument::Before,
    };
    let result = match (scope, update) {
        (Scope::Returning(_), Ok(update)) => {
            let action = collection.find_one_and_update(filter, update);
            return Ok(Reply::Image(send!(action.return_document(returned))));
        }
        (Scope::Returning(_), Err(replacement)) => {
            let action = collection.find_one_and_replace(filter, replacement);
            return Ok(Reply::Image(send!(action.return_document(returned))));
        }
        (Scope::Many, Ok(update)) => send!(collection.update_many(filter, update)),
        (_, Ok(update)) => send!(collection.update_one(filter, update)),
        (_, Err(replacement)) => send!(collection.replace_one(filter, replacement)),
    };
    Ok(Reply::Updated {
        matched: result.matched_count,
        modified: result.modified_count,
        upserted: result.upserted_id,
    })
}

/// The command, and the database on which it runs.
fn ddl_command(database: &Database, collection: &str, ddl: &Ddl) -> (Database, Document) {
    let command = match ddl {
        Ddl::Create { clustered: false } => doc! { "create": collection },
        Ddl::Create { clustered: true } => {
            doc! { "create": collection, "clusteredIndex": { "key": { "_id": 1 }, "unique": true } }
        }
        Ddl::CreateIndex(spec) => doc! { "createIndexes": collection, "indexes": [spec] },
        Ddl::DropIndex(name) => doc! { "dropIndexes": collection, "index": name },
        Ddl::Drop => doc! { "drop": collection },
        Ddl::Rename(to) => {
            let [from, to] = [collection, to].map(|name| format!("{}.{name}", database.name()));
            let command = doc! { "renameCollection": from, "to": to, "dropTarget": true };
            return (database.client().database("admin"), command);
        }
    };
    (database.clone(), command)
}
