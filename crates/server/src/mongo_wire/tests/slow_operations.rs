//! The contents and the threshold of the slow operation log.

use bson::{Bson, Document, doc};

use super::harness::{TestClient, TestServer};

impl TestServer {
    /// The only line that was logged since the last call.
    fn slow_line(&self) -> Document {
        let lines = std::mem::take(&mut *self.slow_lines.lock());
        assert_eq!(lines.len(), 1, "{lines:?}");
        let line: serde_json::Value = serde_json::from_str(&lines[0]).expect("JSON");
        let line = Bson::try_from(line).expect("extended JSON");
        line.as_document().expect("a document").clone()
    }
}

async fn run(client: &mut TestClient, command: Document) -> Document {
    let mut command = command;
    if !command.contains_key("$db") {
        command.insert("$db", "test");
    }
    client.command(&command).await
}

/// A server with a hundred documents and an index on `a`, which logs every later command as slow.
async fn start_logging_every_command() -> (TestServer, TestClient) {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let documents: Vec<Document> = (0..100).map(|id| doc! {"_id": id, "a": id % 10}).collect();
    run(&mut client, doc! {"insert": "c", "documents": documents}).await;
    let index = doc! {"key": {"a": 1}, "name": "a_1"};
    run(&mut client, doc! {"createIndexes": "c", "indexes": [index]}).await;
    run(&mut client, doc! {"profile": 0, "slowms": -1}).await;
    server.slow_lines.lock().clear();
    (server, client)
}

fn attributes_of(line: &Document) -> &Document {
    assert_eq!(line.get_str("msg").ok(), Some("Slow query"));
    line.get_document("attr").expect("what is told")
}

