//! A consumer gets every event or error 286 while a member backfills its change history, and
//! reading the history takes bounded memory.

use std::time::{Duration, Instant};

use bson::{Document, Timestamp, doc};
use end_to_end::{Cluster, PATIENCE};
use futures_util::TryStreamExt;
use mongodb::error::ErrorKind;
use mongodb::{Client, Collection};

/// A member that misses a few writes needs a snapshot.
const SHORT_LOG: [&str; 3] = [
    "--log-retained-entries=5",
    "--log-segment-kib=256",
    "--memtable-kib=1024",
];
const BEGINNING: Timestamp = Timestamp {
    time: 1,
    increment: 1,
};
const WRITES: usize = 40;
/// The member that receives the snapshot.
const LATE: usize = 2;

fn things(client: &Client) -> Collection<Document> {
    client.database("test").collection("things")
}

/// Adds 256 KiB of history per write without growing the data.
async fn write(client: &Client, writes: usize) {
    let (things, padding) = (things(client), "x".repeat(256 << 10));
    for number in 0..writes {
        let replace = things.replace_one(
            doc! { "_id": "one" },
            doc! { "n": number as i64, "x": &padding },
        );
        replace.upsert(true).await.expect("the write succeeds");
    }
}

async fn write_end_marker(client: &Client) {
    things(client)
        .insert_one(doc! { "_id": "end" })
        .await
        .expect("the write succeeds");
}

/// The number of events before the end marker, or the server's error code.
async fn count_events(client: &Client) -> Result<usize, i32> {
    count_events_from(client, BEGINNING).await
}

async fn count_events_from(client: &Client, start: Timestamp) -> Result<usize, i32> {
    let counting = async {
        let things = things(client);
        let watch = things
            .watch()
            .pipeline([doc! { "$project": { "fullDocument": 0 } }]);
        let mut stream = watch.start_at_operation_time(start).await?;
        let mut count = 0;
        while stream
            .try_next()
            .await?
            .expect("it stays open")
            .document_key
            != Some(doc! { "_id": "end" })
        {
            count += 1;
        }
        Ok(count)
    };
    let counted = tokio::time::timeout(PATIENCE, counting).await;
    counted
        .expect("the stream ends or fails")
        .map_err(|error: mongodb::error::Error| match *error.kind {
            ErrorKind::Command(error) => error.code,
            other => panic!("{other}"),
        })
}

