//! Sorted writes through a driver, under contention.

use std::sync::atomic::{AtomicBool, Ordering};

use bson::{Document, doc};
use end_to_end::{Cluster, PATIENCE};
use futures_util::future::join_all;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_clients_always_increment_the_lowest_counter() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("test");
    let counters = database.collection::<Document>("counters");
    let zeros = (0..4).map(|id| doc! { "_id": id, "n": 0 });
    counters.insert_many(zeros).await.expect("inserted");
    let clients = (0..32).map(|_| async {
        let mut seen = Vec::new();
        for _ in 0..5 {
            let claim = counters.find_one_and_update(doc! {}, doc! { "$inc": { "n": 1 } });
            let before = claim.sort(doc! { "n": 1 }).await.expect("updated");
            seen.push(before.expect("a counter").get_i32("n").expect("n"));
        }
        seen
    });
    let mut seen = join_all(clients).await.concat();
    seen.sort_unstable();
    assert_eq!(seen, (0..160).map(|turn| turn / 4).collect::<Vec<_>>());
    let even = counters.count_documents(doc! { "n": 40 }).await;
    assert_eq!(even.expect("counted"), 4);
}

/// While a transaction is open, each insert ahead of its candidates makes a claim stale.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_finish_while_writers_and_transactions_keep_inserting_ahead() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let jobs = client.database("test").collection::<Document>("jobs");
    jobs.insert_many(vec![doc! {}; 40]).await.expect("inserted");
    let mut idle = client.start_session().await.expect("a session");
    idle.start_transaction().await.expect("started");
    jobs.find_one(doc! {})
        .session(&mut idle)
        .await
        .expect("read");
    let is_done = AtomicBool::new(false);
    let produce = async |in_transactions: bool| {
        let mut session = client.start_session().await.expect("a session");
        let mut inserted = 0;
        while !is_done.load(Ordering::Relaxed) {
            if in_transactions {
                session.start_transaction().await.expect("started");
            }
            jobs.insert_one(doc! {})
                .session(&mut session)
                .await
                .expect("inserted");
            if in_transactions {
                session.commit_transaction().await.expect("committed");
            }
            inserted += 1;
        }
        inserted
    };
    let workers = (0..4).map(|_| async {
        for _ in 0..10 {
            let newest = jobs.find_one_and_delete(doc! {}).sort(doc! { "_id": -1 });
            assert!(newest.await.expect("removed").is_some());
        }
    });
    let consume = async {
        let finished = tokio::time::timeout(PATIENCE, join_all(workers)).await;
        finished.expect("no claim starves");
        is_done.store(true, Ordering::Relaxed);
    };
    let (inserted, ()) = tokio::join!(join_all((0..12).map(|n| produce(n % 2 == 0))), consume);
    let left = jobs.count_documents(doc! {}).await.expect("counted");
    assert_eq!(left, inserted.iter().sum::<u64>());
}
