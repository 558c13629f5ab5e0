//! What clients see of a cluster that comes back: members that were killed, a restored backup, what one member had left.

use std::path::Path;
use std::time::{Duration, Instant};

use bson::{DateTime, Document, doc};
use end_to_end::program::{succeeds, text};
use end_to_end::{Cluster, PATIENCE};
use mongodb::error::ErrorKind;
use mongodb::{Client, Collection};

/// Asks of a member that has just been started.
const ASKS: usize = 200;
/// `NotPrimaryOrSecondary`.
const RECOVERING: i32 = 13436;

fn things(client: &Client) -> Collection<Document> {
    client.database("shop").collection("things")
}

/// An application's write: it is tried until the driver has found whoever takes it.
async fn write(client: &Client, what: &str) {
    let deadline = Instant::now() + PATIENCE;
    while let Err(error) = things(client).insert_one(doc! { "after": what }).await {
        assert!(Instant::now() < deadline, "after {what}: {error}");
    }
}

fn kill_all(cluster: &mut Cluster) {
    for member in cluster.running() {
        cluster.kill(member);
    }
}

/// All members' directories are lost; the first one's is restored, and the others join it.
async fn restore(cluster: &mut Cluster, backup: &Path) {
    kill_all(cluster);
    for member in 0..cluster.size() {
        std::fs::remove_dir_all(cluster.data_dir(member)).expect("it can be removed");
    }
    let directory = text(cluster.data_dir(0)).to_owned();
    succeeds(&["restore", "--from", text(backup), "--data-dir", &directory]);
    for member in 0..cluster.size() {
        cluster.start_member(member);
    }
    cluster.wait_for_voters(cluster.size()).await;
}

/// Drivers refuse a primary whose election is older than one they have seen, for as long as they live.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_go_on_by_themselves_after_kills_restores_and_a_forced_new_cluster() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    write(&client, "the beginning").await;
    let backup = cluster.data_dir(0).with_file_name("everything.backup");
    cluster.cstore(&["backup", "--out", text(&backup)]).await;
    // Elections that the backup knows nothing of.
    for _ in 0..3 {
        let leader = cluster.leader().await;
        cluster.kill(leader);
        write(&client, "a kill").await;
        cluster.start_member(leader);
        cluster.wait_until_whole().await;
    }
    restore(&mut cluster, &backup).await;
    write(&client, "a restore").await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    write(&client, "a kill after a restore").await;
    restore(&mut cluster, &backup).await;
    write(&client, "a second restore of the same backup").await;
    let found = things(&client).count_documents(doc! {}).await;
    assert_eq!(found.expect("reads go on"), 2, "the backup's and the last");

    kill_all(&mut cluster);
    let directory = text(cluster.data_dir(1)).to_owned();
    succeeds(&[
        "recover",
        "--data-dir",
        &directory,
        "--force-new-cluster",
        "--yes",
    ]);
    cluster.start_member(1);
    write(&client, "a forced new cluster").await;
}

/// What a member answers to a count: `None` while it does not take reads.
async fn counted(cluster: &Cluster, member: usize) -> Option<u64> {
    let direct = cluster.direct(member).await;
    match things(&direct).count_documents(doc! {}).await {
        Ok(count) => Some(count),
        Err(error) => {
            if let ErrorKind::Command(refusal) = error.kind.as_ref() {
                assert_eq!(refusal.code, RECOVERING, "{error}");
            }
            None
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run runs it"]
async fn a_member_that_was_killed_never_shows_less_than_before() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    for _ in 0..20 {
        let documents = (0..200).map(|n| doc! { "n": n, "text": "x".repeat(500) });
        let inserted = things(&client).insert_many(documents).await;
        inserted.expect("is written");
    }
    let all = Some(4_000);
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let deadline = Instant::now() + PATIENCE;
    while counted(&cluster, follower).await != all {
        assert!(Instant::now() < deadline, "the follower does not follow");
    }
    cluster.kill(follower);
    cluster.start_member(follower);
    loop {
        match counted(&cluster, follower).await {
            None => assert!(Instant::now() < deadline, "it takes no reads any more"),
            shown => {
                assert_eq!(shown, all);
                break;
            }
        }
    }

    let before = DateTime::now();
    kill_all(&mut cluster);
    cluster.start_member(follower);
    for _ in 0..ASKS {
        let shown = counted(&cluster, follower).await;
        assert!(shown.is_none() || shown == all, "{shown:?}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let hello = cluster.command(follower, doc! { "hello": 1 }).await;
    let hello = hello.expect("it answers");
    let secondary = hello.get_bool("secondary").expect("it says so");
    assert_eq!(secondary, counted(&cluster, follower).await == all);
    assert!(!hello.get_bool("isWritablePrimary").expect("it says so"));
    // Nobody has written since.
    let last = hello.get_document("lastWrite").expect("of the last write");
    let last = last.get_datetime("lastWriteDate").expect("a date");
    assert!(*last <= before, "{last} is after {before}");
}

/// Drivers tell by it how far a member is behind (`maxStalenessSeconds`).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_date_of_the_last_write_goes_on_where_nobody_writes() {
    let cluster = Cluster::start(3).await;
    write(&cluster.client().await, "the beginning").await;
    let follower = (cluster.leader().await + 1) % 3;
    let date = || async {
        let hello = cluster.command(follower, doc! { "hello": 1 }).await;
        let hello = hello.expect("it answers");
        let last = hello.get_document("lastWrite").expect("of the last write");
        *last.get_datetime("lastWriteDate").expect("a date")
    };
    let first = date().await;
    let deadline = Instant::now() + PATIENCE;
    while date().await.timestamp_millis() < first.timestamp_millis() + 9_000 {
        assert!(Instant::now() < deadline, "it stays {first}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// One of those that a new machine is told to ask may be the leader that has just died.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_joins_through_whoever_lives() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let others = (0..3).filter(|member| *member != leader);
    let asked: Vec<usize> = [leader].into_iter().chain(others).collect();
    cluster.add_member_through(&asked);
    cluster.wait_for_voters(4).await;
}

/// What can be compared is compared, and who is missing is named.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_names_the_member_that_is_down_and_compares_the_others() {
    let mut cluster = Cluster::start(3).await;
    write(&cluster.client().await, "the beginning").await;
    let down = (cluster.leader().await + 1) % 3;
    cluster.kill(down);
    let output = cluster.run_cstore(&["check"]).await;
    let said = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("identical on 2 members"), "{said}");
    let missing = format!("{} (member ", cluster.listen(down));
    let missing = said.lines().find(|line| line.starts_with(&missing));
    assert!(
        missing.is_some_and(|line| line.contains("MISSING")),
        "{said}"
    );
}
