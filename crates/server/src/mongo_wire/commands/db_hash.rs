//! `dbHash`: a hash per collection of one database.

use std::time::Instant;

use database::values;
use document::raw::DocumentWriter;
use node::hex;
use state_machine::Snapshot;

use super::count::write_count;
use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::failure::Failure;
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::request::Fields;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    aliases: &["dbhash"],
    fields: Some(Fields {
        known: &["collections"],
        refused: &[],
    }),
    access: Access::Read,
    ..Command::new(
        "dbHash",
        "hash each collection of a database",
        Needs::Database(actions!("dbHash")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let mut chosen = Vec::new();
        if let Some(listed) = request.field("collections")? {
            for name in values::array("collections", listed)? {
                chosen.push(values::string("collections", name?)?);
            }
        }
        let snapshot = read_point::snapshot(invocation).await?;
        let began = Instant::now();
        let mut fields = DocumentWriter::new();
        fields.string("host", &invocation.server.settings.advertise);
        long(true, || {
            write_hashes(&snapshot, request.database, &chosen, &mut fields)
        })?;
        let millis = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        write_count(&mut fields, "timeMillis", millis);
        Ok(fields.into())
    })
}

fn write_hashes(
    snapshot: &Snapshot,
    database: &str,
    chosen: &[&str],
    fields: &mut DocumentWriter,
) -> Result<(), Failure> {
    let mut uuids = DocumentWriter::new();
    let mut capped = Vec::new();
    fields.open_document("collections");
    for collection in snapshot.catalog().collections_of(database) {
        let name = collection.namespace.collection.as_str();
        if collection.is_view() || (!chosen.is_empty() && !chosen.contains(&name)) {
            continue;
        }
        if let Some(hash) = snapshot.collection_hash(&collection.namespace)? {
            fields.string(name, &hex(&hash));
            uuids.uuid(name, &collection.uuid);
            capped.extend(collection.cap().map(|_| name));
        }
    }
    fields.close();
    fields.open_array("capped");
    for name in capped {
        fields.push_string(name);
    }
    fields.close();
    fields.document("uuids", &uuids.finish());
    Ok(())
}
