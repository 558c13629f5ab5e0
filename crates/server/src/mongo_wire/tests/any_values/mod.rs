//! Any request must get a well-formed reply without an internal error, and the server must keep
//! running. A failed command must leave the data unchanged.
//!
//! Every registered command is sent with values of every type in each field, and so is every
//! registered operator and stage. A *round* sends one random command, and its number is the seed.
//! `ANY_VALUES=<first>..<end>` selects other rounds, for example to reproduce a failure.
//! `ANY_VALUES_TRACE=1` prints each command before it is sent.

mod language;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use bson::{Bson, Document, doc};

use self::language::Language;
use self::values::Random;
use super::harness::{TestClient, TestServer};
use crate::mongo_wire::commands::{COMMANDS, Command};

/// The default rounds.
const ROUNDS: std::ops::Range<u64> = 0..4_000;
/// A slower reply fails the test. Commands get a tenth of this as their `maxTimeMS`.
const REPLY_TIMEOUT: Duration = Duration::from_secs(100);

/// Commands that would disrupt the test.
const LEFT_OUT: &[&str] = &[
    // These commands give up leadership.
    "replSetStepDown",
    "replSetFreeze",
    "cstoreTransferLeadership",
    // This command can block other commands.
    "fsync",
    // This command can make other commands fail.
    "configureFailPoint",
];

/// Options that every command takes.
const OPTIONS: &[&str] = &[
    "lsid",
    "txnNumber",
    "readConcern",
    "writeConcern",
    "$readPreference",
    "comment",
    "$clusterTime",
    "apiVersion",
    "apiStrict",
    "maxTimeMS",
    "$db",
    "autocommit",
    "startTransaction",
];

/// A plausible request for the command `name`.
fn usual(name: &str, language: &mut Language<'_>) -> Document {
    let mut command = doc! { name: "c" };
    let more = match name {
        "insert" => doc! { "documents": [language.stored()] },
        "update" => {
            let filters = vec![doc! { "e": language.anything() }];
            let (multi, upsert) = (language.random.percent(30), language.random.percent(30));
            let mut update = doc! { "q": language.filter(0), "u": language.update(0), "multi": multi, "upsert": upsert };
            if language.random.percent(20) {
                update.insert("arrayFilters", filters);
            }
            doc! { "updates": [update] }
        }
        "delete" => {
            doc! { "deletes": [{ "q": language.filter(0), "limit": language.random.below(2) as i32 }] }
        }
        "findAndModify" => doc! { "query": language.filter(0), "update": language.update(0) },
        "find" => doc! { "filter": language.filter(0) },
        "aggregate" => doc! { "pipeline": language.pipeline(0), "cursor": {} },
        "count" => doc! { "query": language.filter(0) },
        "distinct" => doc! { "key": "l", "query": language.filter(0) },
        "createIndexes" => {
            let key = doc! { language.random.one_of(&["a", "l", "o.x", "$**", "s"]): language.anything() };
            doc! { "indexes": [{ "key": key, "name": "i" }] }
        }
        "bulkWrite" => {
            command = doc! { name: 1 };
            let update = doc! { "update": 0, "filter": language.filter(0), "updateMods": language.update(0) };
            doc! { "ops": [update], "nsInfo": [{ "ns": "test.c" }] }
        }
        "explain" => {
            command = doc! { name: { "find": "c", "filter": language.filter(0) } };
            doc! {}
        }
        "getMore" => {
            command = doc! { name: 1_i64 };
            doc! { "collection": "c" }
        }
        "renameCollection" => {
            command = doc! { name: "test.other" };
            doc! { "to": "test.another" }
        }
        "drop" | "dropDatabase" => {
            command = doc! { name: "other" };
            doc! {}
        }
        _ => doc! {},
    };
    command.extend(more);
    command
}

/// Generates the random command of a round.
fn command(round: u64, values: &[Bson], commands: &[&Command]) -> Document {
    let mut random = Random::new(round);
    let mut language = Language {
        random: &mut random,
        values,
    };
    const OFTEN: &[&str] = &[
        "find",
        "aggregate",
        "update",
        "findAndModify",
        "insert",
        "delete",
        "bulkWrite",
    ];
    let usually = language.random.percent(75);
    let name = match usually {
        true => language.random.one_of(OFTEN),
        false => commands[language.random.below(commands.len())].name,
    };
    let mut command = usual(name, &mut language);
    let known = crate::mongo_wire::commands::find(name).and_then(|command| command.fields.as_ref());
    let changes = match usually {
        true => usize::from(language.random.percent(25)),
        false => 1 + language.random.below(2),
    };
    for _ in 0..changes {
        let field = match known {
            Some(fields) if !fields.known.is_empty() && language.random.percent(80) => {
                language.random.one_of(fields.known)
            }
            _ if language.random.percent(30) => name,
            _ => language.random.one_of(OPTIONS),
        };
        let value = match language.random.percent(25) {
            true => language.likely(field, 0),
            false => language.anything(),
        };
        command.insert(field, value);
    }
    if !command.contains_key("$db") {
        let is_admins = commands.iter().any(|it| it.name == name && it.admin_only)
            || name == "bulkWrite"
            || name == "renameCollection";
        command.insert("$db", if is_admins { "admin" } else { "test" });
    }
    if !command.contains_key("maxTimeMS") && name != "hello" {
        command.insert("maxTimeMS", (REPLY_TIMEOUT / 10).as_millis() as i64);
    }
    command
}

