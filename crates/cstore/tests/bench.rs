//! `cstore bench` against a mock of MongoDB, which lacks `cstoreStatus`.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};

use bson::{Document, RawDocumentBuf, rawdoc};
use wire_protocol::frame::{self, BODY_OFFSET};

type Commands = Arc<Mutex<Vec<Document>>>;

/// Runs `cstore bench` and returns its output and the commands that the mock received.
fn bench(is_replica_set: bool, flags: &str) -> (Output, Vec<Document>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let uri = format!("mongodb://{}", listener.local_addr().expect("it is bound"));
    let commands = Commands::default();
    let received = Arc::clone(&commands);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let received = Arc::clone(&received);
            std::thread::spawn(move || serve(stream, is_replica_set, &received));
        }
    });
    let output = Command::new(env!("CARGO_BIN_EXE_cstore"))
        .args(["bench", "--uri", &uri])
        .args("--operations 5 --warmup 0 --concurrency 2 --documents 10 --json".split(' '))
        .args(flags.split(' '))
        .output();
    let commands = commands.lock().expect("no holder panics").clone();
    (output.expect("cstore runs"), commands)
}

fn serve(mut stream: TcpStream, is_replica_set: bool, received: &Commands) {
    let mut request = Vec::new();
    while frame::read_message(&mut stream, &mut request).is_ok() {
        let command = Document::from_reader(&request[BODY_OFFSET..]).expect("the body is first");
        let mut reply = frame::request(answer(&command, is_replica_set).as_bytes());
        // `responseTo` is the id of the request.
        reply[8..12].copy_from_slice(&request[4..8]);
        received.lock().expect("no holder panics").push(command);
        stream.write_all(&reply).expect("the client waits");
    }
}

fn answer(command: &Document, is_replica_set: bool) -> RawDocumentBuf {
    match command.keys().next().expect("a name").as_str() {
        "hello" if is_replica_set => {
            rawdoc! { "isWritablePrimary": true, "setName": "rs", "ok": 1.0 }
        }
        "hello" => rawdoc! { "isWritablePrimary": true, "ok": 1.0 },
        "find" | "aggregate" => {
            rawdoc! { "cursor": { "firstBatch": [{ "sum": 0 }], "id": 0_i64 }, "ok": 1.0 }
        }
        "drop" | "insert" | "update" | "delete" | "commitTransaction" => rawdoc! { "ok": 1.0 },
        _ => rawdoc! { "ok": 0.0, "errmsg": "no such command", "code": 59 },
    }
}

#[test]
fn every_workload_runs_without_the_storage_counters() {
    let workloads =
        "insert insertMany read update mixed transaction bulkUpdate bulkUpsert bulkDelete";
    for workload in workloads.split(' ') {
        let (output, _) = bench(true, &format!("--workload {workload} --batch 2"));
        assert!(output.status.success(), "{workload}: {output:?}");
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(report["operations_with_warmup"], 5, "{workload}");
        assert!(report["storage"].is_null(), "{workload}");
    }
}

#[test]
fn reads_carry_the_read_concern() {
    let (_, commands) = bench(true, "--workload read --read-concern linearizable");
    let finds = commands.iter().filter(|it| it.contains_key("find"));
    let levels = finds.flat_map(|it| it.get_document("readConcern")?.get_str("level"));
    assert_eq!(levels.collect::<Vec<_>>(), ["linearizable"; 5]);
}

#[test]
fn unsupported_workloads_are_rejected_before_the_collection_is_dropped() {
    for (is_replica_set, flags, advice) in [
        (
            true,
            "--workload transaction --level strict",
            "use --level snapshot",
        ),
        (false, "--workload insert", "start mongod with --replSet"),
    ] {
        let (output, commands) = bench(is_replica_set, flags);
        assert!(!output.status.success());
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(advice),
            "{output:?}"
        );
        assert!(!commands.iter().any(|it| it.contains_key("drop")));
    }
}

#[test]
fn large_documents_and_a_huge_wait_are_accepted() {
    let flags = format!("--workload read --document-bytes 50000 --wait {}", u64::MAX);
    let (output, _) = bench(true, &flags);
    assert!(output.status.success(), "{output:?}");
}
