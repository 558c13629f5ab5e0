//! The parts of the `cstoreActivity` reply that `cstore top` shows.

use bson::Document;
use serde::Deserialize;

use crate::cli::CliError;
use crate::cli::status::MemberStatus;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Activity {
    /// The current time. All timestamps are in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// The member that replied.
    pub member: i64,
    pub replica_set: String,
    pub term: i64,
    pub leader: Option<i64>,
    pub joint: bool,
    pub warnings: Vec<String>,
    pub members: Vec<Member>,
    pub course: Course,
    pub collections: Vec<Collection>,
    pub slow: Vec<SlowCommand>,
    pub running: Vec<RunningCommand>,
    pub transactions: Vec<OpenTransaction>,
    pub events: Vec<Event>,
    pub search_indexes: Vec<SearchIndex>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Member {
    #[serde(flatten)]
    pub status: MemberStatus,
    pub uptime_s: i64,
    pub memory: Document,
    pub space: Document,
    pub reads: f64,
    pub writes: f64,
    pub connections: i64,
    pub change_streams: i64,
}

/// Time series with one value per second.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Course {
    pub reads: Vec<i64>,
    pub writes: Vec<i64>,
    pub read_p50: Vec<Option<f64>>,
    pub read_p95: Vec<Option<f64>>,
    pub read_p99: Vec<Option<f64>>,
    pub write_p50: Vec<Option<f64>>,
    pub write_p95: Vec<Option<f64>>,
    pub write_p99: Vec<Option<f64>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Collection {
    pub namespace: String,
    pub reads: f64,
    pub writes: f64,
    pub read_ms: f64,
    pub write_ms: f64,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct SlowCommand {
    pub at_ms: i64,
    pub command: String,
    pub namespace: String,
    pub took_ms: i64,
    /// The number of similar commands that this entry summarizes.
    pub times: i64,
    pub plan: Option<String>,
    pub documents_examined: Option<i64>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct RunningCommand {
    pub member: i64,
    pub id: i64,
    pub command: String,
    pub namespace: String,
    pub running_ms: i64,
    pub plan: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct OpenTransaction {
    pub member: i64,
    pub open_ms: i64,
    pub documents: i64,
    pub active: bool,
    pub client: Option<String>,
    pub app_name: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Event {
    pub at_ms: i64,
    pub severity: String,
    pub sentence: String,
    /// The IDs of the members that reported the event.
    pub members: Vec<i64>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct SearchIndex {
    pub member: i64,
    pub namespace: String,
    pub name: String,
    pub state: String,
    pub documents: i64,
    pub memory_bytes: u64,
    pub lag_documents: i64,
}

impl Activity {
    pub(super) fn read(document: &Document) -> Result<Self, CliError> {
        bson::deserialize_from_document(document.clone())
            .map_err(|error| CliError::Failed(format!("malformed activity reply: {error}")))
    }
}
