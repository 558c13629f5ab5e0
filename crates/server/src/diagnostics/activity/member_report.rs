//! One member's activity report, for its peers and for its own overview.
//!
//! Other versions ignore unknown fields, so fields may be added but must never change their
//! meaning. A report contains no document values.

use std::time::Duration;

use bson::Document;
use database::search::SearchIndexState;
use database::search_definitions::status_name;
use database::wall_ms;
use node::{Detail, Severity};
use serde::{Deserialize, Serialize};

use super::history::Sample;
use crate::diagnostics::Diagnostics;
use crate::program_log::Happening;

/// Maximum number of running commands, and of open transactions, in a report; the oldest come
/// first.
const ROWS_MAX: usize = 20;
/// Maximum number of search indexes in a report.
const SEARCH_INDEXES_MAX: usize = 50;
/// The minimum running time of a reported command. Shorter commands would finish before the report
/// is displayed.
const RUNNING_MIN: Duration = Duration::from_millis(100);

/// A request for a member's report.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Question {
    /// Only samples newer than this Unix timestamp, by the responder's clock, are returned.
    pub after: i64,
    /// Requests the full report rather than only samples. Set when a client requests the overview.
    pub in_full: bool,
}

/// The response to a `Question`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MemberReport {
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
pub(super) struct OpenTransaction {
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

/// A command that has been running for at least `RUNNING_MIN`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RunningCommand {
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
pub(super) struct SlowCommand {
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
pub(super) struct CollectionRates {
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
pub(super) struct SearchIndex {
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

/// Sorts by collection, name and member, with failed indexes first.
pub(super) fn sort_search_indexes(indexes: &mut [SearchIndex]) {
    indexes.sort_by_cached_key(|it| {
        (
            it.error.is_none(),
            it.namespace.clone(),
            it.name.clone(),
            it.member,
        )
    });
}

/// A cluster event, such as an election, an unreachable member or a repair.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Event {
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

/// Builds this member's report. Does no I/O.
pub(super) fn own(diagnostics: &Diagnostics, question: Question) -> MemberReport {
    let id = diagnostics.node.status().id.0;
    let seconds = diagnostics
        .activity
        .history
        .lock()
        .after(id, question.after);
    let report = MemberReport {
        now_ms: wall_ms(),
        auth: Some(diagnostics.settings.auth),
        seconds,
        ..MemberReport::default()
    };
    if !question.in_full {
        return report;
    }
    let open = open_transactions(diagnostics, id);
    MemberReport {
        connections: diagnostics.connections_open() as u64,
        cursors: diagnostics.database.cursors().count() as u64,
        change_streams: diagnostics.database.changes().streams() as u64,
        transactions_open: open.len() as u64,
        transactions: open.into_iter().take(ROWS_MAX).collect(),
        running: running(diagnostics, id),
        slow_ms: diagnostics.slow_log.slow_ms(),
        slow: diagnostics.slow_log.latest.read(id),
        collections: diagnostics
            .activity
            .collections
            .lock()
            .rates(&diagnostics.latencies),
        events: diagnostics
            .log
            .happenings()
            .iter()
            .map(|it| event(id, it))
            .collect(),
        search_indexes: search_indexes(diagnostics, id),
        ..report
    }
}

fn open_transactions(diagnostics: &Diagnostics, member: u64) -> Vec<OpenTransaction> {
    let under_way = diagnostics.operations.transactions_under_way();
    let open = diagnostics.database.transactions().open().into_iter();
    let mut open: Vec<_> = open
        .map(|transaction| {
            let progress = &transaction.progress;
            let client = progress.client();
            OpenTransaction {
                member,
                open_ms: millis(transaction.began.elapsed()),
                documents: progress.documents(),
                bytes: progress.bytes(),
                active: under_way.contains_key(&transaction.name()),
                client: client.as_ref().map(|client| client.peer.to_string()),
                app_name: client.and_then(|client| client.app_name),
            }
        })
        .collect();
    open.sort_by_key(|transaction| std::cmp::Reverse(transaction.open_ms));
    open
}

fn running(diagnostics: &Diagnostics, member: u64) -> Vec<RunningCommand> {
    let mut running: Vec<_> = diagnostics
        .operations
        .reports()
        .into_iter()
        .filter_map(|report| {
            let command = report.command?;
            // Omit commands that await new data on a tailable cursor: they are expected to block.
            let is_listed = !command.waits && !command.class.is_polled();
            (is_listed && command.running >= RUNNING_MIN).then(|| RunningCommand {
                member,
                id: command.id,
                command: command.name.to_owned(),
                namespace: command.namespace,
                running_ms: millis(command.running),
                plan: command.plan.map(|plan| plan.to_string()),
                client: report.peer.to_string(),
            })
        })
        .collect();
    running.sort_by_key(|command| std::cmp::Reverse(command.running_ms));
    running.truncate(ROWS_MAX);
    running
}

fn search_indexes(diagnostics: &Diagnostics, member: u64) -> Vec<SearchIndex> {
    let statuses = diagnostics.database.search_statuses();
    let rows = statuses.iter().map(|status| SearchIndex {
        member,
        namespace: status.namespace.to_string(),
        name: status.name.clone(),
        kind: status.kind.name().to_owned(),
        state: status_name(&status.state).to_ascii_lowercase(),
        error: match &status.state {
            SearchIndexState::Failed(cause) => Some(cause.clone()),
            _ => None,
        },
        documents: status.documents,
        memory_bytes: status.memory_bytes,
        disk_bytes: status.disk_bytes,
        lag_documents: status.lag_documents,
        queries: status.queries,
    });
    let mut rows: Vec<_> = rows.collect();
    sort_search_indexes(&mut rows);
    rows.truncate(SEARCH_INDEXES_MAX);
    rows
}

fn event(member: u64, happening: &Happening) -> Event {
    let notice = &happening.notice;
    let details = notice.details.iter().map(|(name, detail)| {
        let detail = match detail {
            Detail::Number(number) => (*number).into(),
            Detail::Text(text) => text.as_str().into(),
        };
        ((*name).to_owned(), detail)
    });
    Event {
        at_ms: happening.at_ms,
        severity: match notice.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
            Severity::Info | Severity::Debug => "info",
        }
        .to_owned(),
        part: format!("{:?}", notice.part).to_lowercase(),
        sentence: notice.sentence.clone(),
        details: details.collect(),
        members: vec![member],
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
