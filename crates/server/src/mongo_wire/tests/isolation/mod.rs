//! Interleavings of transactions and other writes.
//!
//! In the scripts each paragraph is a case with its own database, where the collection `c` holds
//! `{_id: 1..=3, n: 0}`. A line is `ACTOR COMMAND -> RESULT`. The actor `-` is outside any
//! transaction, `S` is a strict transaction, and any other letter is a snapshot transaction.

mod waiting;

use std::collections::BTreeMap;
use std::time::Duration;

use bson::{Bson, DateTime, Document, Uuid, doc};
use database::ttl;

use super::harness::{TestClient, TestServer};
use crate::diagnostics::Counters;

/// A connection that runs all of its commands in one transaction, or in none.
struct Actor {
    client: TestClient,
    /// Fields added to every command.
    always: Document,
    /// Fields added to the first command.
    first: Document,
    cursor: i64,
}

impl Actor {
    async fn new(server: &TestServer, name: &str, database: &str) -> Actor {
        let (mut always, mut first) = (doc! {"$db": database}, doc! {});
        if name != "-" {
            let level = if name == "S" {
                "linearizable"
            } else {
                "snapshot"
            };
            always.extend(
                doc! {"lsid": {"id": Uuid::new()}, "txnNumber": 1_i64, "autocommit": false},
            );
            first = doc! {"startTransaction": true, "readConcern": {"level": level}};
        }
        Actor {
            client: server.connect().await,
            always,
            first,
            cursor: 0,
        }
    }

    /// Inserts `count` documents into `c`, and returns the non-transactional actor that did so.
    async fn seeding(server: &TestServer, database: &str, count: i32) -> Actor {
        let mut actor = Actor::new(server, "-", database).await;
        let documents: Vec<_> = (1..=count).map(|id| doc! {"_id": id, "n": 0}).collect();
        actor
            .succeed(doc! {"insert": "c", "documents": documents})
            .await;
        actor
    }

    async fn send(&mut self, mut command: Document) {
        if command.keys().any(|name| name.ends_with("Transaction")) {
            command.insert("$db", "admin");
        }
        if command.contains_key("getMore") {
            command.insert("getMore", self.cursor);
        }
        command.extend(std::mem::take(&mut self.first));
        for (name, value) in self.always.clone() {
            command.entry(name).or_insert(value);
        }
        self.client.send_command(&command, 0).await;
    }

    /// The next reply, in the notation of the scripts.
    async fn result(&mut self) -> String {
        let reply = tokio::time::timeout(WAIT_TIMEOUT, self.client.reply()).await;
        let reply = reply.expect("the command is not blocked").expect("a reply");
        let write_error = reply
            .get_array("writeErrors")
            .ok()
            .and_then(|it| it[0].as_document());
        if let Ok(code) = write_error.unwrap_or(&reply).get_i32("code") {
            return format!("error {code}");
        }
        if let Ok(cursor) = reply.get_document("cursor") {
            self.cursor = cursor.get_i64("id").expect("a cursor id");
            let batch = cursor.get("firstBatch").or(cursor.get("nextBatch"));
            return batch
                .expect("a batch")
                .clone()
                .into_relaxed_extjson()
                .to_string();
        }
        let count = |name| Some(format!(" {name}={}", reply.get(name)?));
        let counts: String = ["n", "nModified"].into_iter().filter_map(count).collect();
        format!("ok{counts}")
    }

    async fn run(&mut self, command: Document) -> String {
        self.send(command).await;
        self.result().await
    }

    async fn succeed(&mut self, command: Document) {
        let result = self.run(command.clone()).await;
        assert!(!result.starts_with("error"), "{command}: {result}");
    }
}

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, polling)
        .await
        .expect("the condition comes true");
}

fn increment(id: i32) -> Document {
    doc! {"update": "c", "updates": [{"q": {"_id": id}, "u": {"$inc": {"n": 1}}}]}
}

fn commit() -> Document {
    doc! {"commitTransaction": 1}
}

