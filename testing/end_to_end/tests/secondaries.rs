//! What only a secondary does: maintenance mode, and forwarding the results of `$out` and `$merge`.

use bson::{Bson, Document, bson, doc};
use end_to_end::Cluster;
use mongodb::Database;
use mongodb::error::{Error, ErrorKind, WriteFailure};

fn code(error: &Error) -> i32 {
    match &*error.kind {
        ErrorKind::Command(error) => error.code,
        ErrorKind::Write(WriteFailure::WriteConcernError(error)) => error.code,
        _ => panic!("not a server's error: {error}"),
    }
}

/// Aggregates `c`. Over a direct connection, the driver sends `primaryPreferred`.
async fn aggregate(
    database: &Database,
    pipeline: Bson,
    options: Document,
) -> Result<Document, i32> {
    let mut command = doc! { "aggregate": "c", "pipeline": pipeline, "cursor": {} };
    command.insert("readConcern", doc! { "level": "majority" });
    command.extend(options);
    let reply = database.run_command(command).await;
    reply.map_err(|error| code(&error))
}

async fn count(database: &Database, collection: &str, filter: Document) -> u64 {
    let collection = database.collection::<Document>(collection);
    collection.count_documents(filter).await.expect("counts")
}

async fn a_secondary_forwards_its_results(cluster: &Cluster, secondary: usize) {
    let primary = cluster.client().await.database("test");
    // More than one batch.
    let documents = (0..6).map(|n| doc! { "_id": n, "text": "x".repeat(1 << 20) });
    let inserted = primary.collection("c").insert_many(documents).await;
    inserted.expect("inserts");
    let test = &cluster.direct(secondary).await.database("test");

    // The results are readable on the secondary as soon as it has replied.
    let reply = aggregate(test, bson!([{ "$out": "copy" }]), doc! {}).await;
    reply.expect("$out succeeds");
    assert_eq!(count(test, "copy", doc! {}).await, 6);
    let merge = doc! { "into": "copy", "whenMatched": [{ "$project": { "mark": "$$mark" } }] };
    let few = doc! { "$match": { "_id": { "$lt": 2 } } };
    let options = doc! { "let": { "mark": 7 }, "writeConcern": { "w": 3 } };
    let reply = aggregate(test, bson!([&few, { "$merge": merge }]), options).await;
    assert!(
        !reply
            .expect("$merge succeeds")
            .contains_key("writeConcernError")
    );
    assert_eq!(count(test, "copy", doc! { "mark": 7 }).await, 2);

    // An error on either member reaches the client, and leaves the target as it was.
    let failing = doc! { "$set": { "n": { "$divide": [1, { "$subtract": ["$_id", 5] }] } } };
    let reply = aggregate(test, bson!([failing, { "$out": "copy" }]), doc! {}).await;
    assert_eq!(reply, Err(2));
    let duplicates = doc! { "$project": { "_id": "same" } };
    let reply = aggregate(test, bson!([duplicates, { "$out": "copy" }]), doc! {}).await;
    assert_eq!(reply, Err(11000));
    assert_eq!(count(&primary, "copy", doc! { "mark": 7 }).await, 2);

    // The deadline interrupts an evaluation on the leader.
    let inner = doc! { "$size": { "$range": ["$$this", 100_000] } };
    let endless = doc! { "$map": { "input": { "$range": [0, 100_000] }, "in": inner } };
    let merge = doc! { "into": "copy", "whenMatched": [{ "$set": { "mark": endless } }] };
    let pipeline = bson!([&few, { "$project": { "_id": 1 } }, { "$merge": merge }]);
    assert_eq!(
        aggregate(test, pipeline, doc! { "maxTimeMS": 300 }).await,
        Err(50)
    );
    assert_eq!(count(&primary, "copy", doc! { "mark": 7 }).await, 2);

    // A killed stage writes nothing after its reply, even if it was waiting for a lock.
    let mut session = primary.client().start_session().await.expect("a session");
    session.start_transaction().await.expect("begins");
    let copy = primary.collection::<Document>("copy");
    let locking = copy.update_many(doc! {}, doc! { "$set": { "locked": true } });
    locking.session(&mut session).await.expect("locks");
    let late = bson!([few.clone(), { "$set": { "mark": 8 } }, { "$merge": "copy" }]);
    let killing = async {
        let running = doc! { "currentOp": 1, "command.comment": "late" };
        loop {
            let found = cluster
                .command(secondary, running.clone())
                .await
                .expect("listed");
            if let Some(operation) = found.get_array("inprog").expect("a list").first() {
                let id = operation.as_document().and_then(|it| it.get("opid"));
                break cluster
                    .command(secondary, doc! { "killOp": 1, "op": id })
                    .await;
            }
        }
    };
    let (reply, killed) = tokio::join!(aggregate(test, late, doc! { "comment": "late" }), killing);
    assert_eq!((reply, killed.is_ok()), (Err(11601), true));
    session.abort_transaction().await.expect("aborts");
    // This waits behind any writer that the transaction has blocked.
    let unlocked = copy.update_many(doc! {}, doc! { "$set": { "locked": false } });
    unlocked.await.expect("updates");
    assert_eq!(count(&primary, "copy", doc! { "mark": 8 }).await, 0);

    let options = doc! { "writeConcern": { "w": 4 } };
    let reply = aggregate(test, bson!([few, { "$out": "copy" }]), options).await;
    let unmet = reply.map(|it| {
        it.get_document("writeConcernError")
            .ok()?
            .get_i32("code")
            .ok()
    });
    assert!(matches!(unmet, Ok(Some(100)) | Err(100)), "{unmet:?}");
}

