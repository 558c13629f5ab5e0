//! `validate`: checks that a collection's indexes match its documents. Reads the whole collection.

use std::sync::Arc;

use database::Caller;
use document::raw::DocumentWriter;
use node::scan_on_idle_cores;
use state_machine::{CollectionEntry, CommandError, IndexVerification, Namespace, Snapshot};

use super::count::write_count;
use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::mongo_wire::replica_set::is_standalone;
use crate::request::{Fields, says_nothing};
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        // The first three have no effect: validation never blocks writes, and is always complete.
        known: &["full", "background", "scandata", "repair"],
        refused: &["metadata", "checkBSONConformance", "enforceFastCount"],
    }),
    access: Access::Read,
    ..Command::new(
        "validate",
        "check that indexes match the documents",
        Needs::Collection(actions!("validate")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let namespace = Namespace::new(request.database, request.collection()?);
        // As in MongoDB, the option may have any type.
        let is_given = request.field("repair")?.is_some_and(|it| !says_nothing(it));
        let is_repair = is_given && request.boolean("repair").unwrap_or(true);
        if is_repair && !is_standalone(invocation.server) {
            return Err(Failure::not_supported("option 'repair' of 'validate'"));
        }
        let snapshot = read_point::snapshot(invocation).await?;
        if snapshot.catalog().is_view(&namespace) {
            return Err(CommandError::NotOnView { namespace }.into());
        }
        let Some(collection) = snapshot.collection(&namespace) else {
            let message = format!("Collection '{namespace}' does not exist to validate.");
            return Err(Failure::new(Code::NamespaceNotFound, message));
        };
        let found = verify(invocation, &snapshot, collection)?;
        let mut fields = DocumentWriter::new();
        fields.string("ns", &namespace.to_string());
        fields.uuid("uuid", &collection.uuid);
        write_count(&mut fields, "nInvalidDocuments", found.misfiled);
        write_count(&mut fields, "nrecords", found.documents);
        write_count(&mut fields, "nIndexes", collection.indexes.len() as u64);
        write_indexes(collection, &found, &mut fields);
        fields.bool("valid", found.is_sound());
        fields.bool("repaired", false);
        fields.timestamp("readTimestamp", snapshot.cluster_time());
        write_faults(&found, &mut fields);
        fields.open_array("errors");
        for error in found.errors() {
            fields.push_string(&error);
        }
        fields.close();
        fields.open_array("warnings");
        if is_repair && !found.is_sound() {
            fields.push_string(&format!(
                "nothing was repaired. {}",
                advice(collection, &found)
            ));
        }
        fields.close();
        Ok(fields.into())
    })
}

/// Compares a collection's indexes with its documents, and reports the progress to `currentOp`.
pub(super) fn verify(
    invocation: &Invocation<'_>,
    snapshot: &Snapshot,
    collection: &Arc<CollectionEntry>,
) -> Result<IndexVerification, Failure> {
    let report = |done, total| invocation.session.operation.set_progress(done, total);
    let inspection = long(true, || {
        let bytes = snapshot.bytes_to_inspect([collection], true)?;
        snapshot.inspect(collection, true, &scan_on_idle_cores(bytes, &report))
    })?;
    Ok(inspection.found)
}

/// What to do about a collection that is not sound.
pub(super) fn advice(collection: &CollectionEntry, found: &IndexVerification) -> &'static str {
    let mut indexes = collection.ready_indexes();
    let is_primary_key_faulty =
        indexes.any(|it| it.is_primary_key() && !found.is_index_sound(&it.name));
    if found.misfiled > 0 || found.is_cap_miscounted || is_primary_key_faulty {
        return "Dropping indexes does not repair this: restore the collection from a backup";
    }
    "Drop each faulty index, and create it again"
}

/// Writes `keysPerIndex` and `indexDetails`. In a clustered collection the documents themselves are
/// the entries of the `_id` index.
fn write_indexes(
    collection: &CollectionEntry,
    found: &IndexVerification,
    fields: &mut DocumentWriter,
) {
    fields.open_document("keysPerIndex");
    for index in collection.ready_indexes() {
        let keys = found.keys.get(&index.name).unwrap_or(&found.documents);
        write_count(fields, &index.name, *keys);
    }
    fields.close();
    fields.open_document("indexDetails");
    for index in collection.ready_indexes() {
        let is_misfiled = index.is_primary_key() && found.misfiled > 0;
        fields.open_document(&index.name);
        fields.bool("valid", !is_misfiled && found.is_index_sound(&index.name));
        fields.close();
    }
    fields.close();
}

/// Writes the lists of extra and missing index entries. They have one element for each faulty
/// index, whereas MongoDB has one for each entry. The reply's `errors` describes the first faulty
/// entries, and the corrupt documents.
fn write_faults(found: &IndexVerification, fields: &mut DocumentWriter) {
    for (name, indexes) in [
        ("extraIndexEntries", &found.superfluous),
        ("missingIndexEntries", &found.missing),
    ] {
        fields.open_array(name);
        for (index, entries) in indexes {
            fields.push_open_document();
            fields.string("indexName", index);
            write_count(fields, "count", *entries);
            fields.close();
        }
        fields.close();
    }
    // Validation does not keep the ids of corrupt records, so `corruptRecords` is written only when
    // it would be empty.
    if found.misfiled == 0 {
        fields.open_array("corruptRecords");
        fields.close();
    }
}
