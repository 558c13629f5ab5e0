//! Cluster time is the same on every member and keeps increasing across the upgrade from level 6, a
//! failover and a restart of the whole cluster.

use bson::{Document, Timestamp, doc};
use end_to_end::{Cluster, PATIENCE};
use futures_util::TryStreamExt;
use mongodb::Client;

const WALL_SECONDS_MIN: u32 = 1_000_000_000;

/// Inserts two documents with one command; returns its `operationTime`.
async fn write(client: &Client) -> Timestamp {
    let mut session = client.start_session().await.expect("a session");
    let things = client.database("test").collection::<Document>("things");
    let insert = things.insert_many([doc! {}, doc! {}]);
    insert.session(&mut session).await.expect("it is written");
    session.operation_time().expect("a time")
}

/// The member's oplog without `wall`, once the member has reached `time`.
async fn oplog(cluster: &Cluster, member: usize, time: Timestamp) -> Vec<Document> {
    let find = doc! {
        "find": "oplog.rs",
        "projection": { "wall": 0 },
        "readConcern": { "afterClusterTime": time },
    };
    let local = cluster.direct(member).await.database("local");
    let entries = local.run_cursor_command(find).await.expect("it reads");
    entries.try_collect().await.expect("it reads on")
}

async fn events(client: &Client, start: Document, count: usize) -> Vec<Document> {
    let things = client.database("test").collection::<Document>("things");
    let stream = things.aggregate([doc! { "$changeStream": start }]).await;
    let (mut stream, mut events) = (stream.expect("it opens"), Vec::new());
    while events.len() < count {
        let next = tokio::time::timeout(PATIENCE, stream.try_next()).await;
        events.push(next.expect("in time").expect("no error").expect("an event"));
    }
    events
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn time_increases_through_an_upgrade_a_failover_and_a_restart() {
    let began = (bson::DateTime::now().timestamp_millis() / 1_000) as u32;
    let mut cluster = Cluster::start_with(3, &["--hold-feature-level=6"]).await;
    let client = cluster.client().await;
    let mut times = vec![write(&client).await];
    let from_first = doc! { "startAtOperationTime": times[0] };
    let held = events(&client, from_first.clone(), 2).await;
    assert!(times[0].time < WALL_SECONDS_MIN);
    assert_eq!(oplog(&cluster, 0, times[0]).await.len(), 2, "one applyOps");

    cluster.set_arguments(&[]);
    for member in 0..3 {
        assert!(cluster.stop(member), "it stops cleanly");
        cluster.start_member(member);
        cluster.wait_until_whole().await;
    }
    while times
        .last()
        .is_some_and(|time| time.time < WALL_SECONDS_MIN)
    {
        times.push(write(&client).await);
    }
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.leader().await;
    times.push(write(&client).await);
    cluster
        .running()
        .into_iter()
        .for_each(|it| cluster.kill(it));
    (0..3).for_each(|member| cluster.start_member(member));
    cluster.wait_until_whole().await;
    let client = cluster.client().await;
    let last = write(&client).await;
    times.push(last);
    assert!(
        times.is_sorted_by(|a, b| a < b) && last.time >= began,
        "{times:?}"
    );

    let entries = oplog(&cluster, 0, last).await;
    let stamps = entries.iter().map(|it| it.get_timestamp("ts").ok());
    assert!(stamps.is_sorted_by(|a, b| a < b), "{entries:?}");
    for member in 1..3 {
        assert_eq!(oplog(&cluster, member, last).await, entries);
    }
    let all = events(&client, from_first, 2 * times.len()).await;
    assert_eq!(all[..2], held);
    let seconds = all.iter().skip(1).step_by(2);
    let of_events = seconds.filter_map(|event| event.get_timestamp("clusterTime").ok());
    assert_eq!(Vec::from_iter(of_events), times);
    let token = |event: &Document| event.get_document("_id").expect("a token").clone();
    let data = Vec::from_iter(
        all.iter()
            .map(|it| token(it).remove("_data").map(|it| it.to_string())),
    );
    assert!(data.is_sorted_by(|a, b| a < b), "{data:?}");
    let by_token = doc! { "resumeAfter": token(&held[0]) };
    assert_eq!(events(&client, by_token, all.len() - 1).await, all[1..]);
    let by_clock = doc! { "startAtOperationTime": Timestamp { time: began, increment: 0 } };
    assert_eq!(events(&client, by_clock, all.len()).await, all);
}
