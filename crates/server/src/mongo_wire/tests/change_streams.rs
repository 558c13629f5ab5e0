//! Change streams with concurrent writers: a waiting stream receives new events, a resumed stream
//! returns exactly the remaining ones, and streams block no other client.

mod cluster_time;
mod readers;
mod required_images;

use std::time::Duration;

use bson::{Bson, Document, Timestamp, doc};

use super::harness::{TestClient, TestServer};

/// Longer than any test, so a `getMore` that waits this long has missed a wakeup.
const FOREVER_MS: i64 = 600_000;
/// Timeout for operations that should finish immediately.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command that must succeed.
async fn run(client: &mut TestClient, mut command: Document) -> Document {
    if !command.contains_key("$db") {
        command.insert("$db", "test");
    }
    let reply = tokio::time::timeout(WAIT_TIMEOUT, client.command(&command)).await;
    let reply = reply.unwrap_or_else(|_| panic!("no answer to {command}"));
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{command}: {reply}");
    reply
}

/// One batch, with its resume token.
#[derive(Debug)]
struct Batch {
    id: i64,
    collection: String,
    events: Vec<Document>,
    token: Document,
}

impl Batch {
    fn of(reply: &Document) -> Batch {
        let cursor = reply
            .get_document("cursor")
            .unwrap_or_else(|_| panic!("{reply}"));
        let events = cursor
            .get_array("firstBatch")
            .or_else(|_| cursor.get_array("nextBatch"));
        let events = events.expect("a batch").iter();
        let namespace = cursor.get_str("ns").expect("a name");
        Batch {
            id: cursor.get_i64("id").expect("an id"),
            collection: namespace.split_once('.').expect("a namespace").1.to_owned(),
            events: events
                .map(|event| event.as_document().expect("an event").clone())
                .collect(),
            token: cursor
                .get_document("postBatchResumeToken")
                .expect("every batch has a token")
                .clone(),
        }
    }

    fn data(&self) -> &str {
        self.token.get_str("_data").expect("text")
    }
}

fn watch(target: impl Into<Bson>, options: Document, batch_size: i32) -> Document {
    let pipeline = vec![doc! { "$changeStream": options }];
    let cursor = doc! { "batchSize": batch_size };
    doc! { "aggregate": target.into(), "pipeline": pipeline, "cursor": cursor, "$db": "test" }
}

async fn open(client: &mut TestClient, command: Document) -> Batch {
    Batch::of(&run(client, command).await)
}

fn more(batch: &Batch, patience_ms: i64) -> Document {
    doc! {
        "getMore": batch.id, "collection": &batch.collection, "maxTimeMS": patience_ms, "$db": "test",
    }
}