async fn wait_for(what: &str, condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Adds the late member after enough writes to truncate the log, and returns once it has begun to
/// fetch the history.
async fn begin_backfill(cluster: &mut Cluster) {
    let client = cluster.client().await;
    write(&client, WRITES).await;
    write_end_marker(&client).await;
    assert_eq!(cluster.add_member(), LATE);
    let oldest = cluster
        .data_dir(LATE)
        .join("changes/0000000000000000.changes");
    let has_begun = async || oldest.metadata().is_ok_and(|file| file.len() > 100_000);
    wait_for("the backfill", has_begun).await;
    let generations = std::fs::read_dir(cluster.data_dir(LATE).join("engine")).expect("it exists");
    let mut generations =
        generations.filter_map(|it| it.ok()?.file_name().to_str()?.parse::<u64>().ok());
    assert!(
        generations.any(|number| number > 1),
        "it received a snapshot"
    );
}

/// A client of the late member, once that member serves reads.
async fn late_client(cluster: &Cluster) -> Client {
    let client = cluster.direct(LATE).await;
    let has_data = async || {
        matches!(
            things(&client).find_one(doc! { "_id": "end" }).await,
            Ok(Some(_))
        )
    };
    wait_for("the late member", has_data).await;
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_donor_with_less_history_leaves_no_gap() {
    let mut cluster = Cluster::start_with(2, &SHORT_LOG).await;
    cluster.stop(1);
    cluster.set_member_arguments(1, &["--change-history-mib=2"]);
    cluster.start_member(1);
    begin_backfill(&mut cluster).await;
    cluster.kill(0);
    // The first donor comes back without its history, to restore the quorum.
    std::fs::remove_dir_all(cluster.data_dir(0).join("changes")).expect("it exists");
    cluster.start_member(0);
    cluster.wait_until_whole().await;
    let client = late_client(&cluster).await;
    // Only the final outcome matters here; the next test covers waiting.
    wait_for("a final outcome", async || {
        count_events(&client).await != Err(134)
    })
    .await;
    let counted = count_events(&client).await;
    assert!(matches!(counted, Ok(WRITES) | Err(286)), "{counted:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_waits_for_a_backfill_that_a_restart_interrupted() {
    let mut cluster = Cluster::start_with(2, &SHORT_LOG).await;
    begin_backfill(&mut cluster).await;
    cluster.kill(LATE);
    cluster.start_member(LATE);
    assert_eq!(count_events(&late_client(&cluster).await).await, Ok(WRITES));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wall_clock_start_includes_the_writes_in_a_snapshot() {
    let mut cluster = Cluster::start_with(3, &SHORT_LOG).await;
    write(&cluster.client().await, 1).await;
    cluster.wait_until_whole().await;
    cluster.stop(LATE);
    // The stream starts after the last write that the late member has applied.
    let seconds = || (bson::DateTime::now().timestamp_millis() / 1_000) as u32;
    let start = Timestamp {
        time: seconds() + 1,
        increment: 0,
    };
    wait_for("the next second", async || seconds() >= start.time).await;
    let client = cluster.client().await;
    things(&client)
        .delete_many(doc! {})
        .await
        .expect("the write succeeds");
    write(&client, WRITES).await;
    write_end_marker(&client).await;
    cluster.start_member(LATE);
    let counted = count_events_from(&late_client(&cluster).await, start).await;
    assert_eq!(counted, Ok(1 + WRITES));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_larger_than_a_peer_frame_is_fetched() {
    let mut cluster = Cluster::start_with(2, &SHORT_LOG).await;
    let client = cluster.client().await;
    let create = doc! { "create": "large", "changeStreamPreAndPostImages": { "enabled": true } };
    client
        .database("test")
        .run_command(create)
        .await
        .expect("it is created");
    let large = client.database("test").collection::<Document>("large");
    let documents =
        (0..2).map(|id| doc! { "_id": id, "x": "x".repeat(7 << 20), "z": "z".repeat(8 << 20) });
    large
        .insert_many(documents)
        .await
        .expect("they are inserted");
    // One log entry, with a difference and two images of each document.
    let update = doc! { "$set": { "x": "y".repeat(7 << 20) } };
    large
        .update_many(doc! {}, update)
        .await
        .expect("they are updated");
    large.drop().await.expect("it is dropped");
    begin_backfill(&mut cluster).await;
    let files = std::fs::read_dir(cluster.data_dir(0).join("changes")).expect("it exists");
    let mut files = files.flatten().flat_map(|file| file.metadata());
    assert!(files.any(|file| file.len() > 64 << 20));
    assert_eq!(count_events(&late_client(&cluster).await).await, Ok(WRITES));
}

fn peak_mib(cluster: &Cluster) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.process_id(0)))
        .expect("it runs");
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:");
    words
        .nth(1)
        .and_then(|kib| kib.parse::<u64>().ok())
        .expect("a number")
        >> 10
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_do_not_load_the_history_into_memory() {
    if !cfg!(target_os = "linux") {
        return test_support::skip("reads /proc");
    }
    let mut cluster = Cluster::start(1).await;
    // 100 MiB.
    write(&cluster.client().await, 400).await;
    let mut growth_mib = Vec::new();
    for case in ["second watcher", "oplog backwards", "idle cursors"] {
        // Resets the peak.
        cluster.stop(0);
        cluster.start_member(0);
        cluster.leader().await;
        let client = cluster.client().await;
        let (things, before) = (things(&client), peak_mib(&cluster));
        let watch_from = async |increment| {
            let watch = things
                .watch()
                .start_at_operation_time(Timestamp { time: 1, increment });
            watch.batch_size(1).await.expect("it opens")
        };
        let mut streams = Vec::new();
        match case {
            "second watcher" => streams.extend([watch_from(1).await, watch_from(400).await]),
            "idle cursors" => {
                for step in (1..100).rev() {
                    streams.push(watch_from(step * 4).await);
                }
            }
            _ => {
                let oplog = client.database("local").collection::<Document>("oplog.rs");
                let find = oplog
                    .find(doc! {})
                    .sort(doc! { "$natural": -1 })
                    .batch_size(2);
                let count = find
                    .await
                    .expect("it opens")
                    .try_fold(0, async |count, _| Ok(count + 1));
                assert_eq!(count.await.ok(), Some(402));
            }
        }
        growth_mib.push((case, peak_mib(&cluster).saturating_sub(before)));
    }
    assert!(
        growth_mib.iter().all(|(_, mib)| *mib < 70),
        "{growth_mib:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_do_not_all_copy_a_large_event_at_once() {
    if !cfg!(target_os = "linux") {
        return test_support::skip("reads /proc");
    }
    let cluster = Cluster::start_with(1, &["--memory=512"]).await;
    let mut readers = Vec::new();
    for _ in 0..40 {
        let things = things(&cluster.direct(0).await);
        let inserts = doc! { "$match": { "operationType": "insert" } };
        let mut stream = things.watch().pipeline([inserts]).await.expect("it opens");
        readers.push(tokio::spawn(async move {
            stream.try_next().await.expect("it stays open").is_some()
        }));
    }
    let document = doc! { "x": "x".repeat(12 << 20) };
    things(&cluster.client().await)
        .insert_one(document)
        .await
        .expect("the write succeeds");
    for reader in readers {
        assert!(reader.await.expect("it does not panic"));
    }
    let peak = peak_mib(&cluster);
    assert!(peak < 512, "{peak} MiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_do_not_all_copy_a_large_document_at_once() {
    if !cfg!(target_os = "linux") {
        return test_support::skip("reads /proc");
    }
    let cluster = Cluster::start_with(1, &["--memory=512"]).await;
    things(&cluster.client().await)
        .insert_one(doc! { "x": "x".repeat(12 << 20) })
        .await
        .expect("the write succeeds");
    let mut readers = Vec::new();
    for _ in 0..60 {
        let things = things(&cluster.direct(0).await);
        things
            .estimated_document_count()
            .await
            .expect("it connects");
        readers.push(async move {
            let found = things.find_one(doc! {}).projection(doc! { "x": 1 }).await;
            let found = found.expect("the read succeeds").expect("a document");
            found.get_str("x").expect("a string").len()
        });
    }
    let readers = tokio::task::JoinSet::from_iter(readers);
    assert_eq!(readers.join_all().await, [12 << 20; 60]);
    let peak = peak_mib(&cluster);
    assert!(peak < 512, "{peak} MiB");
}
