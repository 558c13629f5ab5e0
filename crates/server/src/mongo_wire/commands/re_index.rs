//! `reIndex`, on a standalone server: verifies that each index holds exactly the entries that a
//! rebuild would write. Compaction keeps indexes dense, so rewriting a correct one gains nothing.
//!
//! A faulty index is reported, and not rebuilt. That would have to drop it first, and a failure or
//! a concurrent write could then lose a unique constraint.

use document::raw::DocumentWriter;
use requests::definitions::storage_options;
use state_machine::Namespace;

use super::count::write_count;
use super::{Command, CommandFuture, list_indexes, validate};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::mongo_wire::replica_set::is_standalone;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    access: Access::Read,
    ..Command::lenient(
        "reIndex",
        "verify the indexes of a collection on a standalone server",
        Needs::Collection(actions!("reIndex")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let namespace = Namespace::new(request.database, request.collection()?);
        if !is_standalone(invocation.server) {
            let message = format!(
                "reIndex is only allowed on a standalone mongod instance. Cannot reIndex \
                 '{namespace}' while replication is active; use validate"
            );
            return Err(Failure::new(Code::IllegalOperation, message));
        }
        let snapshot = read_point::snapshot(invocation).await?;
        let catalog = snapshot.catalog();
        if catalog.is_view(&namespace) || catalog.time_series(&namespace).is_some() {
            let message = "can't re-index a view";
            return Err(Failure::new(Code::CommandNotSupportedOnView, message));
        }
        let collection = snapshot
            .collection(&namespace)
            .ok_or_else(|| Failure::new(Code::NamespaceNotFound, "collection does not exist"))?;
        let found = validate::verify(invocation, &snapshot, collection)?;
        if !found.is_sound() {
            let message = format!(
                "{namespace} is corrupt: {}. {}",
                found.errors().join("; "),
                validate::advice(collection, &found)
            );
            return Err(Failure::new(Code::OperationFailed, message));
        }
        // As in MongoDB, the key of a clustered collection does not count as an index.
        let is_clustered = storage_options::clustered_index(collection).is_some();
        let indexes = collection.ready_indexes();
        let indexes = indexes.filter(|index| !(is_clustered && index.is_primary_key()));
        let specs: Vec<_> = indexes
            .map(|index| list_indexes::shown(collection, index))
            .collect();
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "nIndexesWas", specs.len() as u64);
        write_count(&mut fields, "nIndexes", specs.len() as u64);
        fields.open_array("indexes");
        for spec in &specs {
            fields.push_document(spec);
        }
        fields.close();
        Ok(fields.into())
    })
}
