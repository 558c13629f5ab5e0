//! Every release's backups restore, and its log entries replay to the bytes that it stored itself.

use bson::doc;
use end_to_end::program::{succeeds, text};
use end_to_end::{Cluster, PATIENCE};

use super::recording::Recording;
use super::stored_state::assert_same_state;
use super::{KEEP_HISTORY, verify_user};

/// Asserts that a member has the state in which the recording ended, and that its answers stay
/// the same when its feature level rises.
async fn verify_end(recording: &Recording, cluster: &mut Cluster) {
    let backup = recording.path("today.backup");
    let arguments = ["backup", "--force", "--out", text(&backup)];
    cluster.cstore(&arguments).await;
    assert_same_state(&recording.path("last.backup"), &backup);
    recording.verify(cluster, "end").await;

    assert!(cluster.stop(0), "it stops cleanly");
    cluster.set_arguments(&[KEEP_HISTORY]);
    cluster.start_member(0);
    cluster.leader().await;
    let raised = async {
        loop {
            let status = cluster.command(0, doc! { "cstoreStatus": 1 }).await;
            let level = status.expect("it answers").get_i64("feature_level");
            if level.ok() == Some(node::FEATURE_LEVEL.into()) {
                break;
            }
        }
    };
    let raised = tokio::time::timeout(PATIENCE, raised).await;
    raised.expect("the level rises");
    recording.verify(cluster, "end").await;
}

async fn verify_writable(cluster: &Cluster) {
    let indexed = cluster
        .client()
        .await
        .database("shop")
        .collection("indexed");
    let inserted = indexed.insert_one(doc! { "_id": "new", "a": [1, 2] }).await;
    inserted.expect("it takes a document");
    let update = doc! { "$set": { "n": 77, "d": [{ "x": 1 }] } };
    let updated = indexed.update_many(doc! {}, update).await;
    assert!(updated.expect("it updates").modified_count > 1);
    cluster.cstore(&["check"]).await;
}

async fn backups_restore(release: &str) {
    let recording = Recording::unpack(release);
    for backup in ["first.backup", "last.backup"] {
        succeeds(&["backup", "--verify", text(&recording.path(backup))]);
    }
    let mut cluster = recording.restore("last.backup", &[]).await;
    verify_end(&recording, &mut cluster).await;
    verify_writable(&cluster).await;
}

async fn archive_replays(release: &str) {
    let recording = Recording::unpack(release);
    verify_end(&recording, &mut recording.replay(&[]).await).await;
}

async fn archive_replays_to_a_point(release: &str) {
    let recording = Recording::unpack(release);
    let middle = &recording.expected["middle"];
    let time = format!("--to-time={}", middle["time"].as_str().expect("a time"));
    for until in [time, format!("--to-index={}", middle["index"])] {
        let cluster = recording.replay(&[&until]).await;
        recording.verify(&cluster, "middle").await;
    }
}

async fn directory_opens(release: &str, name: &str) {
    let recording = Recording::unpack(release);
    let mut cluster = recording.open(name).await;
    verify_end(&recording, &mut cluster).await;
    recording.verify_events(&cluster).await;
    // Only a compaction reads the old versions in the SSTables.
    let shop = cluster.client().await.database("shop");
    let compacted = shop.run_command(doc! { "compact": "cases", "force": true });
    compacted.await.expect("it compacts");
    verify_writable(&cluster).await;
    verify_user(&mut cluster, "cases", "indexed").await;
}

async fn repository_restores(release: &str) {
    let recording = Recording::unpack(release);
    let (repository, key) = (recording.path("repository"), recording.key_flag());
    succeeds(&["backup", "--verify", text(&repository), &key]);
    let mut cluster = recording.restore("repository", &[&key]).await;
    verify_end(&recording, &mut cluster).await;
    verify_writable(&cluster).await;
}

/// The point precedes the backup of SSTables, so this restores the backup of the held level.
async fn repository_restores_to_a_time(release: &str) {
    let recording = Recording::unpack(release);
    let time = recording.expected["middle"]["time"].as_str();
    let arguments = [&recording.key_flag(), "--to-time", time.expect("a time")];
    let cluster = recording.restore("repository", &arguments).await;
    recording.verify(&cluster, "middle").await;
}

/// Declares a module of tests for each release, so that they run in parallel.
macro_rules! releases {
    ($($release:ident: [$($test:ident = $check:ident($($argument:literal)?)),* $(,)?];)+) => {$(
        mod $release {
            const RELEASE: &str = stringify!($release);

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn backups_verify_and_restore() {
                super::backups_restore(RELEASE).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "slow; .ci/run runs it"]
            async fn the_archive_replays_to_the_same_bytes() {
                super::archive_replays(RELEASE).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn the_archive_replays_to_a_time_and_to_an_index() {
                super::archive_replays_to_a_point(RELEASE).await;
            }

            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $test() {
                    super::$check(RELEASE $(, $argument)?).await;
                }
            )*
        }
    )+};
}

// The directories of the first two releases are not part of their recordings.
releases! {
    first: [];
    second: [];
    third: [
        the_stopped_directory_opens = directory_opens("stopped"),
        the_killed_directory_opens = directory_opens("killed"),
    ];
    fourth: [
        the_stopped_directory_opens = directory_opens("stopped"),
        the_killed_directory_opens = directory_opens("killed"),
        the_repository_verifies_and_restores_to_the_same_bytes = repository_restores(),
        the_repository_restores_to_a_time = repository_restores_to_a_time(),
    ];
    fifth: [
        the_stopped_directory_opens = directory_opens("stopped"),
        the_killed_directory_opens = directory_opens("killed"),
        the_repository_verifies_and_restores_to_the_same_bytes = repository_restores(),
        the_repository_restores_to_a_time = repository_restores_to_a_time(),
    ];
}