async fn maintenance_stops_reads_and_elections(cluster: &Cluster, leader: usize, secondary: usize) {
    let set = async |member, enters| {
        let reply = cluster
            .command(member, doc! { "replSetMaintenance": enters })
            .await;
        reply.map(drop).map_err(|error| code(&error))
    };
    let test = &cluster.direct(secondary).await.database("test");
    let read = async || {
        aggregate(test, bson!([{ "$count": "n" }]), doc! {})
            .await
            .map(drop)
    };
    assert_eq!(set(leader, true).await, Err(95));
    assert_eq!(set(secondary, false).await, Err(96));
    for enters in [true, true, false] {
        assert_eq!(set(secondary, enters).await, Ok(()));
        assert_eq!(read().await, Err(13436));
    }
    let status = cluster
        .command(leader, doc! { "replSetGetStatus": 1 })
        .await;
    assert_eq!(
        status
            .expect("a status")
            .to_string()
            .matches("RECOVERING")
            .count(),
        1
    );

    // It still replicates, and this acknowledgement tells the leader that it declines leadership.
    let insert = doc! { "insert": "marks", "documents": [{}], "writeConcern": { "w": 3 } };
    cluster.command(leader, insert).await.expect("inserts");
    let stepped = cluster.command(leader, doc! { "replSetStepDown": 1 }).await;
    stepped.expect("steps down");
    assert_eq!(cluster.leader().await, 3 - leader - secondary);

    assert_eq!(set(secondary, false).await, Ok(()));
    assert_eq!(read().await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secondary_forwards_results_and_enters_maintenance() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let secondary = (leader + 1) % 3;
    a_secondary_forwards_its_results(&cluster, secondary).await;
    maintenance_stops_reads_and_elections(&cluster, leader, secondary).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_down_fails_if_no_member_takes_over() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let (absent, declining) = ((leader + 1) % 3, (leader + 2) % 3);
    let maintenance = cluster.command(declining, doc! { "replSetMaintenance": true });
    maintenance.await.expect("entered");
    cluster.kill(absent);
    // This acknowledgement tells the leader that the follower declines leadership.
    let insert = doc! { "insert": "marks", "documents": [{}], "writeConcern": { "w": 2 } };
    cluster.command(leader, insert).await.expect("inserts");
    let stepped = cluster.command(leader, doc! { "replSetStepDown": 1 }).await;
    assert_eq!(stepped.map_err(|error| code(&error)), Err(262));
}