/// Waits until `count` `getMore`s are running, and returns their operation ids.
async fn waiting(client: &mut TestClient, count: usize) -> Vec<i32> {
    let asked = doc! { "currentOp": 1, "op": "getmore", "$db": "admin" };
    let asking = async {
        loop {
            let reply = client.command(&asked).await;
            let rows = reply.get_array("inprog").expect("rows");
            if rows.len() == count {
                let rows = rows.iter().filter_map(Bson::as_document);
                return rows
                    .map(|row| row.get_i32("opid").expect("a number"))
                    .collect();
            }
        }
    };
    let found = tokio::time::timeout(WAIT_TIMEOUT, asking).await;
    found.unwrap_or_else(|_| panic!("{count} batches are waited for"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_get_more_receives_the_write_of_another_client() {
    let server = TestServer::start().await;
    let (mut writer, mut watcher) = (server.connect().await, server.connect().await);
    let stream = open(&mut watcher, watch("c", doc! {}, 10)).await;
    assert!(stream.events.is_empty());
    watcher.send_command(&more(&stream, FOREVER_MS), 0).await;
    waiting(&mut writer, 1).await;
    // A write to another collection does not end the wait.
    run(
        &mut writer,
        doc! { "insert": "d", "documents": [{ "_id": 1 }] },
    )
    .await;
    waiting(&mut writer, 1).await;
    run(
        &mut writer,
        doc! { "insert": "c", "documents": [{ "_id": 2 }] },
    )
    .await;
    let reply = tokio::time::timeout(WAIT_TIMEOUT, watcher.reply()).await;
    let batch = Batch::of(&reply.expect("it is told").expect("a reply"));
    assert_eq!(batch.events.len(), 1);
    let key = batch.events[0].get_document("documentKey");
    assert_eq!(key.expect("a key"), &doc! { "_id": 2 });
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_batch_has_a_newer_token() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let stream = open(&mut client, watch("c", doc! {}, 10)).await;
    run(
        &mut client,
        doc! { "insert": "d", "documents": [{ "_id": 1 }] },
    )
    .await;
    let empty = Batch::of(&run(&mut client, more(&stream, 1)).await);
    assert!(empty.events.is_empty());
    assert!(empty.data() > stream.data(), "{stream:?} {empty:?}");
    // A non-empty batch has the token of its last event, regardless of later writes.
    for collection in ["c", "d"] {
        let documents = vec![doc! { "_id": 2 }];
        run(
            &mut client,
            doc! { "insert": collection, "documents": documents },
        )
        .await;
    }
    let full = Batch::of(&run(&mut client, more(&stream, 1)).await);
    let last = full.events.last().expect("an event").get_document("_id");
    assert_eq!(last.ok(), Some(&full.token));
    let empty = Batch::of(&run(&mut client, more(&stream, 1)).await);
    assert!(empty.data() > full.data(), "{full:?} {empty:?}");
    server.stop().await;
}

/// Runs a random write on one of two collections, sometimes on several documents.
async fn write_something(client: &mut TestClient, random: &mut u64, number: i32) {
    let mut below = |end: u64| platform::splitmix64(random) % end;
    let collection = ["a", "b"][below(2) as usize];
    let id = below(8) as i32;
    let set = doc! { "$set": { "n": number, format!("f{}", below(3)): number } };
    let mut command = match below(12) {
        0 | 1 => {
            let documents: Vec<Document> = (0..=below(4) as i32)
                .map(|place| doc! { "_id": number * 10 + 100 + place })
                .collect();
            doc! { "insert": collection, "documents": documents }
        }
        2..=5 => {
            doc! { "update": collection, "updates": [{ "q": { "_id": id }, "u": set, "upsert": true }] }
        }
        6 => {
            doc! { "update": collection, "updates": [{ "q": { "_id": id }, "u": { "n": number }, "upsert": true }] }
        }
        7 => doc! { "update": collection, "updates": [{ "q": {}, "u": set, "multi": true }] },
        8 => doc! { "delete": collection, "deletes": [{ "q": { "_id": id }, "limit": 1 }] },
        9 => {
            doc! { "delete": collection, "deletes": [{ "q": { "_id": { "$gt": 200 } }, "limit": 0 }] }
        }
        10 => {
            doc! { "createIndexes": collection, "indexes": [{ "key": { format!("f{number}"): 1 }, "name": format!("f{number}") }] }
        }
        _ => doc! { "drop": collection },
    };
    command.insert("$db", "test");
    // Ignore the reply: a `drop` may find no collection.
    client.command(&command).await;
}

/// Drains a stream. Returns its events, and each batch's token with the number of events before it.
async fn drain_stream(
    client: &mut TestClient,
    command: Document,
    batch_size: i32,
) -> (Vec<Document>, Vec<(usize, Document)>) {
    let mut batch = open(client, command).await;
    let (mut events, mut tokens) = (Vec::new(), Vec::<(usize, Document)>::new());
    loop {
        // An empty batch is not the end if its token has advanced.
        let known = tokens.last().map(|(_, token)| token);
        let is_last = batch.events.is_empty() && known == Some(&batch.token);
        events.append(&mut batch.events);
        tokens.push((events.len(), batch.token.clone()));
        if is_last {
            let kill = doc! { "killCursors": &batch.collection, "cursors": [batch.id] };
            run(client, kill).await;
            return (events, tokens);
        }
        let mut next = more(&batch, 1);
        next.insert("batchSize", batch_size);
        batch = Batch::of(&run(client, next).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resuming_from_any_token_returns_exactly_the_remaining_events() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    for seed in 1..=2 {
        let mut random = seed;
        // The first write marks the start time of this history.
        let begun = run(
            &mut client,
            doc! { "insert": "a", "documents": [{ "_id": -(seed as i64) }] },
        );
        let start = begun.await.get_timestamp("operationTime").expect("a time");
        for number in 0..40 {
            write_something(&mut client, &mut random, number).await;
        }
        let all_from = |start: &str, value: Bson, batch_size| {
            let options = doc! { start: value, "showExpandedEvents": true };
            watch(1, options, batch_size)
        };
        let from_start = |batch_size| all_from("startAtOperationTime", start.into(), batch_size);
        let (all, _) = drain_stream(&mut client, from_start(1_000), 1_000).await;
        assert!(all.len() > 40, "seed {seed}: {} events", all.len());
        let (same, tokens) = drain_stream(&mut client, from_start(3), 3).await;
        assert_eq!(same, all, "seed {seed}");
        let of_events = all.iter().enumerate().map(|(place, event)| {
            let token = event.get_document("_id").expect("a token");
            (place + 1, token.clone())
        });
        for (place, token) in tokens.into_iter().chain(of_events) {
            let size = 1 + (platform::splitmix64(&mut random) % 20) as i32;
            let resumed = all_from("resumeAfter", token.clone().into(), size);
            let (rest, _) = drain_stream(&mut client, resumed, size).await;
            assert_eq!(rest, all[place..], "seed {seed}, after {place}: {token}");
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn waiting_streams_do_not_block_other_clients() {
    // This many watchers would exceed the memory budget if each reserved a full batch.
    const WATCHERS: usize = 100;
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let mut watchers = Vec::new();
    for _ in 0..WATCHERS {
        let mut watcher = server.connect().await;
        let stream = open(&mut watcher, watch("c", doc! {}, 10)).await;
        watcher.send_command(&more(&stream, FOREVER_MS), 0).await;
        watchers.push(watcher);
    }
    waiting(&mut client, WATCHERS).await;
    let large = "x".repeat(4 << 20);
    let documents: Vec<Document> = (0..3).map(|id| doc! { "_id": id, "x": &large }).collect();
    run(&mut client, doc! { "insert": "d", "documents": documents }).await;
    let found = run(&mut client, doc! { "find": "d" }).await;
    let batch = found.get_document("cursor").expect("a cursor");
    assert_eq!(batch.get_array("firstBatch").expect("rows").len(), 3);
    assert_eq!(waiting(&mut client, WATCHERS).await.len(), WATCHERS);
    // Every watcher receives the event, although one of them never reads.
    run(
        &mut client,
        doc! { "insert": "c", "documents": [{ "_id": 1 }] },
    )
    .await;
    for watcher in watchers.iter_mut().skip(1) {
        let reply = tokio::time::timeout(WAIT_TIMEOUT, watcher.reply()).await;
        let batch = Batch::of(&reply.expect("it is told").expect("a reply"));
        assert_eq!(batch.events.len(), 1);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_get_more_is_interrupted_by_kill_cursors_and_kill_op() {
    let server = TestServer::start().await;
    let (mut client, mut watcher) = (server.connect().await, server.connect().await);
    for (by_cursor, code) in [(true, 237), (false, 11601)] {
        let stream = open(&mut watcher, watch("c", doc! {}, 10)).await;
        watcher.send_command(&more(&stream, FOREVER_MS), 0).await;
        let operation = waiting(&mut client, 1).await[0];
        let kill = match by_cursor {
            true => doc! { "killCursors": "c", "cursors": [stream.id] },
            false => doc! { "killOp": 1, "op": operation, "$db": "admin" },
        };
        run(&mut client, kill).await;
        let reply = tokio::time::timeout(WAIT_TIMEOUT, watcher.reply()).await;
        let reply = reply.expect("it ends").expect("a reply");
        assert_eq!(reply.get_i32("code").ok(), Some(code), "{reply}");
        let reply = watcher.command(&more(&stream, 1)).await;
        assert_eq!(reply.get_i32("code").ok(), Some(43), "{reply}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_closes_after_its_invalidate_event() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    run(
        &mut client,
        doc! { "insert": "c", "documents": [{ "_id": 1 }] },
    )
    .await;
    let stream = open(&mut client, watch("c", doc! {}, 10)).await;
    run(&mut client, doc! { "drop": "c" }).await;
    run(
        &mut client,
        doc! { "insert": "c", "documents": [{ "_id": 2 }] },
    )
    .await;
    // Read one event per batch, so that the final `invalidate` event fills its batch.
    let mut next = more(&stream, FOREVER_MS);
    next.insert("batchSize", 1);
    let mut invalidation = None;
    for expected in ["drop", "invalidate"] {
        let batch = Batch::of(&run(&mut client, next.clone()).await);
        assert_eq!(
            batch.events[0].get_str("operationType").ok(),
            Some(expected)
        );
        assert_ne!(batch.id, 0);
        assert_eq!(batch.events[0].get_document("_id").ok(), Some(&batch.token));
        invalidation = Some(batch.token);
    }
    let last = Batch::of(&run(&mut client, next).await);
    assert_eq!((last.id, last.events.len()), (0, 0));
    assert_eq!(Some(&last.token), invalidation.as_ref());
    // The invalidate token works with `startAfter`, but not with `resumeAfter`.
    let options = doc! { "resumeAfter": &last.token };
    let refused = client.command(&watch("c", options, 10)).await;
    assert_eq!(refused.get_i32("code").ok(), Some(260), "{refused}");
    let options = doc! { "startAfter": &last.token };
    let again = open(&mut client, watch("c", options, 10)).await;
    assert_eq!(again.events.len(), 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_too_large_for_a_document_is_split_into_fragments() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let create = doc! { "create": "c", "changeStreamPreAndPostImages": { "enabled": true } };
    let created = run(&mut client, create).await;
    let start = created.get_timestamp("operationTime").expect("a time");
    let large = |letter: &str| letter.repeat(9 << 20);
    run(
        &mut client,
        doc! { "insert": "c", "documents": [{ "_id": 1, "x": large("a") }] },
    )
    .await;
    let change = doc! { "q": { "_id": 1 }, "u": { "$set": { "x": large("b") } } };
    run(&mut client, doc! { "update": "c", "updates": [change] }).await;
    run(
        &mut client,
        doc! { "insert": "c", "documents": [{ "_id": 2 }] },
    )
    .await;

    let command = |start: Document, splits: bool| {
        let mut options = start;
        options.insert("fullDocument", "required");
        options.insert("fullDocumentBeforeChange", "whenAvailable");
        let mut command = watch("c", options, 1);
        let stages = command.get_array_mut("pipeline").expect("stages");
        stages.push(doc! { "$match": { "documentKey._id": { "$lt": 3 } } }.into());
        if splits {
            stages.push(doc! { "$changeStreamSplitLargeEvent": {} }.into());
        }
        command
    };
    let from_start = doc! { "startAtOperationTime": start };
    let first = open(&mut client, command(from_start.clone(), false)).await;
    assert_eq!(first.events.len(), 1);
    let refused = client.command(&more(&first, 1)).await;
    assert_eq!(refused.get_i32("code").ok(), Some(10334));

    let (events, _) = drain_stream(&mut client, command(from_start, true), 1).await;
    let fragments: Vec<&Document> = events
        .iter()
        .filter_map(|event| event.get_document("splitEvent").ok())
        .collect();
    let of = |fragment: i32| doc! { "fragment": fragment, "of": 3 };
    assert_eq!(fragments, [&of(1), &of(2), &of(3)]);
    assert_eq!(events.len(), 5);
    assert_eq!(events[1].get_str("operationType").ok(), Some("update"));
    let mut fields: Vec<&str> = events[1..4]
        .iter()
        .flat_map(|event| event.keys().map(String::as_str))
        .filter(|name| !["_id", "splitEvent"].contains(name))
        .collect();
    fields.sort_unstable();
    let expected = [
        "clusterTime",
        "documentKey",
        "fullDocument",
        "fullDocumentBeforeChange",
        "ns",
        "operationType",
        "updateDescription",
        "wallTime",
    ];
    assert_eq!(fields, expected);
    // Each token resumes with exactly the remaining events, if the stream splits large events.
    for place in 0..events.len() {
        let token = events[place].get_document("_id").expect("a token");
        let resumed = command(doc! { "resumeAfter": token }, true);
        let (rest, _) = drain_stream(&mut client, resumed, 1).await;
        assert_eq!(rest, events[place + 1..], "after {place}");
    }
    let token = events[1].get_document("_id").expect("a token");
    let refused = client
        .command(&command(doc! { "resumeAfter": token }, false))
        .await;
    assert_eq!(refused.get_i32("code").ok(), Some(280), "{refused}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_can_start_at_a_wall_clock_time() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    run(
        &mut client,
        doc! { "insert": "c", "documents": [{ "_id": 1 }] },
    )
    .await;
    let now = bson::DateTime::now().timestamp_millis() / 1_000;
    let at = |seconds: i64| {
        let time = u32::try_from(seconds).expect("this century");
        doc! { "startAtOperationTime": Timestamp { time, increment: 1 } }
    };
    let earlier = open(&mut client, watch("c", at(now - 3_600), 10)).await;
    assert_eq!(earlier.events.len(), 1);
    let later = open(&mut client, watch("c", at(now + 3_600), 10)).await;
    assert!(later.events.is_empty());
    run(
        &mut client,
        doc! { "insert": "c", "documents": [{ "_id": 2 }] },
    )
    .await;
    // A start time in the future still applies after the stream is resumed from an earlier token.
    let next = Batch::of(&run(&mut client, more(&later, 1)).await);
    let resumed = watch("c", doc! { "resumeAfter": &later.token }, 10);
    assert!(next.events.is_empty() && open(&mut client, resumed).await.events.is_empty());
    server.stop().await;
}
