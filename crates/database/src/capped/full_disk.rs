//! Enforces a lowered cap on a full disk, which admits no insert that would do so.

use std::ops::Bound;

use bson::{RawArrayBuf, RawDocument, rawdoc};
use state_machine::{CappedWindow, Namespace, Snapshot, keyspace};
use writes::{DeleteStatement, WriteOptions, WritePlanner};

use crate::{Error, OperationContext, write_path};

/// One delete names this many bytes of `_id`s, unless a single one is longer.
const ID_BYTES_MAX: usize = 16 << 10;

/// Deletes the documents that the next insert would evict.
pub(crate) async fn evict_if_disk_is_full(
    context: &OperationContext<'_>,
    namespace: &Namespace,
) -> Result<(), Error> {
    let database = context.database;
    if !database.node.lacks_disk_space() && database.status().disk_full.is_none() {
        return Ok(());
    }
    loop {
        let snapshot = database.local_snapshot();
        let mut options = WriteOptions::new(namespace.clone());
        options.terms.collection_id = snapshot.collection(namespace).map(|it| it.id);
        let ids = database
            .runtime
            .blocking(true, move || oldest_excess(&snapshot, namespace))?;
        if ids.is_empty() {
            return Ok(());
        }
        let statement = DeleteStatement {
            filter: rawdoc! { "_id": { "$in": ids } },
            multi: true,
            hint: None,
            collation: None,
        };
        let planner = WritePlanner::delete(options, vec![statement]);
        let outcome = Box::pin(write_path::run(context, planner)).await?;
        if let Some((_, error)) = outcome.errors().next() {
            return Err(error.clone().into());
        }
        if outcome.n() == 0 {
            return Ok(());
        }
    }
}

/// The `_id`s of the first documents that exceed the cap, if the collection has one.
fn oldest_excess(snapshot: &Snapshot, namespace: &Namespace) -> Result<RawArrayBuf, Error> {
    let mut ids = RawArrayBuf::new();
    let capped = snapshot
        .collection(namespace)
        .and_then(|it| Some((it, it.cap()?)));
    let Some((collection, cap)) = capped else {
        return Ok(ids);
    };
    let mut left = CappedWindow::read(collection.id, |key| snapshot.get_key(key))?;
    let from = collection.scan_start(|key| snapshot.get_key(key))?;
    let to = keyspace::prefix_end(&keyspace::documents_prefix(collection.id));
    for entry in snapshot.range(Bound::Included(&from), to.as_ref().map(Vec::as_slice)) {
        if !cap.is_exceeded_by(left.documents, left.bytes) || ids.as_bytes().len() >= ID_BYTES_MAX {
            break;
        }
        let (_, document) = entry?;
        if let Some(id) = RawDocument::from_bytes(&document)?.get("_id")? {
            ids.push(id);
        }
        left.documents -= 1;
        left.bytes = left.bytes.saturating_sub(document.len() as u64);
    }
    Ok(ids)
}
