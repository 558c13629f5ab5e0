//! The files that `recording/record.py` made a release write, and the answers that it gave.

use std::fs::File;
use std::path::PathBuf;

use bson::{Bson, Document, RawDocumentBuf, doc};
use end_to_end::program::{succeeds, text};
use end_to_end::{Cluster, PATIENCE, cstore};
use futures_util::{StreamExt, TryStreamExt};
use mongodb::{Client, Database};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::{KEEP_HISTORY, by_name, expected, released};

/// An unpacked recording.
pub struct Recording {
    directory: TempDir,
    /// The flag that holds the feature level. A higher level can rewrite stored bytes, which could
    /// then not be compared: level 9 adds array paths to the catalog.
    hold: &'static str,
    /// The states `middle` and `end`, and the query `events`.
    pub expected: Value,
}

impl Recording {
    pub fn unpack(release: &str) -> Recording {
        let packed = File::open(released(&format!("{release}/recording.tar.zst")));
        let unpacked = zstd::Decoder::new(packed.expect("it is committed")).expect("Zstandard");
        // On the file system of the members' directories, so that those can be moved.
        let parent = cstore().parent().expect("the program is in a directory");
        let directory = TempDir::with_prefix_in("recording-", parent).expect("writable");
        let mut archive = tar::Archive::new(unpacked);
        archive.unpack(directory.path()).expect("a tar file");
        Recording {
            directory,
            hold: match release {
                "first" | "second" | "third" => "--hold-feature-level=8",
                "fourth" => "--hold-feature-level=9",
                _ => "--hold-feature-level=10",
            },
            expected: expected(&format!("{release}/recording")),
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The flag that gives access to the recorded repository.
    pub fn key_flag(&self) -> String {
        format!("--backup-key-file={}", text(&self.path("backup.key")))
    }

    /// Starts a member on a recorded data directory.
    pub async fn open(&self, name: &str) -> Cluster {
        Cluster::start_prepared(1, &[KEEP_HISTORY, self.hold], |_, directory| {
            std::fs::rename(self.path(name), directory).expect("it was recorded");
        })
        .await
    }

    /// Starts a member on a restored backup.
    pub async fn restore(&self, backup: &str, arguments: &[&str]) -> Cluster {
        let backup = self.path(backup);
        Cluster::start_prepared(1, &[self.hold], |_, directory| {
            let restore = ["restore", "--from", text(&backup)];
            succeeds(&[&restore, &["--data-dir", text(directory)][..], arguments].concat());
        })
        .await
    }

    /// Starts a member on the first backup and the archive.
    pub async fn replay(&self, until: &[&str]) -> Cluster {
        let archive = self.path("archive");
        let arguments = [&["--archive-dir", text(&archive)], until].concat();
        self.restore("first.backup", &arguments).await
    }

    /// Asserts that the collections, their indexes and all query results are those of a state.
    pub async fn verify(&self, cluster: &Cluster, state: &str) {
        let (client, state) = (cluster.client().await, &self.expected[state]);
        verify_catalog(&client, list(&state["collections"])).await;
        for query in list(&state["queries"]) {
            verify_query(&client, query, usize::MAX).await;
        }
        // Compares every index entry with the documents, in both directions.
        cluster.cstore(&["check"]).await;
    }

    /// Asserts that a change stream from the recorded resume token returns the recorded events.
    pub async fn verify_events(&self, cluster: &Cluster) {
        let events = &self.expected["events"];
        let count = events["count"].as_u64().expect("a count") as usize;
        verify_query(&cluster.client().await, events, count).await;
    }
}

fn list(value: &Value) -> &[Value] {
    let list = value.as_array().filter(|list| !list.is_empty());
    list.expect("a list with elements")
}

fn string(value: &Value) -> &str {
    value.as_str().expect("a string")
}

async fn read(database: &Database, command: Document, limit: usize) -> Vec<RawDocumentBuf> {
    let cursor = database.run_cursor_command(command.clone()).await;
    let cursor = cursor.unwrap_or_else(|error| panic!("{command}: {error}"));
    let documents = cursor.with_type().take(limit).try_collect();
    let documents = tokio::time::timeout(PATIENCE, documents).await;
    let documents = documents.unwrap_or_else(|_| panic!("{command}: results are missing"));
    documents.unwrap_or_else(|error| panic!("{command}: {error}"))
}

async fn read_json(database: &Database, command: Document) -> Vec<Value> {
    let documents = read(database, command, usize::MAX).await.into_iter();
    let documents = documents.map(|raw| Document::try_from(raw).expect("valid BSON"));
    documents
        .map(|document| Bson::Document(document).into_relaxed_extjson())
        .collect()
}

async fn verify_query(client: &Client, query: &Value, limit: usize) {
    let command = Bson::try_from(query["command"].clone()).expect("Extended JSON");
    let command = command.as_document().expect("a command").clone();
    let documents = read(&client.database(string(&query["database"])), command, limit).await;
    assert_eq!(documents.len(), query["count"], "{query}");
    let mut hash = Sha256::new();
    for document in &documents {
        hash.update(document.as_bytes());
    }
    let digest = hash.finalize();
    let digest: String = hex::encode(digest);
    assert_eq!(digest, query["sha256"], "{query}");
}

async fn verify_catalog(client: &Client, expected: &[Value]) {
    for expected in expected.chunk_by(|left, right| left["database"] == right["database"]) {
        let database = client.database(string(&expected[0]["database"]));
        let mut found = read_json(&database, doc! { "listCollections": 1 }).await;
        found.retain(|collection| !string(&collection["name"]).starts_with("system."));
        let (found, expected) = (
            by_name(found.into_iter()),
            by_name(expected.iter().cloned()),
        );
        let names = |all: &[Value]| all.iter().map(|it| it["name"].clone()).collect::<Vec<_>>();
        assert_eq!(names(&found), names(&expected));
        for (found, expected) in found.iter().zip(&expected) {
            let name = string(&expected["name"]);
            assert_eq!(found["options"], expected["options"], "{name}");
            if found["type"] != "view" {
                let indexes = read_json(&database, doc! { "listIndexes": name }).await;
                let recorded = list(&expected["indexes"]).to_vec();
                assert_eq!(comparable(indexes), comparable(recorded), "{name}");
            }
        }
    }
}

/// The first two releases omitted the collation of `_id_`.
fn comparable(mut indexes: Vec<Value>) -> Vec<Value> {
    for index in indexes.iter_mut().filter(|index| index["name"] == "_id_") {
        let fields = index.as_object_mut().expect("an index specification");
        fields.remove("collation");
    }
    by_name(indexes.into_iter())
}
