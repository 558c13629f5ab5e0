//! Dumps, exports and restores that are interrupted, repeated or partly rejected.

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Output, Stdio};

use bson::{Document, doc};
use end_to_end::program::text;
use end_to_end::{Cluster, cstore};
use mongodb::Client;

/// More than a first batch, which in turn is more than a pipe holds.
const DOCUMENTS: i32 = 300;

async fn filled(members: usize) -> (Cluster, Client) {
    let cluster = Cluster::start_with(members, &["--enable-test-commands"]).await;
    let client = cluster.client().await;
    let all = (0..DOCUMENTS).map(|id| doc! { "_id": id, "text": "x".repeat(2000) });
    client
        .database("shop")
        .collection("c")
        .insert_many(all)
        .await
        .expect("inserted");
    (cluster, client)
}

/// The program under the name of one of MongoDB's tools.
fn tool(cluster: &Cluster, line: &str) -> std::process::Command {
    let mut command = std::process::Command::new(cstore());
    let (name, flags) = line.split_once(' ').expect("flags");
    command.arg0(name).arg(cluster.uri()).args(flags.split(' '));
    command
}

fn run(cluster: &Cluster, directory: &Path, line: &str, code: i32) -> String {
    let output = tool(cluster, line)
        .current_dir(directory)
        .output()
        .expect("it runs");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}: {errors}");
    errors
}

fn hosts(cluster: &Cluster) -> Vec<String> {
    let uri = cluster.uri();
    let hosts = uri.split('/').nth(2).expect("it has hosts");
    hosts.split(',').map(str::to_owned).collect()
}

async fn fail_get_more(client: &Client, times: i32, mut data: Document) {
    data.insert("failCommands", ["getMore"].as_slice());
    let command =
        doc! { "configureFailPoint": "failCommand", "mode": { "times": times }, "data": data };
    client
        .database("admin")
        .run_command(command)
        .await
        .expect("set");
}

