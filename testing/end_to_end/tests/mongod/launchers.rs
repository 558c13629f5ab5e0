//! What applications that launch and maintain their own mongod rely on.

use std::fs;

use bson::{Document, doc};
use end_to_end::PATIENCE;
use mongodb::Database;

use super::{Machine, admin, assert_fails, connect, ready_port};

async fn shop(port: u16) -> Database {
    let client = connect(&format!("127.0.0.1:{port}"), "").await;
    client.database("shop")
}

async fn wait_for_log(machine: &Machine, text: &str) {
    let is_logged = async {
        while !machine.read("stdout").contains(text) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, is_logged).await.expect(text);
}

/// Meteor initiates the set after one log line, and on later starts waits for another.
#[tokio::test]
async fn a_member_logs_whether_it_has_a_configuration() {
    let missing = "Did not find local replica set configuration document at startup";
    let machine = Machine::new();
    let port = loopback_ports::reserve();
    let flags =
        format!("--bind_ip 127.0.0.1 --port {port} --oplogSize 8 --replSet meteor --noauth");
    let server = machine.start(&flags);
    wait_for_log(&machine, missing).await;
    let member = doc! { "_id": 0, "host": format!("127.0.0.1:{port}"), "priority": 100 };
    let initiate = doc! { "replSetInitiate": { "_id": "meteor", "members": [member] } };
    admin(port, "", initiate).await.expect("initiated");
    drop(server);

    let _server = machine.start(&flags);
    wait_for_log(&machine, "New replica set config in use").await;
    wait_for_log(&machine, "mongod startup complete").await;
    assert!(!machine.read("stdout").contains(missing));
}

#[tokio::test]
async fn repair_accepts_a_crash_and_leaves_corruption_as_it_is() {
    let machine = Machine::new();
    let repair = || machine.run("--dbpath db --repair --logpath log --logappend");
    assert!(repair().status.success());
    assert!(!machine.path("db/journal").exists());

    let server = machine.start("--port 0 --nojournal");
    assert!(machine.path("db/journal").is_dir());
    let items = shop(server.port).await.collection("items");
    for text in ["first value", "second value", "third value"] {
        items.insert_one(doc! { "text": text }).await.expect(text);
    }
    assert_fails(&repair(), 100, "already running");
    drop(server);
    assert!(repair().status.success());
    assert!(machine.read("log").contains("no corruption found"));

    let files = fs::read_dir(machine.path("db/wal")).expect("listed");
    let mut paths = files.map(|it| it.expect("an entry").path());
    let with_value = paths.find_map(|path| {
        let bytes = fs::read(&path).ok()?;
        let at = bytes.windows(11).position(|it| it == b"first value")?;
        Some((path, bytes, at))
    });
    let (path, mut bytes, at) = with_value.expect("the WAL has the document");
    bytes[at] ^= 1;
    fs::write(&path, &bytes).expect("written");
    assert_fails(&repair(), 100, "cstore recover");
    assert!(fs::read(&path).expect("read") == bytes);

    bytes[at] ^= 1;
    fs::write(&path, &bytes).expect("written");
    let server = machine.start("--port 0");
    let items = shop(server.port).await.collection::<Document>("items");
    assert_eq!(items.count_documents(doc! {}).await.expect("counted"), 3);
}

#[test]
fn repair_leaves_the_files_of_mongodb_untouched() {
    let machine = Machine::new();
    machine.write("db/WiredTiger", "");
    assert_fails(&machine.run("--dbpath db --repair"), 100, "cstore migrate");
    assert_eq!(fs::read_dir(machine.path("db")).expect("listed").count(), 1);
}

/// The Rocket.Chat snap starts mongod in this way.
#[test]
fn fork_with_syslog_logs_to_the_data_directory() {
    let machine = Machine::new();
    let output = machine.run("--dbpath db --port 0 --fork --syslog");
    assert!(output.status.success(), "{output:?}");
    assert!(ready_port(&machine.read("db/mongod.log")).is_some());
}

#[tokio::test]
async fn a_standalone_runs_the_maintenance_commands() {
    let machine = Machine::new();
    let server = machine.start("--port 0");
    let shop = shop(server.port).await;
    let run = async |command| shop.run_command(command).await.expect("a reply");
    let index = doc! { "v": 2, "key": { "a": 1 }, "name": "a", "unique": true };
    run(doc! { "createIndexes": "items", "indexes": [&index] }).await;
    run(doc! { "insert": "items", "documents": [{ "a": 1 }] }).await;

    let compacted = run(doc! { "compact": "items" }).await;
    assert!(compacted.contains_key("bytesFreed"));
    let reindexed = run(doc! { "reIndex": "items" }).await;
    let indexes = reindexed.get_array("indexes").expect("the indexes");
    assert_eq!((indexes.len(), indexes[1].as_document()), (2, Some(&index)));
    let validated = run(doc! { "validate": "items", "repair": true }).await;
    assert_eq!(validated.get_bool("valid").ok(), Some(true));
}
