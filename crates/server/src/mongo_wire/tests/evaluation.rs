//! Because the leader evaluates writes before it proposes them, they have no work limit, can be
//! interrupted, and may use `$rand`.

use std::collections::BTreeSet;

use bson::{Bson, Document, doc};

use super::harness::{TestClient, TestServer};

async fn run(client: &mut TestClient, mut command: Document) -> Document {
    if !command.contains_key("$db") {
        command.insert("$db", "test");
    }
    client.command(&command).await
}

async fn insert(client: &mut TestClient, documents: impl IntoIterator<Item = Document>) {
    let documents: Vec<Document> = documents.into_iter().collect();
    let reply = run(client, doc! {"insert": "c", "documents": &documents}).await;
    assert_eq!(
        reply.get_i32("n").ok(),
        Some(documents.len() as i32),
        "{reply}"
    );
}

fn update(filter: Document, change: impl Into<Bson>, multi: bool) -> Document {
    doc! {"update": "c", "updates": [{"q": filter, "u": change.into(), "multi": multi}], "$db": "test"}
}

async fn find(client: &mut TestClient, filter: Document) -> Vec<Document> {
    let reply = run(
        client,
        doc! {"find": "c", "filter": filter, "batchSize": 10_000},
    )
    .await;
    let batch = reply
        .get_document("cursor")
        .and_then(|it| it.get_array("firstBatch"));
    let documents = batch.expect("a batch").iter().filter_map(Bson::as_document);
    documents.cloned().collect()
}

/// An update of the document with `_id` 1 that takes much longer than a test.
fn endless() -> Document {
    let inner = doc! {"$size": {"$range": [0, {"$add": ["$$this", 1_000_000]}]}};
    let sizes = doc! {"$map": {"input": {"$range": [0, "$rounds"]}, "in": inner}};
    update(
        doc! {"_id": 1},
        vec![doc! {"$set": {"sizes": sizes}}],
        false,
    )
}

/// The id of the operation with this comment, once it has begun.
async fn operation_id(client: &mut TestClient, comment: &str) -> Bson {
    loop {
        let asked = doc! {"currentOp": 1, "command.comment": comment, "$db": "admin"};
        let reply = client.command(&asked).await;
        if let Some(Bson::Document(row)) = reply.get_array("inprog").expect("rows").first() {
            return row.get("opid").expect("an id").clone();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_write_delays_only_writers_of_its_document_and_can_be_stopped() {
    let server = TestServer::start().await;
    let (mut client, mut busy) = (server.connect().await, server.connect().await);
    insert(
        &mut client,
        [doc! {"_id": 1, "rounds": 1_000_000}, doc! {"_id": 2}],
    )
    .await;
    let mut limited = endless();
    limited.insert("maxTimeMS", 50);
    assert_eq!(
        client.command(&limited).await.get_i32("code").ok(),
        Some(50)
    );

    let mut slow = endless();
    slow.insert("comment", "slow");
    busy.send_command(&slow, 0).await;
    let id = operation_id(&mut client, "slow").await;
    let increment = |id: i32| update(doc! {"_id": id}, doc! {"$inc": {"n": 1}}, false);
    let mut same_document = update(doc! {"_id": 1}, doc! {"$unset": {"absent": 1}}, false);
    same_document.insert("maxTimeMS", 200);
    while client.command(&same_document).await.get_i32("code").ok() != Some(50) {}
    assert_eq!(
        client
            .command(&increment(2))
            .await
            .get_i32("nModified")
            .ok(),
        Some(1)
    );
    insert(&mut client, [doc! {"_id": 3}]).await;

    run(&mut client, doc! {"killOp": 1, "op": id, "$db": "admin"}).await;
    let reply = busy.reply().await.expect("a reply");
    assert_eq!(reply.get_i32("code").ok(), Some(11601), "{reply}");
    client.command(&increment(1)).await;
    let expected = doc! {"_id": 1, "rounds": 1_000_000, "n": 1};
    assert_eq!(find(&mut client, doc! {"_id": 1}).await, [expected]);
    server.stop().await;
}

/// The nested loop over both arrays exceeds the work limit of feature level 8.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_update_may_join_two_arrays() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let members: Vec<Document> = (0..300)
        .map(|k| doc! {"k": k, "text": "x".repeat(6_000)})
        .collect();
    insert(&mut client, [doc! {"_id": 1, "a": &members, "b": &members}]).await;
    let is_same =
        doc! {"$and": [{"$eq": ["$$x.text", "$$this.text"]}, {"$eq": ["$$x.k", "$$this.k"]}]};
    let partners = doc! {"$size": {"$filter": {"input": "$b", "cond": is_same}}};
    let pairs = doc! {"$sum": {"$map": {"input": "$a", "as": "x", "in": partners}}};
    let join = vec![doc! {"$project": {"pairs": pairs}}];
    client.command(&update(doc! {}, join, false)).await;
    assert_eq!(
        find(&mut client, doc! {}).await,
        [doc! {"_id": 1, "pairs": 300}]
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_numbers_differ_between_writes_and_are_drawn_once_in_a_filter() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    insert(&mut client, (0..2_400).map(|id| doc! {"_id": id})).await;
    let draw = || vec![doc! {"$set": {"r": {"$rand": {}}}}];
    // The first update spans several log entries.
    client.command(&update(doc! {}, draw(), true)).await;
    for id in 0..50 {
        client
            .command(&update(doc! {"_id": id}, draw(), false))
            .await;
    }
    let documents = find(&mut client, doc! {}).await;
    let numbers = documents
        .iter()
        .map(|it| it.get_f64("r").expect("drawn").to_bits());
    assert_eq!(numbers.collect::<BTreeSet<_>>().len(), 2_400);

    let half = doc! {"$expr": {"$lt": [{"$rand": {}}, 0.5]}};
    let quarter = doc! {"$and": [{"$sampleRate": 0.5}, {"$sampleRate": 0.5}]};
    for (filter, expected) in [(half, 1_200), (quarter, 600)] {
        let reply = client
            .command(&update(filter, doc! {"$inc": {"n": 1}}, true))
            .await;
        // The tolerance of 200 is about eight standard deviations.
        let matched = reply.get_i32("n").expect("a count");
        assert!((matched - expected).abs() < 200, "{reply}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_unique_key_that_was_taken_after_the_snapshot_is_a_write_conflict() {
    let server = TestServer::start().await;
    let (mut client, mut other) = (server.connect().await, server.connect().await);
    let index = doc! {"key": {"u": 1}, "name": "u", "unique": true};
    run(&mut client, doc! {"createIndexes": "c", "indexes": [index]}).await;
    let in_transaction = |mut command: Document| {
        command.extend(doc! {"lsid": {"id": bson::Uuid::from_bytes([7; 16])}, "txnNumber": 1_i64, "autocommit": false});
        command
    };
    run(
        &mut client,
        in_transaction(doc! {"find": "c", "startTransaction": true}),
    )
    .await;
    insert(&mut other, [doc! {"_id": 1, "u": 1}]).await;
    let insert = |u: i32| in_transaction(doc! {"insert": "c", "documents": [{"u": u}]});
    assert_eq!(run(&mut client, insert(2)).await.get_i32("n").ok(), Some(1));
    assert_eq!(
        run(&mut client, insert(1)).await.get_i32("code").ok(),
        Some(112)
    );
    server.stop().await;
}