/// The plan summary, keys examined, documents examined and rows returned of a slow log line.
fn counts(line: &Document) -> (&str, i64, i64, Option<i64>) {
    let told = attributes_of(line);
    let number = |name: &str| match told.get(name) {
        Some(Bson::Int32(number)) => Some(i64::from(*number)),
        Some(Bson::Int64(number)) => Some(*number),
        _ => None,
    };
    (
        told.get_str("planSummary").expect("a plan"),
        number("keysExamined").expect("counted"),
        number("docsExamined").expect("counted"),
        number("nreturned"),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_read_is_logged_with_its_plan_and_examined_counts() {
    let (server, mut client) = start_logging_every_command().await;
    run(&mut client, doc! {"find": "c", "filter": {"a": 3}}).await;
    let line = server.slow_line();
    assert_eq!(counts(&line), ("IXSCAN { a: 1 }", 10, 10, Some(10)));
    let about = attributes_of(&line);
    assert_eq!(about.get_str("ns").ok(), Some("test.c"));
    assert_eq!(about.get_str("name").ok(), Some("find"));
    let command = about.get_document("command").expect("the command");
    assert_eq!(command.get_document("filter").ok(), Some(&doc! {"a": 3}));
    assert!(about.contains_key("durationMillis"));

    let cases = [
        (
            doc! {"find": "c", "filter": {"_id": 3}},
            ("EXPRESS_IXSCAN { _id: 1 }", 1, 1, Some(1)),
        ),
        (
            doc! {"find": "c", "filter": {"b": 3}},
            ("COLLSCAN", 0, 100, Some(0)),
        ),
        (
            doc! {"count": "c", "query": {"a": 3}},
            ("COUNT_SCAN { a: 1 }", 10, 0, Some(1)),
        ),
        (
            doc! {"count": "c"},
            ("RECORD_STORE_FAST_COUNT", 0, 0, Some(1)),
        ),
        (
            doc! {"aggregate": "c", "pipeline": [{"$match": {"a": 3}}, {"$group": {"_id": "$a"}}], "cursor": {}},
            ("DISTINCT_SCAN { a: 1 }", 10, 0, Some(1)),
        ),
        (
            doc! {"update": "c", "updates": [{"q": {"a": 3}, "u": {"$set": {"b": 1}}, "multi": true}]},
            ("IXSCAN { a: 1 }", 10, 10, None),
        ),
    ];
    for (command, expected) in cases {
        run(&mut client, command).await;
        assert_eq!(counts(&server.slow_line()), expected);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_batch_of_a_cursor_is_logged_separately() {
    let (server, mut client) = start_logging_every_command().await;
    let reply = run(&mut client, doc! {"find": "c", "batchSize": 30}).await;
    assert_eq!(counts(&server.slow_line()), ("COLLSCAN", 0, 30, Some(30)));
    let cursor = reply.get_document("cursor").expect("a cursor");
    let id = cursor.get_i64("id").expect("open");
    run(
        &mut client,
        doc! {"getMore": id, "collection": "c", "batchSize": 20},
    )
    .await;
    let line = server.slow_line();
    assert_eq!(counts(&line), ("COLLSCAN", 0, 20, Some(20)));
    assert_eq!(attributes_of(&line).get_str("ns").ok(), Some("test.c"));
    server.stop().await;
}

/// The profiler shows later batches with the command that opened their cursor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_profiled_batch_names_the_command_that_opened_its_cursor() {
    let (server, mut client) = start_logging_every_command().await;
    run(&mut client, doc! {"profile": 1}).await;
    let filter = doc! {"a": {"$lt": 7}};
    let opened = doc! {"find": "c", "filter": filter.clone(), "batchSize": 30};
    let reply = run(&mut client, opened).await;
    let cursor = reply.get_document("cursor").expect("a cursor");
    let id = cursor.get_i64("id").expect("open");
    run(&mut client, doc! {"getMore": id, "collection": "c"}).await;
    let profiled = doc! {"find": "system.profile", "filter": {"op": "getmore"}};
    let reply = run(&mut client, profiled).await;
    let found = reply.get_document("cursor").expect("a cursor");
    let found = found.get_array("firstBatch").expect("a batch");
    assert_eq!(found.len(), 1, "{found:?}");
    let found = found[0].as_document().expect("a document");
    let origin = found.get_document("originatingCommand").expect("known");
    assert_eq!(origin.get_document("filter").ok(), Some(&filter));
    assert_eq!(found.get_i64("cursorid").ok(), Some(id));
    assert_eq!(found.get_i32("nreturned").ok(), Some(40));
    assert_eq!(found.get_bool("cursorExhausted").ok(), Some(true));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_threshold_and_the_sample_rate_are_respected() {
    let (server, mut client) = start_logging_every_command().await;
    run(&mut client, doc! {"profile": 0, "slowms": 40}).await;
    server.slow_lines.lock().clear();
    run(&mut client, doc! {"ping": 1}).await;
    assert_eq!(server.slow_lines.lock().len(), 0);
    let blocked = doc! {
        "configureFailPoint": "failCommand", "mode": {"times": 1},
        "data": {"failCommands": ["count"], "blockConnection": true, "blockTimeMS": 60},
        "$db": "admin",
    };
    run(&mut client, blocked).await;
    run(&mut client, doc! {"count": "c"}).await;
    let lines = server.slow_lines.lock().clone();
    assert!(
        lines.iter().any(|line| line.contains("\"name\":\"count\"")),
        "{lines:?}"
    );
    run(
        &mut client,
        doc! {"profile": 0, "slowms": -1, "sampleRate": 0},
    )
    .await;
    server.slow_lines.lock().clear();
    run(&mut client, doc! {"ping": 1}).await;
    assert_eq!(server.slow_lines.lock().len(), 0);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_failed_command_is_logged_truncated_with_its_error_code() {
    let (server, mut client) = start_logging_every_command().await;
    let many: Vec<i32> = (0..20_000).collect();
    let filter = doc! {"$nonsense": many};
    run(&mut client, doc! {"find": "c", "filter": filter}).await;
    let line = server.slow_lines.lock()[0].clone();
    assert!(line.len() < 4_096, "{}", line.len());
    let line = server.slow_line();
    let command = attributes_of(&line).get_document("command").expect("begun");
    assert_eq!(command.get_bool("$truncated").ok(), Some(true));
    assert_eq!(attributes_of(&line).get_i32("errCode").ok(), Some(2));
    server.stop().await;
}

/// A fail point delays two of the transaction's statements.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_transaction_is_logged_when_it_ends() {
    let (server, mut client) = start_logging_every_command().await;
    run(&mut client, doc! {"profile": 0, "slowms": 50}).await;
    let blocked = doc! {
        "configureFailPoint": "failCommand", "mode": {"times": 2},
        "data": {"failCommands": ["find"], "blockConnection": true, "blockTimeMS": 30},
        "$db": "admin",
    };
    run(&mut client, blocked).await;
    server.slow_lines.lock().clear();
    let session = doc! {"id": bson::Uuid::from_bytes([7; 16])};
    let part = |mut command: Document| {
        command.extend(doc! {"lsid": session.clone(), "txnNumber": 3_i64, "autocommit": false});
        command
    };
    let mut first = part(doc! {"insert": "c", "documents": [{"_id": "a"}, {"_id": "b"}]});
    first.insert("startTransaction", true);
    run(&mut client, first).await;
    run(&mut client, part(doc! {"find": "c", "limit": 1})).await;
    run(&mut client, part(doc! {"find": "c", "limit": 1})).await;
    let commit = part(doc! {"commitTransaction": 1, "$db": "admin"});
    let reply = run(&mut client, commit).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");

    let mut lines = server.slow_lines.lock().clone();
    lines.retain(|line| line.contains("\"msg\":\"transaction\""));
    assert_eq!(lines.len(), 1, "{lines:?}");
    let line: serde_json::Value = serde_json::from_str(&lines[0]).expect("JSON");
    assert_eq!(line["c"], "TXN");
    let told = &line["attr"];
    assert_eq!(told["parameters"]["txnNumber"], 3);
    assert_eq!(told["parameters"]["autocommit"], false);
    let id = "07070707-0707-0707-0707-070707070707";
    assert_eq!(told["parameters"]["lsid"]["id"]["$uuid"], id);
    assert_eq!(told["terminationCause"], "committed");
    assert_eq!(told["documentsWritten"], 2);
    let number = |name: &str| told[name].as_i64().expect("a number");
    assert!(number("durationMillis") >= 60, "{told}");
    assert!(number("timeActiveMicros") >= 60_000, "{told}");
    assert!(number("timeInactiveMicros") >= 0, "{told}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn debug_levels_log_connections_and_all_commands_and_get_log_returns_lines() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let verbose = doc! { "verbosity": 1 };
    let set = doc! { "setParameter": 1, "logComponentVerbosity": {"command": &verbose, "network": &verbose}, "$db": "admin" };
    client.command(&set).await;
    server.slow_lines.lock().clear();
    let mut other = server.connect().await;
    other.command(&doc! { "ping": 1, "$db": "admin" }).await;
    let lines = server.slow_lines.lock().join("\n");
    assert!(lines.contains("D1 NETWORK  connection accepted"), "{lines}");
    assert!(lines.contains("\"name\":\"ping\""), "{lines}");
    let log = client
        .command(&doc! { "getLog": "global", "$db": "admin" })
        .await;
    let kept = log.get_array("log").expect("lines");
    let kept: Vec<&str> = kept.iter().filter_map(bson::Bson::as_str).collect();
    assert!(
        kept.iter().any(|line| line.contains("\"name\":\"ping\"")),
        "{kept:?}"
    );
    assert!(
        kept.iter()
            .all(|line| serde_json::from_str::<serde_json::Value>(line).is_ok())
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_profile_can_be_read_in_batches() {
    let (server, mut client) = start_logging_every_command().await;
    run(&mut client, doc! {"profile": 2}).await;
    run(&mut client, doc! {"find": "c"}).await;
    let view = doc! {"create": "v", "viewOn": "system.profile", "pipeline": []};
    run(&mut client, view).await;
    for name in ["system.profile", "v"] {
        let reply = run(&mut client, doc! {"find": name, "batchSize": 1}).await;
        let cursor = reply.get_document("cursor").expect("a cursor");
        let id = cursor.get_i64("id").expect("open");
        let reply = run(&mut client, doc! {"getMore": id, "collection": name}).await;
        assert!(reply.contains_key("cursor"), "{reply}");
    }
    server.stop().await;
}
