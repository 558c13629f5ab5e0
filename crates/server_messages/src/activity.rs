//! The members' activity reports, and the overview that the dashboard and `cstore top` show.
//!
//! Other versions ignore unknown fields, so fields may be added but must never change their
//! meaning. A report contains no document values.

use bson::Document;
use serde::{Deserialize, Serialize};

use crate::status::MemberStatus;

/// A request for a member's report.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    /// Only samples newer than this Unix timestamp, by the responder's clock, are returned.
    pub after: i64,
    /// Requests the full report rather than only samples. Set when a client requests the overview.
    pub in_full: bool,
}

/// The response to a `Question`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    /// Milliseconds since the Unix epoch by the responder's clock, like all timestamps in the
    /// report.
    pub now_ms: i64,
    /// Whether the responder runs with `--auth`; earlier releases omit it.
    pub auth: Option<bool>,
    pub seconds: Vec<Sample>,
    pub connections: u64,
    pub cursors: u64,
    pub change_streams: u64,
    pub transactions_open: u64,
    pub transactions: Vec<OpenTransaction>,
    pub running: Vec<RunningCommand>,
    /// The slow operation threshold in milliseconds; if negative, every command is slow.
    pub slow_ms: i32,
    pub slow: Vec<SlowCommand>,
    pub collections: Vec<CollectionRates>,
    pub events: Vec<Event>,
    pub search_indexes: Vec<SearchIndex>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OpenTransaction {
    pub member: u64,
    pub open_ms: u64,
    /// The number of documents that the transaction has written.
    pub documents: u64,
    pub bytes: u64,
    /// True while the transaction runs a command; false while it waits for its client.
    pub active: bool,
    pub client: Option<String>,
    pub app_name: Option<String>,
}

/// A command that has been running long enough to be displayed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningCommand {
    pub member: u64,
    /// The operation id for `killOp`.
    pub id: i32,
    pub command: String,
    pub namespace: String,
    pub running_ms: u64,
    pub plan: Option<String>,
    pub client: String,
}

/// A group of similar slow commands: the most recent one, and their count since the group was first
/// recorded.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowCommand {
    pub member: u64,
    pub at_ms: i64,
    pub command: String,
    pub namespace: String,
    pub took_ms: i64,
    pub times: i64,
    /// The duration of the slowest command in the group.
    pub longest_ms: i64,
    pub shape: Option<String>,
    pub plan: Option<String>,
    pub keys_examined: Option<i64>,
    pub documents_examined: Option<i64>,
    pub returned: Option<i64>,
    pub error_code: Option<i64>,
}

/// A collection's operations per second, averaged over the last five to ten seconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CollectionRates {
    pub namespace: String,
    pub reads: f64,
    pub writes: f64,
    /// Total read time per second, in milliseconds.
    pub read_ms: f64,
    pub write_ms: f64,
}

/// A search index on one member.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SearchIndex {
    pub member: u64,
    pub namespace: String,
    pub name: String,
    /// `search` or `vectorSearch`.
    pub kind: String,
    /// `pending`, `building`, `ready` or `failed`.
    pub state: String,
    /// The cause of the failure, if `state` is `failed`.
    pub error: Option<String>,
    pub documents: u64,
    pub memory_bytes: u64,
    pub disk_bytes: u64,
    pub lag_documents: u64,
    pub queries: u64,
}

/// A cluster event, such as an election, an unreachable member or a repair.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    pub at_ms: i64,
    /// `error`, `warning` or `info`.
    pub severity: String,
    /// `election`, `replication` or `storage`.
    pub part: String,
    pub sentence: String,
    pub details: Document,
    /// The ids of the members that reported the event.
    pub members: Vec<u64>,
}

/// One member's activity during one second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    /// The second that the sample covers, as a Unix timestamp.
    pub second: i64,
    pub reads: Timings,
    pub writes: Timings,
    /// Commands that neither read nor wrote documents.
    pub commands: u64,
}

/// A sparse histogram of the non-empty buckets and their counts, for storage and for peers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timings(pub Vec<(u8, u64)>);

impl Timings {
    /// The number of operations.
    pub fn total(&self) -> u64 {
        self.0.iter().map(|(_, count)| count).sum()
    }
}

/// The cluster at one point in time. Timestamps are milliseconds since the Unix epoch, by the
/// responding member's clock.
#[derive(Debug, Clone, Serialize)]
pub struct Overview {
    pub now_ms: i64,
    /// The responding member.
    pub member: u64,
    pub cluster_id: String,
    pub replica_set: String,
    pub term: i64,
    pub leader: Option<u64>,
    /// A membership change is in progress.
    pub joint: bool,
    pub warnings: Vec<String>,
    pub members: Vec<MemberOverview>,
    pub transactions: Vec<OpenTransaction>,
    pub running: Vec<RunningCommand>,
    /// The lowest slow operation threshold among the members.
    pub slow_ms: i32,
    pub slow: Vec<SlowCommand>,
    pub collections: Vec<CollectionRates>,
    pub events: Vec<Event>,
    pub search_indexes: Vec<SearchIndex>,
}

#[derive(Debug, Clone, Serialize)]
pub struct MemberOverview {
    #[serde(flatten)]
    pub status: MemberStatus,
    /// Read and write commands per second.
    pub reads: f64,
    pub writes: f64,
    pub connections: u64,
    pub cursors: u64,
    pub change_streams: u64,
    pub transactions_open: u64,
}

/// Cluster-wide time series with one value per second, starting at `first`. Latencies are in
/// milliseconds, and `null` for seconds without operations.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Course {
    pub first: i64,
    pub reads: Vec<i64>,
    pub writes: Vec<i64>,
    pub commands: Vec<i64>,
    pub read_p50: Vec<Option<f64>>,
    pub read_p95: Vec<Option<f64>>,
    pub read_p99: Vec<Option<f64>>,
    pub write_p50: Vec<Option<f64>>,
    pub write_p95: Vec<Option<f64>>,
    pub write_p99: Vec<Option<f64>>,
}
