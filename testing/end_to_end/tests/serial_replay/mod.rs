//! The serial replay workload ([`simulator::replay`]) on three secured members, through the official
//! driver, while leaders are killed and the replica set is reconfigured.
//!
//! `CSTORE_REPLAY_SEED` selects the operations, and `CSTORE_REPLAY_SECONDS` the least duration. A
//! seed does not fix their interleaving. A run consists of rounds, each of which has its own
//! database and is checked by itself.

mod client;
mod events;

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bson::{Document, doc};
use end_to_end::program::text;
use end_to_end::{Cluster, PATIENCE};
use futures_util::TryStreamExt;
use mongodb::{Client, Database};
use simulator::Random;
use simulator::replay::{self, Coverage, Generator, History};

use client::Shared;

const CLIENTS: usize = 8;
const KILLS_PER_ROUND: usize = 2;
/// Operations that end between two faults.
const OPERATIONS_PER_STEP: usize = 100;
/// The run goes on until it has reached each of these cases.
const REQUIRED_CASES: [&str; 10] = [
    "commits",
    "conflicts at commit",
    "sorted writes",
    "upserts",
    "multi-document updates",
    "deletions",
    "duplicate keys",
    "indexes built",
    "drops",
    "renames",
];
/// Rounds in which they must be reached.
const ROUNDS_FOR_COVERAGE_MAX: u64 = 5;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run runs it"]
async fn concurrent_operations_equal_their_serial_replay_while_leaders_are_killed() {
    let seed = setting("CSTORE_REPLAY_SEED", 0);
    let duration = Duration::from_secs(setting("CSTORE_REPLAY_SECONDS", 10));
    println!("CSTORE_REPLAY_SEED={seed}");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let key_file = directory.path().join("key");
    std::fs::write(&key_file, "k".repeat(64)).expect("written");
    std::fs::set_permissions(&key_file, PermissionsExt::from_mode(0o600)).expect("set");
    let mut cluster =
        Cluster::start_for_failover(3, &["--auth", "--key-file", text(&key_file)]).await;
    let create_root = doc! { "createUser": "root", "pwd": "replay", "roles": ["root"] };
    let admin = cluster.client().await.database("admin");
    admin.run_command(create_root).await.expect("created");
    cluster.log_in_as("root", "replay");
    let client = cluster.client().await;

    let (began, mut random) = (Instant::now(), Random::new(seed));
    let mut coverage = Coverage::default();
    for round in 1.. {
        let database = client.database(&format!("replay{round}"));
        let history = run_round(&mut cluster, &database, random.fork()).await;
        coverage += replay::check(&history)
            .unwrap_or_else(|finding| panic!("seed {seed}, round {round}: {finding}"));
        let hashes = cluster.hashes().await;
        assert!(hashes.iter().all(|it| *it == hashes[0]), "{hashes:?}");
        println!("round {round}: {} operations", history.records.len());

        let missing = REQUIRED_CASES.iter().find(|case| coverage.of(case) == 0);
        assert!(
            missing.is_none() || round < ROUNDS_FOR_COVERAGE_MAX,
            "no {missing:?} in {coverage:?}"
        );
        if missing.is_none() && began.elapsed() >= duration {
            break;
        }
        retry(async || database.drop().await).await;
    }
    println!("{coverage:?}");
}

async fn run_round(cluster: &mut Cluster, database: &Database, mut random: Random) -> History {
    let start = events::mark_log(database).await;
    let shared = Arc::new(Shared::new(Generator::new(random.fork()), start));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| tokio::spawn(client::run(database.clone(), shared.clone())))
        .collect();
    for _ in 0..KILLS_PER_ROUND {
        progress(&shared).await;
        let leader = cluster.leader().await;
        cluster.kill(leader);
        progress(&shared).await;
        cluster.start_member(leader);
        cluster.wait_until_whole().await;
        reconfigure(database.client(), &mut random).await;
    }
    progress(&shared).await;
    shared.is_stopped.store(true, Ordering::Relaxed);
    let mut history = History::default();
    for client in clients {
        history.records.extend(client.await.expect("no panic"));
    }

    // An operation with an unknown outcome may still take effect, so the documents count only if no
    // event follows them.
    history.events = events::read(database, start).await;
    loop {
        history.documents.clear();
        for name in retry(async || database.list_collection_names().await).await {
            if name != events::MARKS {
                let collection = database.collection::<Document>(&name);
                let all = retry(async || collection.find(doc! {}).await?.try_collect().await);
                history.documents.insert(name, all.await);
            }
        }
        let events = events::read(database, start).await;
        if events == history.events {
            return history;
        }
        history.events = events;
    }
}

async fn progress(shared: &Shared) {
    let mut ended = shared.ended.subscribe();
    let goal = *ended.borrow() + OPERATIONS_PER_STEP;
    let reached = tokio::time::timeout(PATIENCE, ended.wait_for(|count| *count >= goal));
    assert!(reached.await.is_ok(), "the clients make no progress");
}

/// Gives the members new priorities, which may move the leadership.
async fn reconfigure(client: &Client, random: &mut Random) {
    let admin = client.database("admin");
    let priorities = [(); 3].map(|()| f64::from(random.between(1, 2)));
    retry(async || {
        let reply = admin.run_command(doc! { "replSetGetConfig": 1 }).await?;
        let mut config = reply.get_document("config").expect("present").clone();
        config.insert("version", config.get_i32("version").expect("present") + 1);
        let members = config.get_array_mut("members").expect("present");
        for (member, priority) in members.iter_mut().zip(priorities) {
            let member = member.as_document_mut().expect("a member");
            member.insert("priority", priority);
        }
        admin.run_command(doc! { "replSetReconfig": config }).await
    })
    .await;
}

/// Repeats one of the test's own requests, which a change of leader may interrupt.
async fn retry<T>(request: impl AsyncFn() -> mongodb::error::Result<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match request().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
