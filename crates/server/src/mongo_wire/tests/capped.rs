//! Tailable cursors on capped collections, and `convertToCapped` with concurrent writers.

use bson::{Document, doc};

use super::harness::{TestClient, TestServer};

async fn send(client: &mut TestClient, mut command: Document) -> Document {
    if !command.contains_key("$db") {
        command.insert("$db", "test");
    }
    client.command(&command).await
}

async fn run(client: &mut TestClient, command: Document) -> Document {
    let reply = send(client, command.clone()).await;
    let is_ok = reply.get_f64("ok").ok() == Some(1.0) && !reply.contains_key("writeErrors");
    assert!(is_ok, "{command}: {reply}");
    reply
}

async fn insert(client: &mut TestClient, ids: std::ops::Range<i32>) {
    let documents: Vec<Document> = ids.map(|id| doc! { "_id": id }).collect();
    run(client, doc! { "insert": "c", "documents": documents }).await;
}

/// The `_id`s of a batch, or the error code.
fn ids(reply: &Document) -> Result<Vec<i32>, i32> {
    let Ok(cursor) = reply.get_document("cursor") else {
        return Err(reply.get_i32("code").expect("a code"));
    };
    let batch = cursor.get_array("firstBatch");
    let batch = batch.or(cursor.get_array("nextBatch")).expect("a batch");
    let id = |row: &bson::Bson| row.as_document()?.get_i32("_id").ok();
    Ok(batch.iter().filter_map(id).collect())
}

/// Opens a tailable cursor, checks its first batch, and returns the `getMore` command for it.
async fn tail(client: &mut TestClient, options: Document, expected: &[i32]) -> Document {
    let mut find = doc! { "find": "c", "tailable": true };
    find.extend(options);
    let reply = run(client, find).await;
    assert_eq!(ids(&reply).as_deref(), Ok(expected));
    let cursor = reply.get_document("cursor").expect("a cursor");
    doc! { "getMore": cursor.get_i64("id").expect("an id"), "collection": "c" }
}

fn waiting(get_more: &Document, milliseconds: i32) -> Document {
    let mut command = get_more.clone();
    command.extend(doc! { "maxTimeMS": milliseconds, "$db": "test" });
    command
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tailable_cursor_follows_inserts_until_it_is_overtaken() {
    let server = TestServer::start().await;
    let client = &mut server.connect().await;
    let create = doc! { "create": "c", "capped": true, "size": 4096, "max": 4 };
    run(client, create).await;
    insert(client, 0..3).await;
    let options = doc! { "filter": { "_id": { "$ne": 4 } }, "skip": 1, "batchSize": 1 };
    let next = tail(client, options, &[1]).await;
    insert(client, 3..5).await;
    assert_eq!(ids(&send(client, waiting(&next, 10)).await), Err(2));
    assert_eq!(ids(&send(client, next.clone()).await), Ok(vec![2, 3]));
    assert_eq!(ids(&send(client, next.clone()).await), Ok(vec![]));
    insert(client, 5..8).await;
    assert_eq!(ids(&send(client, next.clone()).await), Ok(vec![5, 6, 7]));
    insert(client, 8..12).await;
    assert_eq!(ids(&send(client, next.clone()).await), Err(136));
    assert_eq!(ids(&send(client, next).await), Err(43));

    // An idle cursor holds no snapshot, even in the middle of a scan.
    let reader = server.server.database.node().reader();
    tail(client, doc! { "batchSize": 1, "showRecordId": true }, &[8]).await;
    let patience = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while reader.readable_since().0 > 0 {
        assert!(std::time::Instant::now() < patience);
        tokio::task::yield_now().await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_cursor_is_woken_by_an_insert_and_by_a_drop() {
    let server = TestServer::start().await;
    let (client, reader) = (&mut server.connect().await, &mut server.connect().await);
    run(client, doc! { "create": "c", "capped": true, "size": 4096 }).await;
    insert(client, 0..1).await;
    let next = tail(reader, doc! { "awaitData": true }, &[0]).await;
    assert_eq!(ids(&send(reader, waiting(&next, 1)).await), Ok(vec![]));
    // The wait is far longer than the test may take, so only a wakeup can produce the reply.
    let next = waiting(&next, 3_600_000);
    reader.send_command(&next, 0).await;
    insert(client, 1..2).await;
    assert_eq!(ids(&reader.reply().await.expect("a reply")), Ok(vec![1]));
    reader.send_command(&next, 0).await;
    run(client, doc! { "drop": "c" }).await;
    assert_eq!(ids(&reader.reply().await.expect("a reply")), Err(175));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conversion_loses_no_concurrent_write() {
    let server = TestServer::start().await;
    let (client, mut writer) = (&mut server.connect().await, server.connect().await);
    insert(client, 0..2_100).await;
    let converting = async {
        run(client, doc! { "convertToCapped": "c", "size": 1 << 20 }).await;
    };
    let writing = async {
        for id in 2_100..2_120 {
            insert(&mut writer, id..id + 1).await;
        }
    };
    tokio::join!(converting, writing);
    let all = run(
        client,
        doc! { "find": "c", "tailable": true, "batchSize": 3_000 },
    )
    .await;
    assert_eq!(ids(&all), Ok((0..2_120).collect()));
    server.stop().await;
}
