//! `cstoreHash {atIndex, verifyIndexes}`: the hash of every collection as of one log index, for
//! comparing members.
//!
//! Any member serves it from its applied state, and replies with
//! `{index, collections: [{ns, hash, documents}]}`. `atIndex` defaults to the applied index. The
//! command waits for an index that is not yet applied, and fails for an index that is no longer
//! retained. With `verifyIndexes`, each collection has an `errors` array of inconsistencies between
//! indexes and documents, and a top-level `errors` array lists orphaned data. `currentOp` shows the
//! progress.

use database::Caller;
use document::raw::DocumentWriter;
use node::{hex, scan_on_idle_cores};
use state_machine::{Inspection, Snapshot};

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::request::Fields;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["atIndex", "verifyIndexes"],
        refused: &[],
    }),
    ..Command::new(
        "cstoreHash",
        "hash every collection at one log index",
        Needs::Cluster(actions!("serverStatus")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let snapshot = match invocation.request.count("atIndex")? {
            None => server.database.local_snapshot(),
            Some(index) => {
                read_point::wait_applied(&server.database, index).await?;
                server.database.snapshot_at(index)?.ok_or_else(|| {
                    Failure::new(
                        Code::SnapshotUnavailable,
                        format!("the snapshot at log index {index} is no longer retained; request a newer one"),
                    )
                })?
            }
        };
        let verify = invocation.request.boolean("verifyIndexes")?;
        let report = |done, total| invocation.session.operation.set_progress(done, total);
        long(true, || hashes(&snapshot, verify, &report)).map(Into::into)
    })
}

fn hashes(
    snapshot: &Snapshot,
    verify: bool,
    report: &(dyn Fn(u64, u64) + Sync),
) -> Result<DocumentWriter, Failure> {
    let bytes = snapshot.bytes_to_inspect(snapshot.catalog().collections(), verify)?;
    let scan = scan_on_idle_cores(bytes, report);
    let mut fields = DocumentWriter::new();
    fields.i64("index", i64::try_from(snapshot.as_of()).unwrap_or(i64::MAX));
    fields.open_array("collections");
    for collection in snapshot.catalog().collections() {
        let Inspection { hash, found } = snapshot.inspect(collection, verify, &scan)?;
        fields.push_open_document();
        fields.string("ns", &collection.namespace.to_string());
        fields.string("hash", &hex(&hash));
        fields.i64("documents", found.documents.cast_signed());
        if verify {
            write_errors(&mut fields, &found.errors());
        }
        fields.close();
    }
    fields.close();
    if verify {
        write_errors(&mut fields, &snapshot.stray_data()?);
    }
    Ok(fields)
}

fn write_errors(fields: &mut DocumentWriter, errors: &[String]) {
    fields.open_array("errors");
    for error in errors {
        fields.push_string(error);
    }
    fields.close();
}
