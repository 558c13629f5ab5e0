//! Metrics of this member's search indexes. They are omitted if no search index exists.

use std::fmt::Write;

use database::search::{SearchIndexState, SearchIndexStatus};
use database::search_definitions::status_name;

use super::metric;
use crate::diagnostics::Diagnostics;

/// A metric with one sample for each index: its name, help text, type and value.
type Family = (
    &'static str,
    &'static str,
    &'static str,
    fn(&SearchIndexStatus) -> u64,
);

const FAMILIES: [Family; 6] = [
    (
        "cstore_search_index_documents",
        "Documents in the search index.",
        "gauge",
        |it| it.documents,
    ),
    (
        "cstore_search_index_memory_bytes",
        "Memory used by the search index.",
        "gauge",
        |it| it.memory_bytes,
    ),
    (
        "cstore_search_index_disk_bytes",
        "Size of the search index's files.",
        "gauge",
        |it| it.disk_bytes,
    ),
    (
        "cstore_search_index_lag_documents",
        "Documents that have changed and are not indexed yet.",
        "gauge",
        |it| it.lag_documents,
    ),
    (
        "cstore_search_index_indexed_documents_total",
        "Documents indexed.",
        "counter",
        |it| it.documents_indexed,
    ),
    (
        "cstore_search_index_queries_total",
        "Queries that used the search index.",
        "counter",
        |it| it.queries,
    ),
];

/// Appends the search metrics to `text`.
pub(super) fn render(text: &mut String, diagnostics: &Diagnostics) {
    let statuses = diagnostics.database.search_statuses();
    if statuses.is_empty() {
        return;
    }
    metric(
        text,
        "cstore_search_memory_limit_bytes",
        "Memory that all search indexes may use (--search-memory).",
        "gauge",
        diagnostics.settings.search_memory_bytes,
    );
    metric(
        text,
        "cstore_search_cache_bytes",
        "Memory used to cache the files of search indexes.",
        "gauge",
        diagnostics.database.search_cache_bytes(),
    );
    let labeled: Vec<_> = statuses.iter().map(|it| (labels(it), it)).collect();
    write_states(text, &labeled);
    for (name, help, kind, value) in FAMILIES {
        // Writing to a string cannot fail.
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (labels, status) in &labeled {
            let _ = writeln!(text, "{name}{{{labels}}} {}", value(status));
        }
    }
}

fn write_states(text: &mut String, labeled: &[(String, &SearchIndexStatus)]) {
    use SearchIndexState::{Building, Failed, Pending, Ready};
    let name = "cstore_search_index_state";
    let help =
        "1 for the index's state on this member (pending, building, ready or failed), else 0.";
    let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n");
    for (labels, status) in labeled {
        for state in [Pending, Building, Ready, Failed(String::new())] {
            let state = status_name(&state);
            let value = u8::from(state == status_name(&status.state));
            let state = state.to_ascii_lowercase();
            let _ = writeln!(text, "{name}{{{labels},state=\"{state}\"}} {value}");
        }
    }
}

/// The Prometheus labels that identify an index. No label is called `namespace`, because Prometheus
/// on Kubernetes sets a label of that name itself.
fn labels(status: &SearchIndexStatus) -> String {
    let escaped = |value: &str| {
        value
            .replace('\\', r"\\")
            .replace('"', "\\\"")
            .replace('\n', r"\n")
    };
    format!(
        r#"database="{}",collection="{}",index="{}",type="{}""#,
        escaped(&status.namespace.database),
        escaped(&status.namespace.collection),
        escaped(&status.name),
        status.kind.name()
    )
}
