//! Documented misuses of each command, with MongoDB 8.0's error codes: `tests/wrong_uses.txt`.
//!
//! A line is a code and a command in extended JSON (default database `test`). 0 is success, and a
//! write's first error counts as the command's. `#` begins a comment. A code in brackets marks an
//! unsupported feature: the error must name the feature, which follows in quotes.

use std::path::Path;

use bson::{Bson, Document, RawDocumentBuf, doc};
use wire_protocol::frame::write_message;

use super::harness::{TestClient, TestServer};

pub(super) fn command(json: &str) -> Document {
    let json: serde_json::Value =
        serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"));
    let Ok(Bson::Document(mut command)) = Bson::try_from(json) else {
        panic!("a command is a document")
    };
    if !command.contains_key("$db") {
        command.insert("$db", "test");
    }
    command
}

/// The error code and message of a reply, or of its first write error.
fn failure(reply: &Document) -> (i32, String) {
    let errors = reply.get_array("writeErrors").ok();
    let first = errors.and_then(|errors| errors.first()?.as_document());
    let failed = first.unwrap_or(reply);
    (
        failed.get_i32("code").unwrap_or(0),
        failed.get_str("errmsg").unwrap_or_default().to_owned(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_uses_have_mongodbs_codes() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/mongo_wire/tests/wrong_uses.txt");
    let table = std::fs::read_to_string(path).expect("the table is there");
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let mut differing = String::new();
    for line in table.lines().filter(|line| line.contains('{')) {
        let (expected, json) = line.split_at(line.find('{').expect("a command"));
        let reply = client.command(&command(json)).await;
        let (code, message) = failure(&reply);
        let as_expected = match expected.trim().strip_prefix("[115] ") {
            Some(feature) => code == 115 && message.contains(feature.trim_matches('"')),
            None => expected.trim() == code.to_string(),
        };
        if !as_expected {
            differing.push_str(&format!("{line}\n    {code} {message}\n"));
        }
    }
    assert!(differing.is_empty(), "\n{differing}");
    server.stop().await;
}

/// A message with this body, followed by the named sequences of one empty document each.
fn message(body: &Document, sequences: &[&str]) -> Vec<u8> {
    let body = RawDocumentBuf::try_from(body).expect("a document");
    let mut message = Vec::new();
    write_message(&mut message, 1, 0, 0, body.as_bytes());
    for name in sequences {
        let content = [name.as_bytes(), b"\0", RawDocumentBuf::new().as_bytes()].concat();
        let length = i32::try_from(4 + content.len()).expect("short");
        message.push(1);
        message.extend_from_slice(&length.to_le_bytes());
        message.extend_from_slice(&content);
    }
    let length = i32::try_from(message.len()).expect("short").to_le_bytes();
    message[..4].copy_from_slice(&length);
    message
}

async fn send_with_sequences(
    client: &mut TestClient,
    body: &Document,
    sequences: &[&str],
) -> Document {
    client.send(&message(body, sequences)).await;
    client.reply().await.expect("a reply")
}

/// If duplicates were accepted, one of them would be silently ignored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicate_fields_and_sequences_in_a_message_are_rejected() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let insert = doc! { "insert": "c", "$db": "test" };
    for (sequences, expected) in [
        (&["documents"][..], 0),
        (&["documents", "documents"], 40431),
        (&["documents", "updates", "deletes"], 233),
        (&["documents", "updates"], 40415),
    ] {
        let reply = send_with_sequences(&mut client, &insert, sequences).await;
        assert_eq!(failure(&reply).0, expected, "{sequences:?}: {reply}");
    }
    let both = doc! { "insert": "c", "documents": [{}], "$db": "test" };
    let reply = send_with_sequences(&mut client, &both, &["documents"]).await;
    assert_eq!(failure(&reply).0, 40433, "{reply}");

    let mut twice = RawDocumentBuf::new();
    twice.append(bson::raw::cstr!("find"), "c");
    twice.append(bson::raw::cstr!("limit"), 1);
    twice.append(bson::raw::cstr!("limit"), 2);
    twice.append(bson::raw::cstr!("$db"), "test");
    let mut message = Vec::new();
    write_message(&mut message, 1, 0, 0, twice.as_bytes());
    client.send(&message).await;
    let reply = client.reply().await.expect("a reply");
    assert_eq!(failure(&reply).0, 40413, "{reply}");
    let reply = client.command(&doc! { "count": "c", "$db": "test" }).await;
    assert_eq!(
        reply.get_i32("n").ok(),
        Some(1),
        "what was refused wrote nothing"
    );
    server.stop().await;
}
