//! The replication and election sections of `serverStatus`.

use database::topology::Kind;
use node::REPLICATION_MICROS_BOUNDS;

use super::{DocumentWriter, Source, number};
use crate::diagnostics::elections::Attempts;
use crate::mongo_wire::commands::hello;

pub(super) fn write_elections(source: &Source<'_>, fields: &mut DocumentWriter) {
    let counts = source.server.diagnostics.elections.counts();
    let mut attempts = |name: &str, attempts: Attempts| {
        fields.open_document(name);
        fields.i64("called", number(attempts.called));
        fields.i64("successful", number(attempts.won));
        fields.close();
    };
    attempts("stepUpCmd", counts.after_hand_over);
    attempts("electionTimeout", counts.after_timeout);
    fields.i64("numStepDownsCausedByHigherTerm", number(counts.deposed));
}

/// Writes `opcountersRepl`: the changes applied from log entries received from the leader.
pub(super) fn write_counters(source: &Source<'_>, fields: &mut DocumentWriter) {
    let counts = source.metrics.replicated;
    for (name, count) in [
        ("insert", counts.inserted),
        ("query", 0),
        ("update", counts.updated),
        ("delete", counts.deleted),
        ("getmore", 0),
        ("command", counts.others),
    ] {
        fields.i64(name, number(count));
    }
}

/// Writes `oplogTruncation`. The oplog is backed by the change history, which is truncated by
/// deleting its oldest segment.
pub(super) fn write_truncation(source: &Source<'_>, fields: &mut DocumentWriter) {
    let history = source.server.database.change_history();
    fields.i64("truncateCount", number(history.truncations));
}

pub(super) fn write_members(source: &Source<'_>, fields: &mut DocumentWriter) {
    let server = source.server;
    let view = server.database.view();
    if view.is_member() {
        hello::write_set(server, &view, fields);
    } else {
        hello::write_no_config(fields);
    }
    server.write_topology_version(fields, &view);
    fields.bool("isWritablePrimary", view.is_primary());
    // The legacy name, which `mongostat` reads.
    fields.bool("ismaster", view.is_primary());
    fields.bool("secondary", view.kind == Kind::Secondary);
    let replication = &source.metrics.replication;
    fields.open_document("commitLatency");
    fields.i64("totalMicros", number(replication.total_micros));
    fields.open_array("classes");
    for (class, entries) in replication.entries.iter().enumerate() {
        fields.push_open_document();
        if let Some(micros) = REPLICATION_MICROS_BOUNDS.get(class) {
            fields.i64("atMostMicros", number(*micros));
        }
        fields.i64("entries", number(*entries));
        fields.close();
    }
    fields.close();
    fields.close();
}
