//! Operational commands: statistics for monitoring tools, the `fsync` lock, and `compact`.

use std::time::Duration;

use bson::{Document, doc};

use super::harness::{TestClient, TestServer};

/// Timeout for operations that should finish immediately.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

async fn run(client: &mut TestClient, command: Document) -> Document {
    let reply = client.command(&command).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{command}: {reply}");
    reply
}

async fn status(client: &mut TestClient, more: Document) -> Document {
    let mut asked = doc! {"serverStatus": 1, "$db": "admin"};
    asked.extend(more);
    run(client, asked).await
}

/// The value at a path in a document.
fn at<'a>(document: &'a Document, path: &[&str]) -> &'a bson::Bson {
    let (last, parents) = path.split_last().expect("a path");
    let parent = parents.iter().fold(document, |document, name| {
        document.get_document(name).expect(name)
    });
    parent.get(last).expect(last)
}

fn number(document: &Document, path: &[&str]) -> i64 {
    let value = at(document, path);
    let int = value.as_i64().or(value.as_i32().map(i64::from));
    int.unwrap_or_else(|| panic!("{path:?}: {value}"))
}

/// `mongostat` fails if one of these fields is missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_has_what_mongostat_reads() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    run(
        &mut client,
        doc! {"insert": "c", "documents": [{}, {}], "$db": "test"},
    )
    .await;
    client
        .command(&doc! {"find": "c", "filter": {"$x": 1}, "$db": "test"})
        .await;
    let status = status(&mut client, doc! {}).await;
    assert!(number(&status, &["mem", "resident"]) > 0);
    assert!(number(&status, &["mem", "virtual"]) >= number(&status, &["mem", "resident"]));
    assert_eq!(at(&status, &["mem", "supported"]).as_bool(), Some(true));
    assert_eq!(at(&status, &["repl", "ismaster"]).as_bool(), Some(true));
    assert_eq!(number(&status, &["opcounters", "insert"]), 2);
    assert_eq!(number(&status, &["opcountersRepl", "insert"]), 0);
    assert_eq!(number(&status, &["asserts", "user"]), 1);
    assert_eq!(number(&status, &["globalLock", "currentQueue", "total"]), 0);
    assert_eq!(number(&status, &["connections", "current"]), 1);
    assert_eq!(
        number(
            &status,
            &["electionMetrics", "electionTimeout", "successful"]
        ),
        1
    );
    let cache = |name| number(&status, &["wiredTiger", "cache", name]);
    let (dirty, held) = (
        cache("tracked dirty bytes in the cache"),
        cache("bytes currently in the cache"),
    );
    assert!(0 < dirty && dirty <= held && held < cache("maximum bytes configured"));
    for path in [
        &["globalLock", "activeClients", "readers"][..],
        &["extra_info", "page_faults"],
        &["wiredTiger", "transaction", "transaction checkpoints"],
        &["wiredTiger", "concurrentTransactions", "read", "out"],
        &["wiredTiger", "concurrentTransactions", "write", "out"],
        &["network", "bytesIn"],
        &["network", "bytesOut"],
    ] {
        assert!(number(&status, path) >= 0);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sections_are_switched_off_and_on_by_name() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let has = |status: &Document, names: [&str; 3]| names.map(|name| status.contains_key(name));
    let names = ["repl", "mem", "opcounters"];
    for (options, expected) in [
        (doc! {}, [true; 3]),
        (doc! {"repl": 0, "mem": false}, [false, false, true]),
        (doc! {"none": 1}, [false; 3]),
        (doc! {"none": 1, "mem": 1}, [false, true, false]),
        (doc! {"recordStats": 0, "repl": {}}, [true; 3]),
    ] {
        let status = status(&mut client, options.clone()).await;
        assert_eq!(has(&status, names), expected, "{options}");
        assert!(status.contains_key("uptime"));
    }
    let histograms = doc! {"opLatencies": {"histograms": true}};
    let status = status(&mut client, histograms).await;
    assert!(
        at(&status, &["opLatencies", "commands", "histogram"])
            .as_array()
            .is_some_and(|classes| !classes.is_empty())
    );
    server.stop().await;
}