/// Runs `trouble` while the command is blocked on writing its first batch.
async fn interrupted(mut command: std::process::Command, trouble: impl Future) -> Output {
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut first = [0];
    child
        .stdout
        .as_mut()
        .expect("piped")
        .read_exact(&mut first)
        .expect("it prints");
    trouble.await;
    let mut output = child.wait_with_output().expect("it exits");
    output.stdout.insert(0, first[0]);
    output
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_complete_dump_replaces_the_previous_one() {
    let (cluster, client) = filled(1).await;
    let scratch = tempfile::tempdir().expect("a directory");
    let run = |line, code| run(&cluster, scratch.path(), line, code);
    let shop = scratch.path().join("dump/shop");
    let dumped = || {
        assert_eq!(shop.read_dir().expect("it exists").count(), 4);
        std::fs::read(shop.join("c.bson")).expect("it exists")
    };
    run("mongodump -d shop --forceTableScan", 0);
    std::fs::write(shop.join("notes"), "").expect("writable");
    let mut expected = dumped();
    // Lost connections, a lost snapshot, and an error that no retry cures.
    for (id, times, trouble, code) in [
        (1000, 3, doc! { "closeConnection": true }, 0),
        (1001, 1, doc! { "errorCode": 239 }, 0),
        (1002, 1, doc! { "errorCode": 8 }, 1),
    ] {
        let added = doc! { "_id": id };
        client
            .database("shop")
            .collection::<Document>("c")
            .insert_one(&added)
            .await
            .expect("inserted");
        fail_get_more(&client, times, trouble).await;
        let said = run("mongodump -d shop", code);
        assert_eq!(said.contains("starting over"), id == 1001, "{said}");
        if code == 0 {
            added.to_writer(&mut expected).expect("valid");
        }
        assert!(dumped() == expected, "{id}");
    }
    let status = client
        .database("admin")
        .run_command(doc! { "serverStatus": 1 })
        .await;
    let cursors = ["metrics", "cursor", "open"]
        .iter()
        .fold(status.expect("reported"), |parent, name| {
            parent.get_document(name).expect("reported").clone()
        });
    assert_eq!(cursors.get_i64("total").ok(), Some(0));

    std::fs::write(shop.join(".cstore-incomplete"), "").expect("writable");
    run("mongodump -d shop -c c", 0);
    assert!(run("mongorestore --drop", 1).contains("interrupted"));
    run("mongodump -d shop", 0);
    // All documents are duplicates now.
    assert!(run("mongorestore --batchSize 100", 0).contains("303 documents were rejected"));
    let stopping = ["restore", text(&shop), "--stop-on-error", "--batch-size=1"];
    let refusal = cluster.cstore_refuses(&stopping).await;
    assert!(refusal.contains("shop.c: E11000"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_uses_an_ordinary_cursor_where_the_server_requires_a_timeout() {
    let (cluster, client) = filled(1).await;
    // MongoDB's reply to `noCursorTimeout` on a time series.
    let data = doc! { "failCommands": ["find"], "errorCode": 168 };
    let fail = doc! { "configureFailPoint": "failCommand", "mode": { "times": 1 }, "data": data };
    let admin = client.database("admin");
    admin.run_command(fail).await.expect("set");
    let printed = run(&cluster, Path::new("."), "mongodump -d shop --archive", 0);
    assert!(printed.contains("300 documents"), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_piped_export_resumes_only_if_what_it_has_printed_is_unchanged() {
    let (cluster, client) = filled(1).await;
    let collection = client.database("shop").collection::<Document>("c");
    let export = || tool(&cluster, "mongoexport -d shop -c c");
    for (deleted, resumes) in [(DOCUMENTS - 1, true), (0, false)] {
        fail_get_more(&client, 1, doc! { "closeConnection": true }).await;
        let delete = async {
            collection
                .delete_one(doc! { "_id": deleted })
                .await
                .expect("deleted")
        };
        let output = interrupted(export(), delete).await;
        assert_eq!(output.status.success(), resumes);
        assert_eq!(
            output.stdout == export().output().expect("it runs").stdout,
            resumes
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_piped_dump_continues_its_snapshot_on_another_member() {
    let (mut cluster, client) = filled(3).await;
    let mut dump = tool(
        &cluster,
        "mongodump -d shop -c c -o - --readPreference primary",
    );
    let expected = dump.output().expect("it runs").stdout;
    let trouble = async {
        let collection = client.database("shop").collection::<Document>("c");
        collection.delete_many(doc! {}).await.expect("deleted");
        let leader = cluster.leader().await;
        cluster.kill(leader);
    };
    let output = interrupted(dump, trouble).await;
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(output.stdout == expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_neither_drops_nor_skips_data_unasked() {
    let (cluster, client) = filled(1).await;
    let scratch = tempfile::tempdir().expect("a directory");
    let run = |line: &str, code| run(&cluster, scratch.path(), line, code);
    let people = client.database("shop").collection::<Document>("people");
    let count = async || people.count_documents(doc! {}).await.expect("counted");
    people.insert_one(doc! {}).await.expect("inserted");
    run("mongodump --oplog", 0);
    run("mongodump --archive=a", 0);
    people.insert_one(doc! {}).await.expect("inserted");
    run(
        "mongorestore --drop --archive=a -d shop --nsInclude shop.c",
        0,
    );
    for flag in ["--archive=", "--dir=", "--db=", "--collection=", ""] {
        assert!(run(&format!("mongorestore --drop {flag}"), 1).contains("must not be empty"));
    }
    for flag in ["tlsInsecure=false", "ssl=", "dryRun=", "upsert=false"] {
        assert!(run(&format!("mongorestore --drop --{flag}"), 1).contains("takes no value"));
    }
    assert_eq!(count().await, 2);

    let host = &hosts(&cluster)[0];
    for rest in [
        "admin --archive=a",
        "admin dump/shop",
        "other dump",
        "other --oplogReplay",
        "other dump/shop --nsInclude shop.*",
    ] {
        people.drop().await.expect("dropped");
        run(&format!("mongorestore --uri mongodb://{host}/{rest}"), 0);
        assert_eq!(count().await, 1, "{rest}");
    }

    for source in ["dump", "dump/shop", "--archive=a"] {
        assert!(
            run(
                &format!("mongorestore --drop --uri mongodb://{host}/other {source}"),
                1
            )
            .contains("ambiguous")
        );
    }
    assert!(run("mongodump -d shop -c c -q {} --gzip", 1).contains("supersede"));
    run("mongodump -o dump", 0);
    assert!(!scratch.path().join("dump/oplog.bson").exists());

    let unique = r#"{"indexes": [{"key": {"a": 1}, "name": "a", "unique": true}]}"#;
    std::fs::write(scratch.path().join("dump/shop/c.metadata.json"), unique).expect("writable");
    for line in ["mongorestore -d copy dump/shop", "mongorestore --drop"] {
        assert!(run(line, 1).contains("299 documents were rejected"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_is_private_and_removes_the_files_that_it_supersedes() {
    let (cluster, client) = filled(1).await;
    let scratch = tempfile::tempdir().expect("a directory");
    let files_after = |line| {
        run(&cluster, scratch.path(), line, 0);
        let entries = scratch
            .path()
            .join("dump/shop")
            .read_dir()
            .expect("it exists");
        let mut names = Vec::new();
        for entry in entries.flatten() {
            assert_eq!(entry.metadata().expect("it exists").mode() & 0o077, 0);
            names.push(entry.file_name());
        }
        names.sort();
        names
    };
    files_after("mongodump -d shop");
    assert_eq!(
        files_after("mongodump -d shop --gzip"),
        ["c.bson.gz", "c.metadata.json.gz", "prelude.json.gz"]
    );
    for command in [
        doc! { "drop": "c" },
        doc! { "create": "c", "viewOn": "d", "pipeline": [] },
    ] {
        client
            .database("shop")
            .run_command(command)
            .await
            .expect("accepted");
    }
    assert_eq!(
        files_after("mongodump -d shop"),
        ["c.metadata.json", "prelude.json"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_for_the_primary_outweighs_a_single_host() {
    let (cluster, _client) = filled(3).await;
    let scratch = tempfile::tempdir().expect("a directory");
    let (hosts, leader) = (hosts(&cluster), cluster.leader().await);
    let (leader, follower) = (&hosts[leader], &hosts[(leader + 1) % 3]);
    for (rest, expected) in [
        ("", follower),
        (" --readPreference primary", leader),
        ("?readPreference=primary", leader),
    ] {
        let line = format!("mongodump --uri mongodb://{follower}/shop{rest}");
        let said = run(&cluster, scratch.path(), &line, 0);
        assert!(said.contains(&format!("from {expected} ")), "{said}");
    }
}
