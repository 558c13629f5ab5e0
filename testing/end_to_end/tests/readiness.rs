//! `/health/ready` on real members: at the first 200, the member has all data and a vote.

use std::time::{Duration, Instant};

use bson::{Document, doc};
use end_to_end::{Cluster, PATIENCE};

const DOCUMENTS: u64 = 10_000;

async fn wait_for(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn is_ready(cluster: &Cluster, member: usize) -> bool {
    cluster
        .http_get(member, "/health/ready")
        .is_ok_and(|it| it.starts_with("HTTP/1.1 200"))
}

/// The greatest value of a metric on a member.
fn metric(cluster: &Cluster, member: usize, name: &str) -> Option<u64> {
    let text = cluster
        .http_get(member, "/metrics")
        .expect("the member answers");
    let lines = text.lines().filter(|line| line.starts_with(name));
    lines
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
        .max()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_or_joining_member_is_ready_only_with_all_data_and_a_vote() {
    let mut cluster = Cluster::start(3).await;
    let restarted = (cluster.leader().await + 1) % 3;
    cluster.kill(restarted);
    let client = cluster.client().await;
    let things = client.database("test").collection::<Document>("things");
    for _ in 0..DOCUMENTS / 100 {
        things
            .insert_many(vec![doc! {"a": 1}; 100])
            .await
            .expect("two members are a quorum");
    }
    let greatest = |cluster: &Cluster, name| {
        let members = cluster.running().into_iter();
        members
            .filter_map(|member| metric(cluster, member, name))
            .max()
    };
    let committed = greatest(&cluster, "cstore_commit_index");
    wait_for("the lag", || {
        greatest(&cluster, "cstore_peer_lag_entries") >= Some(100)
    })
    .await;

    cluster.start_member(restarted);
    wait_for("readiness", || is_ready(&cluster, restarted)).await;
    assert!(metric(&cluster, restarted, "cstore_applied_index") >= committed);
    wait_for("no lag", || {
        greatest(&cluster, "cstore_peer_lag_entries") == Some(0)
    })
    .await;

    let joined = cluster.add_member();
    wait_for("readiness", || is_ready(&cluster, joined)).await;
    assert!(metric(&cluster, joined, "cstore_applied_index") >= committed);
    let hello = cluster
        .command(joined, doc! {"hello": 1})
        .await
        .expect("it answers");
    assert_eq!(
        hello.get_array("hosts").expect("the voters").len(),
        4,
        "{hello}"
    );

    for member in 0..3 {
        cluster.pause(member);
    }
    assert!(!is_ready(&cluster, joined), "ready without a quorum");
}