async fn seed_documents(client: &mut TestClient) {
    let documents: Vec<Document> = (0..6)
        .map(|id: i32| {
            let date = bson::DateTime::from_millis(i64::from(id) * 86_400_000);
            doc! { "_id": id, "a": id, "b": "text", "l": [id, 5, "x"], "o": { "x": id }, "s": "axbxc", "d": date }
        })
        .collect();
    // The insert is unordered, so it skips the documents that still exist and restores the rest.
    let insert = doc! { "insert": "c", "documents": documents, "ordered": false, "$db": "test" };
    client.command(&insert).await;
}

/// A hash of each non-empty collection.
fn contents(server: &TestServer) -> BTreeMap<String, u64> {
    let snapshot = server.server.database.local_snapshot();
    let mut contents = BTreeMap::new();
    for collection in snapshot.catalog().collections() {
        let mut hasher = DefaultHasher::new();
        let mut documents = 0;
        for entry in snapshot.scan(collection.id) {
            entry.expect("it can be read").1.hash(&mut hasher);
            documents += 1;
        }
        if documents > 0 {
            contents.insert(collection.namespace.to_string(), hasher.finish());
        }
    }
    contents
}

fn errors_of(reply: &Document) -> Vec<&Document> {
    let lists = ["writeErrors"].map(|name| reply.get_array(name).ok());
    let bulk = reply
        .get_document("cursor")
        .and_then(|cursor| cursor.get_array("firstBatch"))
        .ok();
    let mut errors: Vec<&Document> = lists
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(Bson::as_document)
        .collect();
    let failed = bulk.into_iter().flatten().filter_map(Bson::as_document);
    errors.extend(
        failed
            .filter(|result| result.contains_key("idx") && result.get_f64("ok").ok() == Some(0.0)),
    );
    errors
}

/// Describes the defect if a reply is malformed or has an internal error.
fn fault(reply: &Document) -> Option<String> {
    let ok = reply
        .get_f64("ok")
        .ok()
        .filter(|ok| [0.0, 1.0].contains(ok));
    let Some(ok) = ok else {
        return Some("a reply without ok".to_owned());
    };
    let mut errors = errors_of(reply);
    if ok == 0.0 {
        if !reply.contains_key("codeName") {
            return Some("an error without its name".to_owned());
        }
        errors.push(reply);
    }
    errors.into_iter().find_map(|error| {
        let message = error.get_str("errmsg").unwrap_or_default();
        match error.get_i32("code") {
            Ok(code) if code > 1 => None,
            Ok(code) => Some(format!("code {code}: {message}")),
            Err(_) => Some("an error without a code".to_owned()),
        }
    })
}

/// Whether a command may have changed some documents before it failed at another one.
fn changes_many(command: &Document) -> bool {
    let updates = command.get_array("updates").or(command.get_array("ops"));
    let mut updates = updates.into_iter().flatten().filter_map(Bson::as_document);
    updates.any(|update| update.get_bool("multi").unwrap_or_default())
}

fn rounds() -> std::ops::Range<u64> {
    let Ok(asked) = std::env::var("ANY_VALUES") else {
        return ROUNDS;
    };
    let (first, end) = asked
        .split_once("..")
        .expect("ANY_VALUES is <first>..<end>");
    first.parse().expect("a number")..end.parse().expect("a number")
}

async fn run() {
    let values = values::all();
    let commands: Vec<&Command> = COMMANDS
        .iter()
        .copied()
        .filter(|command| !LEFT_OUT.contains(&command.name))
        .collect();
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let traces = std::env::var("ANY_VALUES_TRACE").is_ok();
    let mut findings = BTreeSet::new();
    let mut answered = 0;
    let mut before = contents(&server);
    let mut applied = server.server.database.applied_index();
    for round in rounds() {
        if round % 50 == 0 {
            seed_documents(&mut client).await;
            before = contents(&server);
            applied = server.server.database.applied_index();
        }
        let command = command(round, &values, &commands);
        let mut shown: String = command.to_string().chars().take(1_500).collect();
        shown = format!("round {round}: {shown}");
        if traces {
            eprintln!("{shown}");
        }
        let reply = match tokio::time::timeout(REPLY_TIMEOUT, async {
            client.send_command(&command, 0).await;
            client.reply().await
        })
        .await
        {
            Ok(Some(reply)) => reply,
            other => {
                let what = if other.is_ok() {
                    "the connection was closed"
                } else {
                    "no reply"
                };
                findings.insert(format!("{what}\n    {shown}"));
                client = server.connect().await;
                continue;
            }
        };
        answered +=
            usize::from(reply.get_f64("ok").ok() == Some(1.0) && errors_of(&reply).is_empty());
        if let Some(fault) = fault(&reply) {
            findings.insert(format!("{fault}\n    {shown}"));
        }
        let index = server.server.database.applied_index();
        if index != applied {
            let after = contents(&server);
            let failed = reply.get_f64("ok").ok() != Some(1.0) || !errors_of(&reply).is_empty();
            if failed && after != before && !changes_many(&command) {
                findings.insert(format!(
                    "it failed and changed something: {reply}\n    {shown}"
                ));
            }
            (before, applied) = (after, index);
        }
    }
    assert!(client.is_served().await);
    server.stop().await;
    let asked = rounds().count();
    assert!(
        answered > asked / 6 || asked < 100,
        "only {answered} of {asked} commands came further than their checks"
    );
    let count = findings.len();
    let shown: Vec<String> = findings.into_iter().take(60).collect();
    assert!(count == 0, "{count} findings:\n{}", shown.join("\n"));
}

#[test]
fn random_commands_get_well_formed_replies_and_failures_change_no_data() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_stack_size(state_machine::limits::STACK_BYTES)
        .enable_all()
        .build()
        .expect("a runtime");
    // The client needs the large stack too, to decode deeply nested replies.
    let running = runtime.spawn(run());
    runtime.block_on(running).expect("no findings");
}
