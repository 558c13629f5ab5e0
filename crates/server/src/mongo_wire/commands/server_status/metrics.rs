//! The `metrics` section of `serverStatus`.

use query::CostlyStep;

use super::{DocumentWriter, Source, number, read};
use crate::diagnostics::work_totals::WorkTotals;
use crate::mongo_wire::commands::COMMANDS;

pub(super) fn write(source: &Source<'_>, fields: &mut DocumentWriter) {
    let server = source.server;
    let totals = server.diagnostics.operations.totals();
    let counters = &server.diagnostics.counters;
    write_commands(&totals, fields);

    fields.open_document("cursor");
    fields.i64("timedOut", number(server.database.cursors().timed_out()));
    fields.open_document("open");
    fields.i64("total", number(server.database.cursors().count()));
    fields.close();
    fields.close();

    fields.open_document("document");
    fields.i64("deleted", number(totals.deleted));
    fields.i64("inserted", number(totals.inserted));
    fields.i64("returned", number(totals.returned));
    fields.i64("updated", number(totals.updated));
    fields.close();

    fields.open_document("operation");
    fields.i64("killedDueToMaxTimeMSExpired", read(&counters.timeouts));
    fields.i64(
        "scanAndOrder",
        number(totals.steps(CostlyStep::BlockingSort)),
    );
    fields.i64("writeConflicts", read(&counters.write_conflicts));
    fields.close();

    write_query_executor(&totals, fields);

    fields.open_document("ttl");
    fields.i64("deletedDocuments", read(&server.database.ttl().deleted));
    fields.i64("passes", read(&server.database.ttl().passes));
    fields.i64("subPasses", read(&server.database.ttl().rounds));
    fields.close();
}

/// Writes the counts for each command. Only requests that passed authorization and the check of
/// their field names are counted.
fn write_commands(totals: &WorkTotals, fields: &mut DocumentWriter) {
    fields.open_document("commands");
    for command in COMMANDS {
        let counts = totals.command(command.name);
        fields.open_document(command.name);
        fields.i64("failed", number(counts.failed));
        fields.i64("total", number(counts.total));
        fields.close();
    }
    fields.close();
}

fn write_query_executor(totals: &WorkTotals, fields: &mut DocumentWriter) {
    let scans = totals.steps(CostlyStep::CollectionScan);
    let tailable = totals.steps(CostlyStep::TailableScan);
    fields.open_document("queryExecutor");
    fields.i64("scanned", number(totals.keys_examined));
    fields.i64("scannedObjects", number(totals.documents_examined));
    fields.open_document("collectionScans");
    fields.i64("nonTailable", number(scans));
    fields.i64("total", number(scans + tailable));
    fields.close();
    fields.close();
}