async fn play(script: &str) {
    let server = TestServer::start().await;
    for (number, case) in script.split("\n\n").enumerate() {
        let database = format!("case{number}");
        let mut actors = BTreeMap::from([("-", Actor::seeding(&server, &database, 3).await)]);
        for line in case.lines().filter(|line| !line.starts_with('#')) {
            let (name, rest) = line.split_once(' ').expect("an actor");
            let (command, expected) = rest.split_once(" -> ").expect("a result");
            let json: serde_json::Value = serde_json::from_str(command).expect("JSON");
            let Ok(Bson::Document(command)) = Bson::try_from(json) else {
                panic!("not a document: {line}");
            };
            let mut actor = match actors.remove(name) {
                Some(actor) => actor,
                None => Actor::new(&server, name, &database).await,
            };
            assert_eq!(actor.run(command).await, expected, "{line}\nin\n{case}");
            actors.insert(name, actor);
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_over_the_pre_image_limit_is_aborted() {
    const DOCUMENT_BYTES: usize = 13 << 20;
    let count =
        (state_machine::limits::TRANSACTION_PRE_IMAGE_BYTES_MAX / DOCUMENT_BYTES + 1) as i32;
    let server = TestServer::start().await;
    let mut outside = Actor::new(&server, "-", "test").await;
    outside
        .succeed(doc! {"create": "c", "changeStreamPreAndPostImages": {"enabled": true}})
        .await;
    for id in 1..=count {
        let large = doc! {"_id": id, "text": "x".repeat(DOCUMENT_BYTES)};
        outside
            .succeed(doc! {"insert": "c", "documents": [large]})
            .await;
    }
    let delete =
        |last: i32| doc! {"delete": "c", "deletes": [{"q": {"_id": {"$lte": last}}, "limit": 0}]};
    let mut transaction = Actor::new(&server, "A", "test").await;
    transaction.succeed(delete(count - 1)).await;
    assert_eq!(transaction.run(delete(count)).await, "error 257");
    assert_eq!(transaction.run(commit()).await, "error 251");
    assert_eq!(
        outside.run(doc! {"count": "c"}).await,
        format!("ok n={count}")
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_may_exceed_a_log_entry_but_not_its_memory() {
    const DOCUMENT_BYTES: usize = 11 << 20;
    let fitting = (database::limits::COMMIT_ENTRY_BYTES_MAX / DOCUMENT_BYTES + 1) as i32;
    let insert = |id: i32| doc! {"insert": "c", "documents": [{"_id": id, "text": "x".repeat(DOCUMENT_BYTES)}]};
    let server = TestServer::start().await;
    let mut outside = Actor::new(&server, "-", "test").await;
    let mut transaction = Actor::new(&server, "A", "test").await;
    for id in 0..fitting {
        transaction.succeed(insert(id)).await;
    }
    assert_eq!(outside.run(doc! {"count": "c"}).await, "ok n=0");
    transaction.succeed(commit()).await;
    transaction.succeed(commit()).await;
    let committed = format!("ok n={fitting}");
    assert_eq!(outside.run(doc! {"count": "c"}).await, committed);

    let mut excessive = Actor::new(&server, "B", "test").await;
    for id in fitting.. {
        match excessive.run(insert(id)).await.as_str() {
            "error 257" => break,
            result => assert_eq!(result, "ok n=1"),
        }
    }
    assert_eq!(excessive.run(commit()).await, "error 251");
    assert_eq!(outside.run(doc! {"count": "c"}).await, committed);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_strict_transaction_is_validated_against_the_end_of_a_large_entry() {
    let server = TestServer::start().await;
    for (last, expected) in [(99, "ok"), (-1, "error 112")] {
        let database = format!("last{last}");
        let mut outside = Actor::seeding(&server, &database, 1).await;
        let mut strict = Actor::new(&server, "S", &database).await;
        strict
            .succeed(doc! {"find": "c", "filter": {"_id": {"$lt": 0}}})
            .await;
        let documents = [2, 3, 4, last].map(|id| doc! {"_id": id, "text": "x".repeat(1_300_000)});
        outside
            .succeed(doc! {"insert": "c", "documents": documents.to_vec()})
            .await;
        strict.succeed(increment(1)).await;
        assert_eq!(strict.run(commit()).await, expected);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interleavings_have_the_results_of_mongodb() {
    play(include_str!("interleavings.txt")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strict_transactions_conflict_only_on_what_they_read() {
    play(include_str!("strict.txt")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ttl_deletion_aborts_only_the_strict_transactions_that_read_the_document() {
    let server = TestServer::start_with(|it| it.ttl_period = Duration::from_millis(10)).await;
    let mut outside = Actor::seeding(&server, "test", 4).await;
    let index = doc! {"key": {"at": 1}, "name": "at", "expireAfterSeconds": 0};
    outside
        .succeed(doc! {"createIndexes": "t", "indexes": [index], "$db": "other"})
        .await;
    let documents = vec![
        doc! {"_id": 1, "at": DateTime::from_millis(0)},
        doc! {"_id": 2},
    ];
    outside
        .succeed(doc! {"insert": "t", "documents": documents, "$db": "other"})
        .await;
    let find = |filter: Document| doc! {"find": "t", "filter": filter, "$db": "other"};
    let mut open = Vec::new();
    for (id, read, expected) in [
        (1, doc! {"find": "c", "filter": {"_id": 1}}, "ok"),
        (2, find(doc! {"_id": {"$gt": 1}}), "ok"),
        (3, find(doc! {"_id": 1}), "error 112"),
        (4, find(doc! {}), "error 112"),
    ] {
        let mut strict = Actor::new(&server, "S", "test").await;
        strict.succeed(read).await;
        strict.succeed(increment(id)).await;
        open.push((id, strict, expected));
    }
    let monitor = tokio::spawn(ttl::run(server.server.database.clone()));
    until(async || Counters::read(&server.server.database.ttl().deleted) == 1).await;
    monitor.abort();
    for (id, mut strict, expected) in open {
        assert_eq!(strict.run(commit()).await, expected, "transaction {id}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_ttl_pass_deletes_more_than_fits_in_a_log_entry() {
    let server = TestServer::start().await;
    let mut client = Actor::seeding(&server, "test", 10).await;
    let set = doc! {"$set": {"at": DateTime::from_millis(0), "text": "x".repeat(4 << 20)}};
    client
        .succeed(doc! {"update": "c", "updates": [{"q": {}, "u": set, "multi": true}]})
        .await;
    let index = doc! {"key": {"at": 1}, "name": "at", "expireAfterSeconds": 0};
    client
        .succeed(doc! {"createIndexes": "c", "indexes": [index]})
        .await;
    assert!(ttl::pass(&server.server.database).await.is_ok());
    assert_eq!(client.run(doc! {"count": "c"}).await, "ok n=0");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_that_one_command_supersedes_count_towards_the_limit() {
    let server = TestServer::start().await;
    let mut transaction = Actor::new(&server, "A", "test").await;
    let replace = |n: i32| {
        let document = doc! {"n": n, "text": "x".repeat(1 << 20)};
        doc! {"q": {"_id": 1}, "u": document, "upsert": true}
    };
    let updates: Vec<_> = (0..11).map(replace).collect();
    let command = doc! {"update": "c", "updates": updates};
    // The planner splits each client command into three write commands, each of which keeps only
    // its last version of the document.
    for _ in 0..3 {
        transaction.succeed(command.clone()).await;
    }
    assert_eq!(transaction.run(command).await, "error 257");
    server.stop().await;
}
