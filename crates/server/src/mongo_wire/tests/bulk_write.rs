//! `bulkWrite` across collections: its log entries, its results and its retries.

use bson::{Bson, Document, Uuid, doc};
use platform::Random;

use super::harness::{TestClient, TestServer};

/// The collections in `nsInfo`, which lists one of them twice.
const COLLECTIONS: [&str; 5] = ["plain", "unique", "capped", "other", "plain"];

fn bulk(database: &str, operations: &[Document], ordered: bool) -> Document {
    let namespaces = COLLECTIONS.map(|name| doc! {"ns": format!("{database}.{name}")});
    doc! {
        "bulkWrite": 1, "ops": operations.to_vec(), "nsInfo": namespaces.to_vec(),
        "ordered": ordered, "$db": "admin",
    }
}

fn in_session(mut command: Document, number: i64) -> Document {
    command.extend(doc! {"lsid": {"id": Uuid::from_bytes([7; 16])}, "txnNumber": number});
    command
}

fn increment(collection: i32, filter: Document) -> Document {
    doc! {"update": collection, "filter": filter, "updateMods": {"$inc": {"n": 1}}, "upsert": true}
}

async fn succeed(client: &mut TestClient, command: Document) -> Document {
    let reply = client.command(&command).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
    reply
}

async fn rows(client: &mut TestClient, command: Document) -> Vec<Document> {
    let reply = succeed(client, command).await;
    let cursor = reply.get_document("cursor").expect("a cursor");
    let batch = cursor.get_array("firstBatch").expect("a batch");
    Vec::from_iter(batch.iter().filter_map(Bson::as_document).cloned())
}

async fn contents(client: &mut TestClient, database: &str) -> Vec<Vec<Document>> {
    let mut found = Vec::new();
    for name in COLLECTIONS {
        let find = doc! {"find": name, "sort": {"_id": 1}, "$db": database};
        found.push(rows(client, find).await);
    }
    found
}

async fn create_collections(client: &mut TestClient, database: &str) {
    let index = doc! {"key": {"n": 1}, "name": "n", "unique": true};
    for command in [
        doc! {"createIndexes": "unique", "indexes": [index], "$db": database},
        doc! {"create": "capped", "capped": true, "size": 4096, "max": 3, "$db": database},
        doc! {"create": "other", "validator": {"n": {"$lt": 4}}, "$db": database},
    ] {
        succeed(client, command).await;
    }
}

fn random_operation(random: &mut Random) -> Document {
    let [collection, id, n, kind] = [5, 6, 6, 6].map(|bound| random.below(bound) as i32);
    // A capped collection gets no upserts, because one whose match is evicted may run late.
    match if collection == 2 { 0 } else { kind } {
        0 | 1 => doc! {"insert": collection, "document": {"_id": id, "n": n}},
        2 => increment(collection, doc! {"_id": id}),
        3 => doc! {
            "update": collection, "filter": {"n": n}, "updateMods": {"$inc": {"m": 1}}, "multi": true,
        },
        4 => doc! {"delete": collection, "filter": {"_id": id}},
        _ => doc! {"delete": collection, "filter": {"n": n}, "multi": true},
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alternating_collections_and_kinds_share_log_entries() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    // The first command is longer than the distance over which operations are reordered.
    for (ordered, collections, documents) in [(false, 3, 700), (true, 1, 100)] {
        let mut operations = Vec::new();
        for id in 0..documents {
            let collection = id % collections;
            operations.extend([
                doc! {"insert": collection, "document": {"_id": id}},
                increment(collection, doc! {"_id": id}),
                doc! {"delete": collection, "filter": {"_id": id}},
            ]);
        }
        let before = server.server.database.applied_index();
        let reply = succeed(&mut client, bulk("test", &operations, ordered)).await;
        let entries = server.server.database.applied_index() - before;
        // The margin is for background entries.
        assert!(entries <= 30, "{entries} entries, ordered: {ordered}");
        for count in ["nInserted", "nModified", "nDeleted"] {
            assert_eq!(reply.get_i32(count).ok(), Some(documents), "{count}");
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bulk_has_the_results_of_its_operations_one_at_a_time() {
    for level in [8, node::FEATURE_LEVEL] {
        let server = TestServer::start_at(level, |_| {}).await;
        let mut client = server.connect().await;
        create_collections(&mut client, "bulk").await;
        create_collections(&mut client, "single").await;
        for seed in 0..12 {
            let mut random = Random::new(seed);
            let ordered = seed >= 6;
            let operations = Vec::from_iter((0..30).map(|_| random_operation(&mut random)));
            let mut expected = Vec::new();
            for (index, operation) in (0_i32..).zip(operations.chunks(1)) {
                let mut row = rows(&mut client, bulk("single", operation, true))
                    .await
                    .remove(0);
                row.insert("idx", index);
                expected.push(row.to_string().replace("single.", "bulk."));
                if ordered && row.contains_key("code") {
                    break;
                }
            }
            let found = rows(&mut client, bulk("bulk", &operations, ordered)).await;
            let found = Vec::from_iter(found.iter().map(Document::to_string));
            assert_eq!(found, expected, "level {level}, seed {seed}");
            let found = contents(&mut client, "bulk").await;
            let expected = contents(&mut client, "single").await;
            assert_eq!(found, expected, "level {level}, seed {seed}");
        }
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_operation_overtakes_a_write_to_a_view_that_fails_the_command() {
    let server = TestServer::start_at(8, |_| {}).await;
    let mut client = server.connect().await;
    let view = doc! {"create": "other", "viewOn": "plain", "pipeline": [], "$db": "test"};
    succeed(&mut client, view).await;
    let operations = [
        doc! {"insert": 0, "document": {"_id": 1}},
        doc! {"delete": 3, "filter": {"n": 1}, "multi": true},
        doc! {"insert": 0, "document": {"_id": 2}},
    ];
    let reply = client.command(&bulk("test", &operations, false)).await;
    assert_eq!(reply.get_i32("code").ok(), Some(166), "{reply}");
    let found = contents(&mut client, "test").await;
    assert_eq!(found[0], vec![doc! {"_id": 1}]);
    server.stop().await;
}

/// Earlier releases execute an unordered command in the sequence of an ordered one, and either
/// release may receive the retry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_in_another_order_applies_each_operation_once() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let operations = Vec::from_iter((0..10).map(|index| increment(index % 2, doc! {"_id": 1})));
    let attempts: [(i64, [i32; 5], bool); 2] =
        [(1, [0, 1, 2, 3, 4], false), (2, [0, 2, 4, 6, 8], true)];
    for (number, applied, ordered) in attempts {
        let database = format!("test{number}");
        let part = applied.map(|id| operations[id as usize].clone());
        let mut interrupted = in_session(bulk(&database, &part, !ordered), number);
        interrupted.insert("stmtIds", applied.to_vec());
        succeed(&mut client, interrupted).await;

        let retry = in_session(bulk(&database, &operations, ordered), number);
        let results = rows(&mut client, retry.clone()).await;
        assert_eq!(results.len(), operations.len());
        for (index, row) in results.iter().enumerate() {
            assert_eq!(row.contains_key("upserted"), index < 2, "{row}");
        }
        assert_eq!(rows(&mut client, retry).await, results);
        let found = contents(&mut client, &database).await;
        for documents in &found[..2] {
            assert_eq!(*documents, vec![doc! {"_id": 1, "n": 5}]);
        }
    }
    server.stop().await;
}
