//! One member's activity report, for its peers and for its own overview.

use std::time::Duration;

use cold_sort::ColdSort;
use database::search::SearchIndexState;
use database::search_definitions::status_name;
use database::wall_ms;
use node::{Detail, Severity};
use server_messages::activity::{
    Event, MemberReport, OpenTransaction, Question, RunningCommand, SearchIndex,
};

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
    open.cold_sort_by_key(|transaction| std::cmp::Reverse(transaction.open_ms));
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
    running.cold_sort_by_key(|command| std::cmp::Reverse(command.running_ms));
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
