//! Idle cursors are cheap, their memory is bounded, and a client that reaches its cursor limit does
//! not affect other clients.

use bson::{Binary, Document, Uuid, doc};
use query_language::resources::MemoryShare;

use super::harness::{TestClient, TestServer};

/// A server with four documents of about `bytes` each.
async fn filled(bytes: usize) -> (TestServer, TestClient) {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let documents: Vec<_> = (0..4)
        .map(|id| doc! {"_id": id, "n": -id, "text": "x".repeat(bytes)})
        .collect();
    client
        .command(&doc! {"insert": "c", "documents": documents, "$db": "test"})
        .await;
    (server, client)
}

fn cursor(reply: &Document) -> &Document {
    reply
        .get_document("cursor")
        .unwrap_or_else(|_| panic!("{reply}"))
}

fn get_more(reply: &Document) -> Document {
    doc! {"getMore": cursor(reply).get("id"), "collection": "c", "batchSize": 1, "$db": "test"}
}

/// Reads a cursor to its end, one row per batch, and returns the `_id`s.
async fn drain(client: &mut TestClient, mut reply: Document) -> Vec<i32> {
    let mut ids = Vec::new();
    loop {
        let batch = cursor(&reply);
        let rows = batch
            .get_array("firstBatch")
            .or(batch.get_array("nextBatch"))
            .expect("rows");
        ids.extend(
            rows.iter()
                .filter_map(|row| row.as_document()?.get_i32("_id").ok()),
        );
        if batch.get_i64("id").ok() == Some(0) {
            return ids;
        }
        reply = client.command(&get_more(&reply)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run runs it"]
async fn ten_thousand_idle_cursors_and_streams_fit_the_default_budget() {
    let (server, mut client) = filled(10).await;
    let find = doc! {"find": "c", "batchSize": 1, "$db": "test"};
    let sort = doc! {"find": "c", "sort": {"n": 1}, "batchSize": 1, "$db": "test"};
    let watch =
        doc! {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}, "$db": "test"};
    for (mut command, count) in [(find.clone(), 4_000), (sort, 1_000), (watch, 5_000)] {
        command.insert("lsid", doc! {"id": Binary::from_uuid(Uuid::new())});
        for _ in 0..count {
            cursor(&client.command(&command).await);
        }
    }
    assert_eq!(server.server.database.cursors().count(), 10_000);
    assert!(server.server.database.query_memory().held_bytes() < 4 << 20);
    let reply = client.command(&find).await;
    assert_eq!(drain(&mut client, reply).await, [0, 1, 2, 3]);
    server.server.database.cursors().close_sessions(|_, _| true);
    assert_eq!(server.server.database.cursors().small_bytes(), 0);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_at_its_cursor_limit_does_not_fail_another() {
    let large_query = doc! {"find": "c", "filter": {"n": {"$ne": "x".repeat(14_000)}}, "batchSize": 1, "$db": "test"};
    let large_sort =
        doc! {"find": "c", "sort": {"n": -1}, "allowDiskUse": false, "batchSize": 1, "$db": "test"};
    for (bytes, find) in [(10, large_query), (200_000, large_sort)] {
        let (server, mut greedy) = filled(bytes).await;
        let first = greedy.command(&find).await;
        let memory = server.server.settings.memory;
        let rejection = loop {
            let reply = greedy.command(&find).await;
            assert!(server.server.database.cursors().small_bytes() <= memory.cursor_bytes());
            assert!(server.server.database.query_memory().held_bytes() <= memory.query_bytes());
            if !reply.contains_key("cursor") {
                break reply;
            }
        };
        assert_eq!(rejection.get_i32("code").ok(), Some(462), "{rejection}");
        assert!(rejection.to_string().contains("--memory"), "{rejection}");
        let mut other = server.connect().await;
        let reply = other.command(&find).await;
        assert_eq!(drain(&mut other, reply).await, [0, 1, 2, 3]);
        assert_eq!(drain(&mut greedy, first).await, [0, 1, 2, 3]);
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cursors_cannot_grow_past_the_limit_after_they_are_opened() {
    let (server, mut client) = filled(200_000).await;
    let find =
        doc! {"find": "c", "sort": {"n": 1}, "allowDiskUse": false, "batchSize": 0, "$db": "test"};
    let rejection = loop {
        let opened = client.command(&find).await;
        let reply = client.command(&get_more(&opened)).await;
        assert!(
            server.server.database.query_memory().held_bytes()
                <= server.server.settings.memory.query_bytes()
        );
        if !reply.contains_key("cursor") {
            break reply;
        }
    };
    assert_eq!(rejection.get_i32("code").ok(), Some(146), "{rejection}");
    assert!(!rejection.contains_key("errorLabels"), "{rejection}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_did_not_fit_its_batch_is_charged_or_spooled() {
    let (server, mut client) = filled(1 << 20).await;
    let pool = server.server.database.query_memory();
    let find = doc! {"find": "c", "projection": {"text": vec!["$text"; 5]}, "$db": "test"};
    let in_memory = client.command(&find).await;
    assert!(pool.held_bytes() >= 5 << 20);
    let mut pressure = MemoryShare::new(Some(pool.clone()), usize::MAX);
    assert!(pressure.hold(server.server.settings.memory.query_bytes() / 2));
    let spooled = client.command(&find).await;
    assert!(server.server.database.spool().used_bytes() >= 5 << 20);
    drop(pressure);
    for reply in [in_memory, spooled] {
        assert_eq!(drain(&mut client, reply).await, [0, 1, 2, 3]);
    }
    assert_eq!(
        (
            pool.held_bytes(),
            server.server.database.spool().used_bytes()
        ),
        (0, 0)
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sorted_results_move_to_disk_instead_of_being_rejected() {
    // A sort that fits in memory, and one that has spilled runs.
    for bytes in [200_000, 600_000] {
        let (server, mut client) = filled(bytes).await;
        let pool = server.server.database.query_memory();
        let mut pressure = MemoryShare::new(Some(pool.clone()), usize::MAX);
        assert!(pressure.hold(server.server.settings.memory.query_bytes() / 4 * 3));
        let before = pool.held_bytes();
        let find = doc! {"find": "c", "sort": {"n": 1}, "batchSize": 1, "$db": "test"};
        let reply = client.command(&find).await;
        assert!(pool.held_bytes() - before <= 16 << 10);
        assert_eq!(drain(&mut client, reply).await, [3, 2, 1, 0]);
        assert_eq!(
            (
                pool.held_bytes(),
                server.server.database.spill().used_bytes()
            ),
            (before, 0)
        );
        server.stop().await;
    }
}