/// The expected counts are MongoDB's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn top_counts_the_commands_of_a_collection_by_category() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let index = doc! {"key": {"z": 1}, "name": "z_1"};
    for mut command in [
        doc! {"update": "c", "updates": [{"q": {"a": 1}, "u": {"$set": {"r": 1}}, "upsert": true}]},
        doc! {"findAndModify": "c", "query": {"a": 1}, "update": {"$set": {"r": 2}}},
        doc! {"find": "c"},
        doc! {"aggregate": "c", "pipeline": [], "cursor": {}},
        doc! {"distinct": "c", "key": "a"},
        doc! {"count": "c"},
        doc! {"createIndexes": "c", "indexes": [index]},
        doc! {"listIndexes": "c"},
        doc! {"collStats": "c"},
        doc! {"insert": "c", "documents": [{}, {}]},
        doc! {"delete": "c", "deletes": [{"q": {}, "limit": 0}]},
        // These commands name no collection of their database, so `top` does not count them.
        doc! {"dataSize": "test.c"},
        doc! {"usersInfo": "somebody"},
    ] {
        command.insert("$db", "test");
        run(&mut client, command).await;
    }
    let top = run(&mut client, doc! {"top": 1, "$db": "admin"}).await;
    let totals = top.get_document("totals").expect("collections");
    let names: Vec<&str> = totals.keys().map(String::as_str).collect();
    assert_eq!(names, ["note", "test.c"]);
    for (field, expected) in [
        ("total", 11),
        ("readLock", 6),
        ("writeLock", 5),
        ("queries", 1),
        ("getmore", 0),
        ("insert", 1),
        ("update", 1),
        ("remove", 1),
        ("commands", 7),
    ] {
        assert_eq!(
            number(totals, &["test.c", field, "count"]),
            expected,
            "{field}"
        );
        let time = number(totals, &["test.c", field, "time"]);
        assert_eq!(time > 0, expected > 0, "{field}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_write_waits_until_the_member_is_unlocked() {
    let server = TestServer::start().await;
    let (mut client, mut writer) = (server.connect().await, server.connect().await);
    run(&mut client, doc! {"fsync": 1, "lock": true, "$db": "admin"}).await;
    let engine = || server.server.database.node().metrics().engine;
    assert_eq!(engine().memtable_bytes + engine().sealed_bytes, 0);
    let insert = doc! {"insert": "c", "documents": [{"_id": 1}], "$db": "test"};
    writer.send_command(&insert, 0).await;
    let waits = async {
        while number(
            &status(&mut client, doc! {}).await,
            &["globalLock", "currentQueue", "writers"],
        ) == 0
        {}
    };
    tokio::time::timeout(WAIT_TIMEOUT, waits)
        .await
        .expect("the write is seen to wait");
    let count = doc! {"count": "c", "$db": "test"};
    let before = run(&mut client, count.clone()).await;
    assert_eq!(number(&before, &["n"]), 0);
    // A write that is killed while it waits has no effect.
    let mut killed = server.connect().await;
    let mut other = insert.clone();
    other.insert("comment", "killed");
    killed.send_command(&other, 0).await;
    let found = async {
        let asked = doc! {"currentOp": 1, "command.comment": "killed", "$db": "admin"};
        loop {
            let reply = run(&mut client, asked.clone()).await;
            if let Some(row) = reply.get_array("inprog").expect("rows").first() {
                break row
                    .as_document()
                    .expect("a row")
                    .get_i32("opid")
                    .expect("it");
            }
        }
    };
    let id = tokio::time::timeout(WAIT_TIMEOUT, found)
        .await
        .expect("it runs");
    run(&mut client, doc! {"killOp": 1, "op": id, "$db": "admin"}).await;
    let reply = killed.reply().await.expect("a reply");
    assert_eq!(reply.get_i32("code").ok(), Some(11601), "{reply}");

    run(&mut client, doc! {"fsyncUnlock": 1, "$db": "admin"}).await;
    let reply = writer.reply().await.expect("a reply");
    assert_eq!(reply.get_i32("n").ok(), Some(1), "{reply}");
    assert_eq!(number(&run(&mut client, count).await, &["n"]), 1);
    // A member can be stopped while it is locked.
    run(&mut client, doc! {"fsync": 1, "lock": true, "$db": "admin"}).await;
    server.stop().await;
}

/// A closing driver ends its sessions while its change stream is still waiting.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn ending_a_session_interrupts_its_waiting_get_more() {
    let server = TestServer::start().await;
    let (mut client, mut watcher) = (server.connect().await, server.connect().await);
    let session = doc! {"id": bson::Uuid::from_bytes([7; 16])};
    let watch = doc! {
        "aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {},
        "lsid": session.clone(), "$db": "test",
    };
    let opened = run(&mut watcher, watch).await;
    let id = number(&opened, &["cursor", "id"]);
    let more = doc! {
        "getMore": id, "collection": "c", "maxTimeMS": 600_000, "lsid": session.clone(), "$db": "test",
    };
    watcher.send_command(&more, 0).await;
    let runs = async {
        let asked = doc! {"currentOp": 1, "op": "getmore", "$db": "admin"};
        while run(&mut client, asked.clone())
            .await
            .get_array("inprog")
            .expect("rows")
            .is_empty()
        {}
    };
    tokio::time::timeout(WAIT_TIMEOUT, runs)
        .await
        .expect("it waits");
    run(&mut client, doc! {"endSessions": [session], "$db": "admin"}).await;
    let reply = tokio::time::timeout(WAIT_TIMEOUT, watcher.reply()).await;
    let reply = reply.expect("it ends").expect("a reply");
    assert_eq!(reply.get_i32("code").ok(), Some(237), "{reply}");
    assert_eq!(server.server.database.cursors().count(), 0);
    server.stop().await;
}

