//! `dbStats`.

use document::raw::DocumentWriter;
use state_machine::Snapshot;

use super::count::write_long;
use super::{Command, CommandFuture, Prepared, member_collection_stats, restore_privileges};
use crate::command_entry::Access;
use crate::failure::Failure;
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::request::{Fields, Type};
use crate::security::{Need, actions};

pub(super) static COMMAND: Command = Command {
    aliases: &["dbstats"],
    fields: Some(Fields {
        known: &[requests::RESTORE_FIELD, "scale", "freeStorage"],
        refused: &[],
    }),
    access: Access::Read,
    types: &[("freeStorage", Type::Flag)],
    ..Command::parsed("dbStats", "report database statistics", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let usual = Need::database(request.database, actions!("dbStats"));
    let need = restore_privileges::for_statistics(request, usual)?;
    Ok(Prepared::new(need, run(invocation)))
}

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let scale = member_collection_stats::scale(request.field("scale")?)?;
        let snapshot = read_point::snapshot(invocation).await?;
        let mut fields = DocumentWriter::new();
        long(true, || {
            write(&snapshot, request.database, scale, &mut fields)
        })?;
        // These fields are omitted if the file system reports no size.
        if let Ok(space) = platform::file_system_space(&invocation.server.settings.data_dir) {
            let used = space.total_bytes.saturating_sub(space.available_bytes);
            fields.double("fsUsedSize", used as f64 / scale as f64);
            fields.double("fsTotalSize", space.total_bytes as f64 / scale as f64);
        }
        Ok(fields.into())
    })
}

fn write(
    snapshot: &Snapshot,
    database: &str,
    scale: u64,
    fields: &mut DocumentWriter,
) -> Result<(), Failure> {
    let (mut collections, mut views, mut objects, mut bytes) = (0, 0, 0, 0);
    let (mut indexes, mut index_bytes, mut storage_bytes) = (0, 0, 0);
    for collection in snapshot.catalog().collections_of(database) {
        if collection.is_view() {
            views += 1;
            continue;
        }
        let counts = snapshot.counts(&collection.namespace).unwrap_or_default();
        collections += 1;
        indexes += collection.indexes.len() as u64;
        index_bytes += snapshot.estimated_index_bytes(collection)?;
        storage_bytes += snapshot.storage_bytes(collection)?;
        objects += counts.documents;
        bytes += counts.bytes;
    }
    // The scaled sizes are not rounded, unlike those of `collStats`.
    let size = bytes as f64 / scale as f64;
    let storage_size = storage_bytes as f64 / scale as f64;
    let index_size = index_bytes as f64 / scale as f64;
    fields.string("db", database);
    write_long(fields, "collections", collections);
    write_long(fields, "views", views);
    write_long(fields, "objects", objects);
    let average = bytes as f64 / objects.max(1) as f64;
    fields.double("avgObjSize", average);
    fields.double("dataSize", size);
    fields.double("storageSize", storage_size);
    write_long(fields, "indexes", indexes);
    fields.double("indexSize", index_size);
    fields.double("totalSize", storage_size + index_size);
    write_long(fields, "scaleFactor", scale);
    Ok(())
}
