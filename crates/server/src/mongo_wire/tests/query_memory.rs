//! Accumulators and compiled patterns stay within the memory budget and the time limit.

use bson::{Document, Regex, doc};
use node::MemoryBudget;

use super::harness::{TestClient, TestServer};

const MIB: usize = 1 << 20;

/// A server with `--memory 256` and 60 small documents.
async fn filled() -> (TestServer, TestClient) {
    let server = TestServer::start_with(|it| it.memory = MemoryBudget::new(256 << 20)).await;
    let mut client = server.connect().await;
    let documents: Vec<_> = (0..60)
        .map(|id| doc! { "_id": id, "s": format!("Zoë {id}") })
        .collect();
    let insert = doc! { "insert": "c", "documents": documents, "$db": "test" };
    assert_eq!(client.command(&insert).await.get_i32("n").ok(), Some(60));
    (server, client)
}

/// Pushes 60 MB into one group, then runs `rest`.
fn large_group(rest: Document, cursor: Document) -> Document {
    let text = doc! { "$literal": "x".repeat(1_000_000) };
    let group = doc! { "$group": { "_id": null, "all": { "$push": text } } };
    doc! { "aggregate": "c", "pipeline": [group, rest], "cursor": cursor, "$db": "test" }
}

fn first_batch(reply: &Document) -> Vec<Document> {
    let batch = reply
        .get_document("cursor")
        .and_then(|it| it.get_array("firstBatch"));
    let batch = batch.unwrap_or_else(|_| panic!("{reply}")).iter();
    batch.filter_map(|row| row.as_document().cloned()).collect()
}

fn sized_group() -> Document {
    large_group(
        doc! { "$project": { "_id": 0, "n": { "$size": "$all" } } },
        doc! {},
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parallel_large_groups_take_turns() {
    let (server, _) = filled().await;
    let mut queries = Vec::new();
    for _ in 0..12 {
        let mut client = server.connect().await;
        queries.push(tokio::spawn(
            async move { client.command(&sized_group()).await },
        ));
    }
    let mut peak_bytes = 0;
    while !queries.iter().all(|query| query.is_finished()) {
        peak_bytes = peak_bytes.max(server.server.database.query_memory().held_bytes());
        tokio::task::yield_now().await;
    }
    for query in queries {
        assert_eq!(
            first_batch(&query.await.expect("no panic")),
            [doc! { "n": 60 }]
        );
    }
    // In MiB: the query pool, one group that exceeds it, and two values for each waiting query.
    assert!(peak_bytes <= (36 + 60 + 2 * 11) * MIB, "{peak_bytes}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cursor_with_a_large_group_blocks_no_other_query() {
    let (server, mut client) = filled().await;
    let ids = doc! { "$project": { "n": { "$range": [0, { "$size": "$all" }] } } };
    let mut idle = large_group(ids, doc! { "batchSize": 1 });
    let stages = idle.get_array_mut("pipeline").expect("stages");
    stages.push(doc! { "$unwind": "$n" }.into());
    assert_eq!(first_batch(&client.command(&idle).await).len(), 1);
    assert!(server.server.database.query_memory().is_overdrawn());
    assert_eq!(
        first_batch(&client.command(&sized_group()).await),
        [doc! { "n": 60 }]
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_large_patterns_are_cheap_or_interrupted() {
    let (server, mut client) = filled().await;
    let find = |pattern: &str, count: usize| {
        let regex = |n| Regex {
            pattern: format!("{pattern} {n}$").try_into().expect("no NUL"),
            options: "".try_into().expect("no NUL"),
        };
        let patterns: Vec<Regex> = (50..50 + count).map(regex).collect();
        doc! { "find": "c", "filter": { "s": { "$in": patterns } }, "$db": "test" }
    };
    // If they were fully compiled, these patterns would exceed one operation's memory limit.
    let reply = client.command(&find(r"^\p{L}{1,100}", 200)).await;
    assert_eq!(first_batch(&reply).len(), 10);
    // `\B` forces full compilation, so these patterns would take many minutes to compile.
    let mut slow = find(r"^\B\p{L}{1,100}", 5_000);
    slow.insert("maxTimeMS", 100);
    assert_eq!(client.command(&slow).await.get_i32("code").ok(), Some(50));
    assert_eq!(server.server.database.query_memory().held_bytes(), 0);
    server.stop().await;
}
