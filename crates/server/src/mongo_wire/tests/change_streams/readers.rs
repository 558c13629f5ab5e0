//! Readers of the change history: large records, backward reads, idle streams and quotas.

use database::ClientId;
use database::change_streams::subscriptions::{Interest, Subscription};
use state_machine::Namespace;

use super::*;

/// Inserts documents of about `bytes` each with one command.
pub(super) async fn insert(
    client: &mut TestClient,
    collection: &str,
    ids: std::ops::Range<i32>,
    bytes: usize,
) {
    let documents: Vec<_> = ids
        .map(|id| doc! { "_id": id, "x": "x".repeat(bytes) })
        .collect();
    run(
        client,
        doc! { "insert": collection, "documents": documents },
    )
    .await;
}

pub(super) fn ids(events: &[Document]) -> Vec<i32> {
    let id = |event: &Document| event.get_document("documentKey").ok()?.get_i32("_id").ok();
    events.iter().filter_map(id).collect()
}

pub(super) async fn read_oplog(client: &mut TestClient, options: Document) -> Vec<Bson> {
    let mut command = doc! { "find": "oplog.rs", "batchSize": 7, "$db": "local" };
    command.extend(options);
    let mut entries = Vec::new();
    loop {
        let reply = run(client, command).await;
        let cursor = reply.get_document("cursor").expect("a cursor");
        let batch = cursor
            .get_array("firstBatch")
            .or(cursor.get_array("nextBatch"));
        entries.extend_from_slice(batch.expect("a batch"));
        command = match cursor.get_i64("id").expect("an id") {
            0 => return entries,
            id => doc! { "getMore": id, "collection": "oplog.rs", "batchSize": 7, "$db": "local" },
        };
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_after_continues_past_a_filtered_invalidate() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let inserts = |options| {
        let mut command = watch("c", options, 10);
        let stages = command.get_array_mut("pipeline").expect("stages");
        stages.push(doc! { "$match": { "operationType": "insert" } }.into());
        command
    };
    let stream = open(&mut client, inserts(doc! {})).await;
    insert(&mut client, "c", 1..2, 0).await;
    run(&mut client, doc! { "drop": "c" }).await;
    insert(&mut client, "c", 2..3, 0).await;
    run(&mut client, doc! { "create": "other" }).await;
    let last = open(&mut client, more(&stream, FOREVER_MS)).await;
    assert_eq!((last.id, ids(&last.events)), (0, vec![1]));
    let next = open(&mut client, inserts(doc! { "startAfter": &last.token })).await;
    assert_eq!(ids(&next.events), [2]);
    let rejected = client
        .command(&inserts(doc! { "resumeAfter": &last.token }))
        .await;
    assert_eq!(rejected.get_i32("code").ok(), Some(260), "{rejected}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_resumes_anywhere_in_a_record_of_several_chunks() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let mut token = open(&mut client, watch("c", doc! {}, 0)).await.token;
    for (ids, bytes) in [
        (0..9, 50_000),
        (9..11, 0),
        (11..13, 300_000),
        (13..16, 60_000),
    ] {
        insert(&mut client, "c", ids, bytes).await;
    }
    for first in 0..16 {
        let (events, _) =
            drain_stream(&mut client, watch("c", doc! { "resumeAfter": token }, 3), 3).await;
        assert_eq!(ids(&events), Vec::from_iter(first..16));
        token = events[0].get_document("_id").expect("a token").clone();
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_oplog_has_the_same_entries_in_both_directions() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    for entry in 0..40 {
        let (count, bytes) =
            [(1, 0), (2, 9_000), (1, 140_000), (1, 50), (5, 60_000)][entry as usize % 5];
        insert(&mut client, "c", entry * 10..entry * 10 + count, bytes).await;
    }
    let mut entries = read_oplog(&mut client, doc! {}).await;
    assert_eq!(entries.len(), 82);
    for (filter, count) in [
        (doc! { "op": "c" }, 1),
        (doc! { "op": "i", "ns": "test.c" }, 80),
    ] {
        assert_eq!(
            read_oplog(&mut client, doc! { "filter": filter })
                .await
                .len(),
            count
        );
    }
    entries.reverse();
    let sort = doc! { "$natural": -1 };
    assert!(read_oplog(&mut client, doc! { "sort": &sort }).await == entries);
    let time = entries[20].as_document().and_then(|entry| entry.get("ts"));
    let bounded = doc! { "sort": sort, "skip": 3, "filter": { "ts": { "$gt": time } } };
    assert!(read_oplog(&mut client, bounded).await == entries[3..20]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_streams_are_not_woken_and_skip_unrelated_writes() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let subscribe = |name: &str| {
        Subscription::new(
            &server.server.database,
            Interest::Collection(Namespace::new("test", name)),
        )
    };
    let mut idle: Vec<_> = (0..10_000)
        .map(|number| subscribe(&format!("c{number}")))
        .collect();
    let start = server.server.database.change_history().until;
    for id in 0..40 {
        insert(&mut client, "busy", id..id + 1, 0).await;
    }
    run(
        &mut client,
        doc! { "renameCollection": "test.busy", "to": "test.c0", "$db": "admin" },
    )
    .await;
    let woken = tokio::time::timeout(WAIT_TIMEOUT, idle[0].touched.changed()).await;
    woken.expect("the rename wakes its target").expect("open");
    let renamed = *idle[0].touched.borrow();
    let all = &server.server.database.changes().subscriptions;
    assert_eq!(idle[0].skippable(all, start), renamed - 1);
    // Subscribing blocks until the current scan of the subscriptions has finished.
    drop(subscribe("other"));
    for stream in &idle[1..] {
        assert_eq!(stream.touched.has_changed().ok(), Some(false));
        assert!(stream.skippable(all, start) >= renamed);
    }
    drop(idle);
    assert_eq!(server.server.database.changes().streams(), 0);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_at_its_quota_delays_only_its_own_lagging_reads() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    insert(&mut client, "c", 0..1, 0).await;
    for (id, address, code) in [(1, [127, 0, 0, 2], None), (3, [127, 0, 0, 1], Some(50))] {
        let quota = server.server.database.changes().quotas.of(ClientId {
            address: address.into(),
            user: None,
        });
        for (id, limiter) in (id..).zip([&quota.turns, &quota.lagging_threads]) {
            let _held: Vec<_> = std::iter::from_fn(|| limiter.try_acquire()).collect();
            let limit = if code.is_some() { 50 } else { 60_000 };
            let reply = client
                .command(&doc! { "find": "oplog.rs", "maxTimeMS": limit, "$db": "local" })
                .await;
            assert_eq!(reply.get_i32("code").ok(), code, "{reply}");

            let stream = open(&mut client, watch("c", doc! {}, 10)).await;
            insert(&mut client, "c", id..id + 1, 0).await;
            let batch = open(&mut client, more(&stream, FOREVER_MS)).await;
            assert_eq!(ids(&batch.events), [id]);
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_event_waits_for_a_permit_and_is_not_skipped() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let permits = &server.server.database.changes().quotas.large_events;
    let insert_large =
        doc! { "insert": "c", "documents": [{ "_id": 9, "x": "x".repeat(600_000) }] };
    let update_large =
        doc! { "update": "c", "updates": [{ "q": { "_id": 9 }, "u": { "$set": { "n": 1 } } }] };
    let resume = |token: &Document| {
        watch(
            "c",
            doc! { "resumeAfter": token, "fullDocument": "updateLookup" },
            10,
        )
    };
    for (id, write) in [(0, insert_large), (1, update_large)] {
        let start = open(&mut client, watch("c", doc! {}, 0)).await.token;
        insert(&mut client, "c", id..id + 1, 0).await;
        run(&mut client, write).await;
        insert(&mut client, "other", id..id + 1, 0).await;

        let held: Vec<_> = std::iter::from_fn(|| permits.try_acquire()).collect();
        let first = open(&mut client, resume(&start)).await;
        assert_eq!(ids(&first.events), [id]);
        let empty = open(&mut client, resume(&first.token)).await;
        assert!(empty.events.is_empty());
        let resumed = open(&mut client, resume(&empty.token)).await;
        drop(held);

        // The client has only one read permit, so these reads succeed only if each idle stream has
        // released it.
        for stream in [first, empty, resumed] {
            let events = open(&mut client, more(&stream, FOREVER_MS)).await.events;
            assert_eq!(ids(&events), [9]);
            assert!(events[0].get_document("fullDocument").is_ok());
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_awaiting_oplog_cursor_defers_a_large_entry() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    run(&mut client, doc! { "create": "c" }).await;
    insert(&mut client, "c", 0..1, 600_000).await;
    let permits = &server.server.database.changes().quotas.large_events;
    let held: Vec<_> = std::iter::from_fn(|| permits.try_acquire()).collect();
    let filter = doc! { "op": "i" };
    let entries = read_oplog(&mut client, doc! { "filter": &filter }).await;
    assert_eq!(entries.len(), 1);
    let find = doc! { "find": "oplog.rs", "filter": filter, "tailable": true, "awaitData": true, "$db": "local" };
    let reply = run(&mut client, find).await;
    let cursor = reply.get_document("cursor").expect("a cursor");
    assert!(cursor.get_array("firstBatch").expect("a batch").is_empty());
    drop(held);
    let get_more = doc! { "getMore": cursor.get("id"), "collection": "oplog.rs", "$db": "local" };
    let reply = run(&mut client, get_more).await;
    let cursor = reply.get_document("cursor").expect("a cursor");
    assert!(cursor.get_array("nextBatch").ok() == Some(&entries));
    server.stop().await;
}