/// Catalog commands carry no timestamp of their own, yet the event needs a current `wallTime`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_catalog_event_has_a_current_wall_time() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let stream = doc! {"$changeStream": {"showExpandedEvents": true}};
    let watch = doc! {"aggregate": "c", "pipeline": [stream], "cursor": {}, "$db": "test"};
    let opened = run(&mut client, watch).await;
    let before = bson::DateTime::now();
    run(&mut client, doc! {"create": "c", "$db": "test"}).await;
    let more = doc! {
        "getMore": number(&opened, &["cursor", "id"]), "collection": "c", "$db": "test",
    };
    let batch = run(&mut client, more).await;
    let batch = at(&batch, &["cursor", "nextBatch"]).as_array().expect("it");
    let event = batch[0].as_document().expect("an event");
    assert_eq!(event.get_str("operationType").ok(), Some("create"));
    let time = event.get_datetime("wallTime").expect("a time");
    let behind = before.timestamp_millis() - time.timestamp_millis();
    assert!(behind <= 1_000, "{time}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compact_logs_that_a_cursor_blocks_it_and_resumes_when_the_cursor_closes() {
    let server = TestServer::start().await;
    let (mut client, mut operator) = (server.connect().await, server.connect().await);
    let insert = doc! {"insert": "c", "documents": [{}, {}, {}], "$db": "test"};
    run(&mut client, insert.clone()).await;
    let opened = run(
        &mut client,
        doc! {"find": "c", "batchSize": 1, "$db": "test"},
    )
    .await;
    run(&mut client, insert.clone()).await;
    let compacting = run(
        &mut operator,
        doc! {"compact": "c", "force": true, "$db": "test"},
    );
    let reading = async {
        let log = doc! {"getLog": "global", "$db": "admin"};
        while !run(&mut client, log.clone())
            .await
            .to_string()
            .contains("compact is blocked")
        {}
        let cursor = number(&opened, &["cursor", "id"]);
        run(
            &mut client,
            doc! {"killCursors": "c", "cursors": [cursor], "$db": "test"},
        )
        .await;
        // Keep writing: an idle member releases old versions by itself, which would hide a
        // `compact` that stays blocked.
        loop {
            run(&mut client, insert.clone()).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        ended = tokio::time::timeout(WAIT_TIMEOUT, compacting) => drop(ended.expect("compact ends")),
        () = reading => {}
    }
    let status = status(&mut operator, doc! {}).await;
    assert_eq!(number(&status, &["metrics", "cursor", "open", "total"]), 0);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_of_the_two_default_concerns_both_take_effect() {
    let server = TestServer::start().await;
    let (mut one, mut other) = (server.connect().await, server.connect().await);
    let set =
        |name: &str, value: Document| doc! {"setDefaultRWConcern": 1, name: value, "$db": "admin"};
    for (timeout, level) in (60_000..60_020_i64).zip(["majority", "local"].into_iter().cycle()) {
        let read = set("defaultReadConcern", doc! {"level": level});
        let write = set("defaultWriteConcern", doc! {"w": 1, "wtimeout": timeout});
        tokio::join!(run(&mut one, read), run(&mut other, write));
        let both = run(&mut one, doc! {"getDefaultRWConcern": 1, "$db": "admin"}).await;
        assert_eq!(
            at(&both, &["defaultReadConcern", "level"]).as_str(),
            Some(level)
        );
        assert_eq!(number(&both, &["defaultWriteConcern", "wtimeout"]), timeout);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_level_9_a_danish_collation_is_stored_as_earlier_releases_expect_it() {
    let server = TestServer::start_at(9, |_| {}).await;
    let mut client = server.connect().await;
    let index = doc! {"key": {"s": 1}, "name": "s", "collation": {"locale": "da"}};
    for create in [
        doc! {"createIndexes": "c", "indexes": [index], "$db": "test"},
        doc! {"create": "c", "collation": {"locale": "da"}, "$db": "test"},
    ] {
        run(&mut client, create).await;
        let listed = run(&mut client, doc! {"listIndexes": "c", "$db": "test"}).await;
        assert!(
            listed.to_string().contains(r#""caseFirst": "off""#),
            "{listed}"
        );
        run(&mut client, doc! {"drop": "c", "$db": "test"}).await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_level_9_no_command_uses_a_supplemented_collation() {
    let server = TestServer::start_at(9, |_| {}).await;
    let mut client = server.connect().await;
    let index = |collation| doc! {"key": {"s": 1}, "name": "s", "collation": collation};
    let create =
        doc! {"createIndexes": "c", "indexes": [index(doc! {"locale": "se"})], "$db": "test"};
    run(&mut client, create).await;
    let listed = run(&mut client, doc! {"listIndexes": "c", "$db": "test"}).await;
    assert!(listed.to_string().contains(r#""icu4x-2.4""#), "{listed}");
    let new = doc! {"locale": "se", "version": "icu4x-2.4+2"};
    for mut command in [
        doc! {"createIndexes": "d", "indexes": [index(new.clone())]},
        doc! {"create": "d", "collation": &new},
        doc! {"create": "d", "viewOn": "c", "collation": &new},
        doc! {"update": "c", "updates": [{"q": {}, "u": {}, "collation": &new}]},
        doc! {"delete": "c", "deletes": [{"q": {}, "limit": 0, "collation": &new}]},
        doc! {"findAndModify": "c", "remove": true, "collation": &new},
        doc! {"aggregate": "c", "pipeline": [{"$out": "d"}], "cursor": {}, "collation": &new},
    ] {
        command.insert("$db", "test");
        let reply = client.command(&command).await;
        assert!(
            reply.to_string().contains("feature level 10"),
            "{command}: {reply}"
        );
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_size_uses_a_partial_index_that_holds_the_range() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let index = doc! {"key": {"a": 1}, "name": "a", "partialFilterExpression": {"a": {"$gt": 1}}};
    run(
        &mut client,
        doc! {"createIndexes": "c", "indexes": [index], "$db": "test"},
    )
    .await;
    run(
        &mut client,
        doc! {"insert": "c", "documents": [{"a": 1}, {"a": 2}], "$db": "test"},
    )
    .await;
    let from =
        |a: i32| doc! {"dataSize": "test.c", "min": {"a": a}, "max": {"a": 9}, "$db": "test"};
    assert_eq!(number(&run(&mut client, from(2)).await, &["numObjects"]), 1);
    assert_eq!(number(&client.command(&from(1)).await, &["code"]), 96);
    server.stop().await;
}
