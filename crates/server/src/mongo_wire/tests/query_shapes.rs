//! `$queryStats`, index advice, and the shapes of slow operations.

use bson::{Document, doc};

use super::harness::{TestClient, TestServer};
use super::search_indexes::{cursor, documents, succeed};

async fn statistics(client: &mut TestClient, command: &str) -> Vec<Document> {
    let row = doc! {
        "filter": "$key.queryShape.filter", "plan": "$planSummary",
        "work": ["$metrics.execCount", "$metrics.docsReturned.sum", "$metrics.docsExamined.sum", "$metrics.docsExamined.min"],
    };
    let pipeline = [
        doc! { "$queryStats": {} },
        doc! { "$match": { "key.queryShape.command": command } },
        doc! { "$project": row },
    ];
    let reply = succeed(
        client,
        doc! { "aggregate": 1, "pipeline": pipeline.to_vec(), "cursor": {}, "$db": "admin" },
    )
    .await;
    documents(cursor(&reply), "firstBatch")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_shape_is_counted_over_its_cursor_and_advised_until_it_has_its_index() {
    let server = TestServer::start_with(|it| it.slow_ms = -1).await;
    let client = &mut server.connect().await;
    let rows = Vec::from_iter((0..500).map(|it| doc! { "a": it % 50, "b": it }));
    succeed(client, doc! { "insert": "c", "documents": rows }).await;
    for value in [3, 4] {
        let reply = succeed(
            client,
            doc! { "find": "c", "filter": { "a": value }, "batchSize": 2 },
        )
        .await;
        succeed(
            client,
            doc! { "getMore": cursor(&reply).get("id"), "collection": "c" },
        )
        .await;
    }
    succeed(
        client,
        doc! { "delete": "c", "deletes": [{ "q": { "b": "secret" }, "limit": 0 }] },
    )
    .await;
    let row = |filter: Document, work: [i64; 4]| {
        [doc! { "filter": filter, "plan": "COLLSCAN", "work": work.to_vec() }]
    };
    assert_eq!(
        statistics(client, "find").await,
        row(doc! { "a": { "$eq": "?number" } }, [2, 20, 1_000, 500])
    );
    assert_eq!(
        statistics(client, "delete").await,
        row(doc! { "b": { "$eq": "?string" } }, [1, 0, 500, 500])
    );
    let activity = succeed(client, doc! { "cstoreActivity": 1, "$db": "admin" })
        .await
        .to_string();
    assert!(
        activity.contains("filter: {b: ?string}") && !activity.contains("secret"),
        "{activity}"
    );

    let advice = succeed(client, doc! { "cstoreIndexAdvice": 1 }).await;
    assert_eq!(documents(&advice, "create").len(), 2, "{advice}");
    for index in documents(&advice, "create") {
        let key = index.get_document("key").expect("a key");
        succeed(
            client,
            doc! { "createIndexes": "c", "indexes": [{ "key": key, "name": key.keys().next() }] },
        )
        .await;
    }
    succeed(client, doc! { "find": "c", "filter": { "a": 5 } }).await;
    assert_eq!(
        statistics(client, "find").await[0].get_str("plan").ok(),
        Some("IXSCAN { a: 1 }")
    );
    let advice = succeed(client, doc! { "cstoreIndexAdvice": "c" }).await;
    let unused = documents(&advice, "unused");
    assert!(documents(&advice, "create").is_empty(), "{advice}");
    assert_eq!(
        Vec::from_iter(unused.iter().flat_map(|it| it.get_str("name"))),
        ["b"]
    );

    succeed(
        client,
        doc! { "createIndexes": "c", "indexes": [{ "key": { "a": 1, "b": 1 }, "name": "ab" }] },
    )
    .await;
    for (hint, redundant) in [("ab", 1), ("a", 0)] {
        succeed(client, doc! { "count": "c", "hint": hint }).await;
        let advice = succeed(client, doc! { "cstoreIndexAdvice": "c" }).await;
        assert_eq!(documents(&advice, "redundant").len(), redundant, "{advice}");
    }
    server.stop().await;
}
