//! The behavior of an open cursor when its collection changes.

use bson::{Bson, Document, doc};

use super::harness::{TestClient, TestServer};

/// Runs a command that must succeed.
async fn run(client: &mut TestClient, command: Document) -> Document {
    let reply = client.command(&command).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{command}: {reply}");
    reply
}

async fn fill(client: &mut TestClient) {
    run(client, doc! { "dropDatabase": 1, "$db": "ends" }).await;
    let documents: Vec<Document> = (0..10)
        .map(|id| doc! { "_id": id, "x": id, "y": 1 })
        .collect();
    run(
        client,
        doc! { "insert": "c", "documents": documents, "$db": "ends" },
    )
    .await;
    let indexes =
        ["x", "y"].map(|field| doc! { "key": { field: 1 }, "name": format!("{field}_1") });
    run(
        client,
        doc! { "createIndexes": "c", "indexes": indexes.to_vec(), "$db": "ends" },
    )
    .await;
    let view = doc! { "create": "v", "viewOn": "c", "pipeline": [{ "$match": { "y": 1 } }], "$db": "ends" };
    run(client, view).await;
}

/// The number of rows in the next batch, or the error code and message.
async fn next(client: &mut TestClient, cursor: &Document) -> Result<usize, (i32, String)> {
    let cursor = cursor.get_document("cursor").expect("a cursor");
    let id = cursor.get_i64("id").expect("an id");
    assert_ne!(id, 0, "{cursor}");
    let collection = cursor
        .get_str("ns")
        .expect("a name")
        .replacen("ends.", "", 1);
    let reply = client
        .command(&doc! { "getMore": id, "collection": collection, "$db": "ends" })
        .await;
    match reply.get_document("cursor") {
        Ok(cursor) => Ok(cursor.get_array("nextBatch").expect("a batch").len()),
        Err(_) => Err((
            reply.get_i32("code").expect("a code"),
            reply.get_str("errmsg").expect("a message").to_owned(),
        )),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_fails_if_its_collection_or_index_is_dropped_or_renamed() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let all = || doc! { "find": "c", "batchSize": 2, "$db": "ends" };
    let by_x =
        || doc! { "find": "c", "filter": { "x": { "$gte": 0 } }, "batchSize": 2, "$db": "ends" };
    let view = || doc! { "find": "v", "hint": { "$natural": 1 }, "batchSize": 2, "$db": "ends" };
    let unwound = || {
        doc! { "aggregate": "c", "pipeline": [{ "$unwind": "$x" }], "cursor": { "batchSize": 2 }, "$db": "ends" }
    };
    let grouped = || {
        doc! { "aggregate": "c", "pipeline": [{ "$group": { "_id": "$x" } }], "cursor": { "batchSize": 2 }, "$db": "ends" }
    };
    let drop = || doc! { "drop": "c", "$db": "ends" };
    let drop_index = |name: &str| doc! { "dropIndexes": "c", "index": name, "$db": "ends" };
    let rename = || doc! { "renameCollection": "ends.c", "to": "ends.d", "$db": "admin" };
    let write = || doc! { "delete": "c", "deletes": [{ "q": {}, "limit": 0 }], "$db": "ends" };

    // Each case has the query, the change to the collection, and the expected outcome of the next
    // batch: its row count, or a part of its error message.
    let cases: Vec<(Document, Document, Result<usize, &str>)> = vec![
        (all(), drop(), Err("collection dropped")),
        (
            all(),
            doc! { "dropDatabase": 1, "$db": "ends" },
            Err("collection dropped"),
        ),
        (
            all(),
            rename(),
            Err("collection renamed from 'ends.c' to 'ends.d'"),
        ),
        (all(), drop_index("x_1"), Ok(8)),
        (all(), write(), Ok(8)),
        (by_x(), drop_index("x_1"), Err("index 'x_1' dropped")),
        (by_x(), drop_index("y_1"), Ok(8)),
        (by_x(), drop(), Err("collection dropped")),
        (view(), drop(), Err("collection dropped")),
        (unwound(), drop(), Err("collection dropped")),
        // `$group` has read all input before it returns the first row.
        (grouped(), drop(), Ok(8)),
    ];
    for (open, change, expected) in cases {
        fill(&mut client).await;
        let cursor = run(&mut client, open.clone()).await;
        run(&mut client, change.clone()).await;
        let came = next(&mut client, &cursor).await;
        match (&came, expected) {
            (Ok(rows), Ok(expected)) => assert_eq!(*rows, expected, "{open}, {change}"),
            (Err((175, message)), Err(words)) if message.contains(words) => {
                // The cursor is gone.
                let (code, _) = next(&mut client, &cursor).await.expect_err("it was closed");
                assert_eq!(code, 43);
            }
            _ => panic!("{open}, {change}: {came:?}"),
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distinct_returns_values_in_sort_order() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let values = [
        Bson::from("b"),
        7.into(),
        "a".into(),
        Bson::Null,
        2.5.into(),
        "B".into(),
        true.into(),
        Bson::from(vec![Bson::from(3), Bson::from("A")]),
    ];
    let documents: Vec<Document> = values
        .into_iter()
        .map(|value| doc! { "s": value })
        .collect();
    run(
        &mut client,
        doc! { "insert": "c", "documents": documents, "$db": "ends" },
    )
    .await;
    let view = doc! { "create": "v", "viewOn": "c", "pipeline": [], "$db": "ends" };
    run(&mut client, view).await;
    let by_bytes: Vec<Bson> = vec![
        Bson::Null,
        2.5.into(),
        3.into(),
        7.into(),
        "A".into(),
        "B".into(),
        "a".into(),
        "b".into(),
        true.into(),
    ];
    for index in [None, Some(1), Some(-1)] {
        if let Some(direction) = index {
            run(
                &mut client,
                doc! { "dropIndexes": "c", "index": "*", "$db": "ends" },
            )
            .await;
            let index = doc! { "key": { "s": direction }, "name": "s" };
            run(
                &mut client,
                doc! { "createIndexes": "c", "indexes": [index], "$db": "ends" },
            )
            .await;
        }
        for collection in ["c", "v"] {
            let mut command = doc! { "distinct": collection, "key": "s", "$db": "ends" };
            let reply = run(&mut client, command.clone()).await;
            assert_eq!(
                reply.get_array("values").expect("values"),
                &by_bytes,
                "{index:?} {collection}"
            );
            if collection == "c" {
                command.insert("collation", doc! { "locale": "en", "strength": 2 });
                let reply = run(&mut client, command).await;
                let collated = reply.get_array("values").expect("values");
                let strings: Vec<String> = collated
                    .iter()
                    .filter_map(Bson::as_str)
                    .map(str::to_lowercase)
                    .collect();
                assert_eq!(strings, ["a", "b"], "{index:?}");
            }
        }
    }
    server.stop().await;
}
