//! The write concern `w: "verified"`. The simulator runs it on members that have diverged.

use bson::{Document, doc};
use end_to_end::{Cluster, PATIENCE};

/// Sends a command to the leader, and returns the code of its write concern error.
async fn concern_error(cluster: &Cluster, command: Document) -> Option<i32> {
    let reply = cluster.command(cluster.leader().await, command).await;
    let reply = reply.expect("the write is applied");
    let error = reply.get_document("writeConcernError").ok()?;
    Some(error.get_i32("code").expect("a code"))
}

fn insert() -> Document {
    doc! { "insert": "marks", "documents": [{}], "writeConcern": { "w": "verified" } }
}

fn set_default() -> Document {
    doc! { "setDefaultRWConcern": 1, "defaultWriteConcern": { "w": "verified" } }
}

async fn await_level(cluster: &Cluster, level: i64) {
    let raised = async {
        loop {
            let leader = cluster.leader().await;
            let status = cluster.command(leader, doc! { "cstoreStatus": 1 }).await;
            if status.is_ok_and(|it| it.get_i64("feature_level").ok() == Some(level)) {
                break;
            }
        }
    };
    let raised = tokio::time::timeout(PATIENCE, raised).await;
    raised.expect("the level rises");
}

fn metric(cluster: &Cluster, member: usize, name: &str) -> i64 {
    let metrics = cluster.http_get(member, "/metrics").expect("it answers");
    let mut lines = metrics.lines();
    let value = lines.find_map(|it| it.strip_prefix(name)?.strip_prefix(' '));
    value.expect("the metric").parse().expect("a number")
}

fn verified_index(cluster: &Cluster, member: usize) -> i64 {
    metric(cluster, member, "cstore_checksum_verified_index")
}

/// Checks that each reply to `insert` comes after a majority has verified the write.
async fn expect_verified(cluster: &Cluster, insert: &Document) {
    let leader = cluster.leader().await;
    let mut before = verified_index(cluster, leader);
    for _ in 0..20 {
        assert_eq!(concern_error(cluster, insert.clone()).await, None);
        let after = verified_index(cluster, leader);
        assert!(after > before, "entry {after} was verified earlier");
        before = after;
    }
}

/// A driver repeats a commit with `w: "majority"`, which must not end the wait.
async fn a_repeated_commit_is_verified(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let client = cluster.client().await;
    let (test, admin) = (client.database("test"), client.database("admin"));
    let mut session = client.start_session().await.expect("a session");
    let in_transaction = |mut command: Document| {
        command.extend(doc! { "txnNumber": 1_000_i64, "autocommit": false });
        command
    };
    let first = doc! { "insert": "marks", "documents": [{}], "startTransaction": true };
    let inserted = test.run_command(in_transaction(first));
    inserted.session(&mut session).await.expect("inserts");
    for w in ["verified", "majority", "majority", "majority"] {
        // The wait covers every applied entry, so a later write shows whether there was one.
        let later = test.run_command(doc! { "insert": "others", "documents": [{}] });
        later.await.expect("inserts");
        let before = metric(cluster, leader, "cstore_applied_index");
        let commit = in_transaction(doc! { "commitTransaction": 1, "writeConcern": { "w": w } });
        let reply = admin.run_command(commit).session(&mut session).await;
        assert!(!reply.expect("commits").contains_key("writeConcernError"));
        assert!(verified_index(cluster, leader) >= before, "with w: {w}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_verifies_each_write_as_far_as_the_feature_level_allows() {
    let mut cluster = Cluster::start_with(3, &["--hold-feature-level=8"]).await;
    assert_eq!(concern_error(&cluster, insert()).await, Some(100));

    for (hold, level) in [
        (&["--hold-feature-level=9"], 9),
        (&["--hold-feature-level=10"], 10),
    ] {
        let rejected = cluster.command(cluster.leader().await, set_default()).await;
        let message = rejected.expect_err("the level is too low").to_string();
        assert!(message.contains("requires feature level 10"), "{message}");
        cluster.set_arguments(hold);
        for member in 0..3 {
            assert!(cluster.stop(member), "it stops cleanly");
            cluster.start_member(member);
            cluster.wait_until_whole().await;
        }
        await_level(&cluster, level).await;
        expect_verified(&cluster, &insert()).await;
    }

    a_repeated_commit_is_verified(&cluster).await;

    assert_eq!(concern_error(&cluster, set_default()).await, None);
    let leader = cluster.leader().await;
    cluster.kill(leader);
    expect_verified(&cluster, &doc! { "insert": "marks", "documents": [{}] }).await;
}
