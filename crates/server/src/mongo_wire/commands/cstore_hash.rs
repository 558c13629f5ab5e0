//! `cstoreHash {atIndex, verifyIndexes}`: the hash of every collection as of one log index, for
//! comparing members.
//!
//! Answered by any member from what it has applied: `{index, collections: [{ns, hash,
//! documents}]}`. Without `atIndex` the applied index is taken. An index not applied yet is waited
//! for; one too old to read is an error. With `verifyIndexes` each collection has an array
//! `errors`, which says where its indexes and documents disagree, and so has the whole, for data
//! that nothing leads to. `currentOp` shows how far it has come.

use document::raw::DocumentWriter;
use node::hex;
use state_machine::{ScanProgress, Snapshot};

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
            None => server.node.reader().snapshot(),
            Some(index) => {
                read_point::wait_applied(&server.database, index).await?;
                server.node.reader().snapshot_at(index)?.ok_or_else(|| {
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
    report: &dyn Fn(u64, u64),
) -> Result<DocumentWriter, Failure> {
    // One pass hashes, one counts.
    let total = snapshot.documents_in_passes(|collection| {
        2 + usize::from(verify) * collection.ready_indexes().count()
    });
    let mut progress = ScanProgress::new(total, report);
    let mut fields = DocumentWriter::new();
    fields.i64("index", i64::try_from(snapshot.as_of()).unwrap_or(i64::MAX));
    fields.open_array("collections");
    for collection in snapshot.catalog().collections() {
        let Some(hash) = snapshot.collection_hash_with(&collection.namespace, &mut progress)?
        else {
            continue;
        };
        fields.push_open_document();
        fields.string("ns", &collection.namespace.to_string());
        fields.string("hash", &hex(&hash));
        let mut documents = 0;
        for entry in snapshot.scan(collection.id) {
            entry?;
            documents += 1;
            progress.advance();
        }
        fields.i64("documents", documents);
        if verify {
            let found = snapshot.verify_indexes_with(&collection.namespace, &mut progress)?;
            write_errors(&mut fields, &found.unwrap_or_default().errors());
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
