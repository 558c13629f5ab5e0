//! What one member says of what goes on at it: the answer to another member's question, and the same
//! for itself.
//!
//! Members of other versions read what they know. Fields are added, never given another meaning. No
//! value of a document is among them.

use std::time::Duration;

use bson::Document;
use database::wall_ms;
use node::{Detail, Severity};
use serde::{Deserialize, Serialize};

use super::history::Sample;
use crate::command_entry::Class;
use crate::diagnostics::Diagnostics;
use crate::program_log::Happening;

/// Running commands, and open transactions, that are told of: those that run, or are open, longest.
const ROWS_MAX: usize = 20;
/// Commands that end sooner are gone before anybody has read of them.
const RUNNING_MIN: Duration = Duration::from_millis(100);

/// What is asked of a member.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Question {
    /// The seconds after this one, by the clock of who answers.
    pub after: i64,
    /// Whether somebody looks: then all the rest is told too.
    pub in_full: bool,
}

/// The answer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MemberReport {
    /// By its clock, in milliseconds since 1970; so are all times here.
    pub now_ms: i64,
    pub seconds: Vec<Sample>,
    pub connections: u64,
    pub cursors: u64,
    pub change_streams: u64,
    pub transactions_open: u64,
    pub transactions: Vec<OpenTransaction>,
    pub running: Vec<RunningCommand>,
    /// From how many milliseconds on a command is slow; negative: each is.
    pub slow_ms: i32,
    pub slow: Vec<SlowCommand>,
    pub collections: Vec<CollectionRates>,
    pub events: Vec<Event>,
}

/// A transaction that has not ended.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OpenTransaction {
    pub member: u64,
    pub open_ms: u64,
    /// Documents that it has written.
    pub documents: u64,
    pub bytes: u64,
    /// A command of it is under way; else it waits for its client.
    pub active: bool,
    pub client: Option<String>,
    pub app_name: Option<String>,
}

/// A command that runs for some time already.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RunningCommand {
    pub member: u64,
    /// What `killOp` takes.
    pub id: i32,
    pub command: String,
    pub namespace: String,
    pub running_ms: u64,
    pub plan: Option<String>,
    pub client: String,
}

/// Commands that took longer than the threshold and are alike: the latest of them, and how many there
/// were since the first that is remembered.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SlowCommand {
    pub member: u64,
    pub at_ms: i64,
    pub command: String,
    pub namespace: String,
    pub took_ms: i64,
    pub times: i64,
    /// What the slowest of them took.
    pub longest_ms: i64,
    pub plan: Option<String>,
    pub keys_examined: Option<i64>,
    pub documents_examined: Option<i64>,
    pub returned: Option<i64>,
    pub error_code: Option<i64>,
}

/// What was done to a collection in each of the last five to ten seconds, on average.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CollectionRates {
    pub namespace: String,
    pub reads: f64,
    pub writes: f64,
    /// Milliseconds that all these commands together took in a second.
    pub read_ms: f64,
    pub write_ms: f64,
}

/// An election, a lost member, a repair.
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
    /// Who has told of it.
    pub members: Vec<u64>,
}

/// This member's answer. Reads what is in memory only.
pub(super) fn own(diagnostics: &Diagnostics, question: Question) -> MemberReport {
    let id = diagnostics.node.status().id.0;
    let seconds = diagnostics
        .activity
        .history
        .lock()
        .after(id, question.after);
    let report = MemberReport {
        now_ms: wall_ms(),
        seconds,
        ..MemberReport::default()
    };
    if !question.in_full {
        return report;
    }
    let open = open_transactions(diagnostics, id);
    MemberReport {
        connections: diagnostics.connections_open() as u64,
        cursors: diagnostics.database.cursors.count() as u64,
        change_streams: diagnostics.database.changes.streams() as u64,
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
        ..report
    }
}

fn open_transactions(diagnostics: &Diagnostics, member: u64) -> Vec<OpenTransaction> {
    let under_way = diagnostics.operations.transactions_under_way();
    let open = diagnostics.database.transactions.open().into_iter();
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
            // These wait for news on purpose.
            let waits = command.waits || command.class == Class::Handshake;
            (!waits && command.running >= RUNNING_MIN).then(|| RunningCommand {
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
