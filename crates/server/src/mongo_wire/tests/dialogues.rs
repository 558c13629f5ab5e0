//! Golden dialogues: `tests/dialogues/*.txt`. The leading `#` lines state what a script tests. A
//! line `> {…}` is a command in extended JSON (default database `test`), and the following `< {…}`
//! is its reply without volatile fields. Set `CSTORE_ACCEPT=1` to update the replies, and review
//! the diff.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use bson::{Bson, Document};

use super::harness::{TestClient, TestServer};

/// Fields that differ from run to run.
const VOLATILE: &[&str] = &[
    "$clusterTime",
    "operationTime",
    "topologyVersion",
    "uuid",
    "serverInfo",
    "atClusterTime",
    "executionTimeMillis",
    "executionTimeMillisEstimate",
    "_data",
    "clusterTime",
    "wallTime",
    "collectionUUID",
    "dropTarget",
    "userId",
    "localUpdateWallClockTime",
    "updateWallClockTime",
    "updateOpTime",
    "fsUsedSize",
    "fsTotalSize",
    "numFiles",
    "queryShapeHash",
    "bytesFreed",
    "estimatedBytesFreed",
];

/// Whether the field holds a measured time, rather than a filter or a type name under the same key.
fn is_time(key: &str, value: &Bson) -> bool {
    matches!(
        (key, value),
        ("millis", Bson::Int32(_) | Bson::Int64(_)) | ("readTimestamp", Bson::Timestamp(_))
    )
}

/// Whether the field is a search index id, which varies because it contains part of the
/// collection's UUID.
fn is_search_index_id(key: &str, value: &Bson) -> bool {
    key == "id" && value.as_str().is_some_and(|id| id.len() == 24)
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/mongo_wire/tests/dialogues")
}

fn strip(value: Bson) -> Bson {
    match value {
        Bson::Document(document) => Bson::Document(
            document
                .into_iter()
                .filter(|(key, value)| !VOLATILE.contains(&key.as_str()) && !is_time(key, value))
                .filter(|(key, value)| !is_search_index_id(key, value))
                .map(|(key, value)| (key, strip(value)))
                .collect(),
        ),
        Bson::Array(values) => Bson::Array(values.into_iter().map(strip).collect()),
        // A number this large is the id of an open cursor, which differs from run to run.
        Bson::Int64(id) if id > i64::from(u32::MAX) => Bson::String("open".to_owned()),
        other => other,
    }
}

async fn answer(client: &mut TestClient, line: &str) -> String {
    let json: serde_json::Value =
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    let command = Bson::try_from(json).expect("extended JSON");
    let mut command: Document = command.as_document().expect("a document").clone();
    if !command.contains_key("$db") {
        command.insert("$db", "test");
    }
    let reply = strip(Bson::Document(client.command(&command).await));
    reply.into_relaxed_extjson().to_string()
}

async fn play(client: &mut TestClient, script: &str) -> String {
    let mut played = String::new();
    for line in script.lines() {
        if line.starts_with("< ") {
            continue;
        }
        writeln!(played, "{line}").expect("strings take everything");
        if let Some(command) = line.strip_prefix("> ") {
            let reply = answer(client, command).await;
            writeln!(played, "< {reply}").expect("strings take everything");
        }
    }
    played
}

/// Runs a script on its own server. Returns the differences, if there are any.
async fn differs(path: PathBuf) -> Option<String> {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let script = std::fs::read_to_string(&path).expect("readable");
    let played = play(&mut client, &script).await;
    server.stop().await;
    if std::env::var_os("CSTORE_ACCEPT").is_some() {
        std::fs::write(&path, &played).expect("writable");
        return None;
    }
    let lines = played.lines().zip(script.lines());
    let different = lines.filter(|(now, written)| now != written);
    let different: Vec<String> = different
        .map(|(now, written)| format!("written: {written}\n    now: {now}\n"))
        .collect();
    (played != script).then(|| format!("{}\n{}", path.display(), different.concat()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dialogues_match_their_golden_replies() {
    let scripts = std::fs::read_dir(directory()).expect("the scripts");
    // The scripts run concurrently, because each mostly waits for its disk.
    let playing: Vec<_> = scripts
        .map(|entry| tokio::spawn(differs(entry.expect("readable").path())))
        .collect();
    assert!(!playing.is_empty());
    let mut differing = String::new();
    for script in playing {
        differing.extend(script.await.expect("no panic"));
    }
    assert!(differing.is_empty(), "\n{differing}");
}
