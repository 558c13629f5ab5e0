//! `shutdown`, `logRotate` and `setFeatureCompatibilityVersion` on real members.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use bson::{Document, doc};
use end_to_end::program::text;
use end_to_end::{Cluster, PATIENCE};
use mongodb::error::ErrorKind;

async fn admin(cluster: &Cluster, member: usize, command: Document) -> Result<Document, ErrorKind> {
    let client = cluster.direct(member).await;
    let reply = client.database("admin").run_command(command).await;
    reply.map_err(|error| *error.kind)
}

/// The contents of the files whose names start with `prefix`, in the order of their names.
fn contents(directory: &Path, prefix: &str) -> Vec<String> {
    let entries = std::fs::read_dir(directory).expect("the directory exists");
    let mut names: Vec<_> = entries.map(|it| it.expect("listed").file_name()).collect();
    names.retain(|name| name.to_string_lossy().starts_with(prefix));
    names.sort();
    // A file may have been renamed since it was listed.
    let read = |name| std::fs::read_to_string(directory.join(name)).unwrap_or_default();
    names.into_iter().map(read).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_steps_down_and_exits_and_the_compatibility_version_survives() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let set = doc! {"setFeatureCompatibilityVersion": "7.0", "confirm": true};
    let reply = client.database("admin").run_command(set).await;
    reply.expect("the primary accepts it");

    let leader = cluster.leader().await;
    let reply = admin(&cluster, leader, doc! {"shutdown": 1}).await;
    assert!(matches!(reply, Err(ErrorKind::Io(_))), "{reply:?}");
    assert!(cluster.wait_for_end(leader).await.success());

    let versions = client.database("admin").collection("system.version");
    let id = doc! {"_id": "featureCompatibilityVersion"};
    let found: Option<Document> = versions.find_one(id).await.expect("there is a primary");
    assert_eq!(found.expect("exists").get_str("version").ok(), Some("7.0"));

    let follower = 3 - leader - cluster.leader().await;
    let reply = admin(&cluster, follower, doc! {"shutdown": 1}).await;
    assert!(matches!(reply, Err(ErrorKind::Io(_))), "{reply:?}");
    assert!(cluster.wait_for_end(follower).await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_and_the_signal_rotate_the_server_log_and_the_audit_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let logs = directory.path();
    let (server, audit) = (logs.join("server"), logs.join("audit"));
    let arguments = ["--log-file", text(&server), "--audit-log", text(&audit)];
    let cluster = Cluster::start_with(1, &arguments).await;
    let counts = || {
        (
            contents(logs, "server").len(),
            contents(logs, "audit").len(),
        )
    };

    for (which, expected) in [("server", (2, 1)), ("audit", (2, 2))] {
        let reply = admin(&cluster, 0, doc! {"logRotate": which}).await;
        reply.expect("the log exists");
        assert_eq!(counts(), expected);
    }
    let reply = admin(&cluster, 0, doc! {"logRotate": 1}).await;
    reply.expect("both logs exist");
    assert_eq!(counts(), (3, 3));
    let files = contents(logs, "server");
    assert!(files[0].contains("rotated"), "{files:?}");
    assert!(files[1].contains("serves clients on"), "{files:?}");

    let mut kill = Command::new("kill");
    kill.args(["-USR1", &cluster.process_id(0).to_string()]);
    assert!(kill.status().expect("kill runs").success());
    let deadline = Instant::now() + PATIENCE;
    while counts() != (4, 4) {
        assert!(Instant::now() < deadline, "the signal rotated nothing");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
