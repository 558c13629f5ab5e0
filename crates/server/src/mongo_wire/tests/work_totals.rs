//! The values in `serverStatus().metrics`. The differential test compares only names and types.

use bson::{Document, doc};

use super::harness::{TestClient, TestServer};

const COUNTERS: &[&str] = &[
    "commands.find.failed",
    "document.deleted",
    "document.inserted",
    "document.returned",
    "document.updated",
    "operation.scanAndOrder",
    "queryExecutor.collectionScans.total",
    "queryExecutor.scanned",
    "queryExecutor.scannedObjects",
];

async fn read(client: &mut TestClient, path: &str) -> i64 {
    let status = client
        .command(&doc! {"serverStatus": 1, "$db": "admin"})
        .await;
    let (parents, name) = path.rsplit_once('.').expect("a counter is in a section");
    let parents = std::iter::once("metrics").chain(parents.split('.'));
    let section = parents.fold(&status, |it, name| it.get_document(name).expect(name));
    section.get_i64(name).expect(name)
}

/// Runs `command`, checks how the counters have grown, and returns the reply.
async fn check(client: &mut TestClient, mut command: Document, expected: &str) -> Document {
    let mut before = Vec::new();
    for path in COUNTERS {
        before.push(read(client, path).await);
    }
    command.insert("$db", "test");
    let reply = client.command(&command).await;
    let mut grown = Vec::new();
    for (path, before) in COUNTERS.iter().zip(before) {
        let growth = read(client, path).await - before;
        if growth != 0 {
            grown.push(format!(
                "{}={growth}",
                path.split_once('.').expect("a path").1
            ));
        }
    }
    assert_eq!(grown.join(" "), expected, "{command}");
    reply
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_command_adds_its_own_work() {
    let server = TestServer::start().await;
    let client = &mut server.connect().await;
    let documents: Vec<_> = (0..10).map(|n| doc! {"_id": n, "a": n % 2}).collect();
    let index = doc! {"key": {"a": 1}, "name": "a"};
    for (command, expected) in [
        (doc! {"createIndexes": "c", "indexes": [index]}, ""),
        (doc! {"insert": "c", "documents": documents}, "inserted=10"),
        (doc! {"insert": "c", "documents": [{"_id": 1}]}, ""),
        (doc! {"listIndexes": "c"}, ""),
        (doc! {"explain": {"find": "c"}}, ""),
        (doc! {"find": "c", "filter": {"$x": 1}}, "find.failed=1"),
        (
            doc! {"find": "c", "filter": {"_id": 1}},
            "returned=1 scanned=1 scannedObjects=1",
        ),
        (
            doc! {"find": "c", "filter": {"a": 1}},
            "returned=5 scanned=5 scannedObjects=5",
        ),
        (
            doc! {"find": "c", "sort": {"b": 1}, "limit": 2},
            "returned=2 scanAndOrder=1 collectionScans.total=1 scannedObjects=10",
        ),
        (
            doc! {"update": "c", "updates": [{"q": {"a": 1}, "u": {"$set": {"b": 1}}, "multi": true}]},
            "updated=5 scanned=5 scannedObjects=5",
        ),
        (
            doc! {"delete": "c", "deletes": [{"q": {"b": 1}, "limit": 0}]},
            "deleted=5 collectionScans.total=1 scannedObjects=10",
        ),
    ] {
        check(client, command, expected).await;
    }

    // The batches of a cursor add up to the work of the whole query.
    let examined = read(client, "queryExecutor.scannedObjects").await;
    let first = doc! {"find": "c", "batchSize": 2, "$db": "test"};
    let first = client.command(&first).await;
    let id = first.get_document("cursor").and_then(|it| it.get_i64("id"));
    let more = doc! {"getMore": id.expect("a cursor"), "collection": "c", "$db": "test"};
    client.command(&more).await;
    assert_eq!(
        read(client, "queryExecutor.scannedObjects").await,
        examined + 5
    );
    assert_eq!(read(client, "queryExecutor.collectionScans.total").await, 3);
    assert_eq!(read(client, "document.returned").await, 13);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_work_of_a_closed_connection_stays_counted() {
    let server = TestServer::start().await;
    let mut writer = server.connect().await;
    check(
        &mut writer,
        doc! {"insert": "c", "documents": [{}, {}]},
        "inserted=2",
    )
    .await;
    let mut client = server.connect().await;
    drop(writer);
    loop {
        let is_closed = server.server.diagnostics.operations.reports().len() == 1;
        assert_eq!(read(&mut client, "document.inserted").await, 2);
        if is_closed {
            break;
        }
    }
    assert_eq!(read(&mut client, "commands.insert.total").await, 1);
    server.stop().await;
}
