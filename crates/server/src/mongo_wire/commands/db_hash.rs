//! `dbHash`: the MD5 of each collection's documents in `_id` order, as MongoDB computes it. The
//! hash does not depend on the storage layout, and only that of a capped collection depends on
//! insertion order. `cstoreHash` depends on both, and also covers the indexes.

use std::time::Instant;

use bson::rawdoc;
use database::values;
use document::raw::DocumentWriter;
use md5::{Digest, Md5};
use node::hex;
use query::FindRequest;
use state_machine::{CollectionEntry, Snapshot};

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
    let mut total = Md5::new();
    let mut capped = Vec::new();
    fields.open_document("collections");
    for collection in snapshot.catalog().collections_of(database) {
        let name = collection.namespace.collection.as_str();
        if collection.is_view() || (!chosen.is_empty() && !chosen.contains(&name)) {
            continue;
        }
        let hash = hash_documents(snapshot, collection)?;
        total.update(&hash);
        fields.string(name, &hash);
        uuids.uuid(name, &collection.uuid);
        capped.extend(collection.cap().map(|_| name));
    }
    fields.close();
    fields.open_array("capped");
    for name in capped {
        fields.push_string(name);
    }
    fields.close();
    fields.document("uuids", &uuids.finish());
    fields.string("md5", &hex(&total.finalize()));
    Ok(())
}

fn hash_documents(snapshot: &Snapshot, collection: &CollectionEntry) -> Result<String, Failure> {
    let mut find = FindRequest::new(collection.namespace.clone(), rawdoc! {});
    // A time series is hashed in scan order: it has no index on `_id`, and its `_id`s need not be
    // unique. MongoDB hashes a capped collection in that order too.
    if collection.time_series().is_none() && collection.cap().is_none() {
        find.sort = Some(rawdoc! { "_id": 1 });
    }
    let mut digest = Md5::new();
    for row in query::find(snapshot, find)? {
        digest.update(row?.as_bytes());
    }
    Ok(hex(&digest.finalize()))
}
