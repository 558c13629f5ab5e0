//! `cloneCollectionAsCapped` and `convertToCapped`.
//!
//! Both copy the newest documents that fit into a temporary collection, in log entries of bounded
//! size, and then rename that collection. A conversion locks its source from before the snapshot
//! until the rename is appended to the log, so concurrent writes wait and none is lost. A failure
//! leaves the source untouched.

use std::ops::Bound;
use std::sync::Arc;

use bson::raw::cstr;
use bson::{RawBson, RawDocumentBuf};
use state_machine::catalog::validate_namespace;
use state_machine::{
    Cap, CollectionDefinition, CollectionEntry, Command, CommandError, EmptyTimestamps, EntryScan,
    Namespace, Snapshot, WriteTerms, keyspace,
};
use writes::{WriteOptions, WritePlanner};

use crate::temporary::TemporaryCollection;
use crate::transactions::CollectionLock;
use crate::{Error, ErrorKind, OperationContext, catalog, read_point, write_path};

/// The maximum number of documents, and of bytes, that one log entry copies.
const BATCH_DOCUMENTS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// MongoDB's error for a collection that changed during the operation.
const CONFLICTING_OPERATION: i32 = 117;

/// Creates `target` as a capped copy of `source`, without its secondary indexes. `size` comes from
/// [`Cap::size_option`].
pub async fn clone_as_capped(
    context: &OperationContext<'_>,
    source: &Namespace,
    target: Namespace,
    size: RawBson,
) -> Result<(), Error> {
    let snapshot = read_point::leader_snapshot(context.database).await?;
    let source = find_source(&snapshot, source)?;
    validate_namespace(&target)?;
    if snapshot.collection(&target).is_some() {
        return Err(CommandError::NamespaceExists { namespace: target }.into());
    }
    let mut temporary = TemporaryCollection::new(context.database, &target.database, "capped");
    let copy = fill(context, &mut temporary, &snapshot, &source, size).await?;
    let publish = Command::PublishCollection {
        from: copy.namespace.clone(),
        from_id: copy.id,
        to: target,
        replaces: None,
    };
    catalog::change(context, &publish)
        .await
        .map_err(as_conflict)?;
    temporary.keep();
    Ok(())
}

/// Replaces a collection with a capped copy of itself, which keeps its search indexes.
pub async fn convert_to_capped(
    context: &OperationContext<'_>,
    namespace: &Namespace,
    size: RawBson,
) -> Result<(), Error> {
    if namespace.is_about_access() {
        return Err(ErrorKind::AccessCollection.into());
    }
    let lock = CollectionLock::acquire(context, namespace).await?;
    let snapshot = context.database.local_snapshot();
    let source = find_source(&snapshot, namespace)?;
    let mut temporary = TemporaryCollection::new(context.database, &namespace.database, "capped");
    let copy = fill(context, &mut temporary, &snapshot, &source, size).await?;
    drop(snapshot);
    let publish = |now: &Snapshot| {
        check_unchanged(&source, now)?;
        check_unchanged(&copy, now)?;
        Ok(Command::PublishCollection {
            from: copy.namespace.clone(),
            from_id: copy.id,
            to: namespace.clone(),
            replaces: Some(CollectionDefinition::of(now.catalog(), namespace)),
        })
    };
    let names = [namespace, &copy.namespace];
    catalog::catalog_reply(lock.release_with(&names, publish).await?).map_err(as_conflict)?;
    context.write.note_proposed();
    temporary.keep();
    Ok(())
}

fn find_source(snapshot: &Snapshot, namespace: &Namespace) -> Result<Arc<CollectionEntry>, Error> {
    let namespace = namespace.clone();
    let error = match snapshot.collection(&namespace) {
        None => CommandError::NamespaceNotFound { namespace },
        // MongoDB treats a time series as a view, so both get the same error.
        Some(it) if it.is_view() || it.options.get_document("timeseries").is_ok() => {
            CommandError::NotOnView { namespace }
        }
        // The copy would get new timestamps, and could reuse sequence numbers.
        Some(it) if it.rules.sequence.is_some() || it.rules.timestamps.is_some() => {
            let what = "capping a collection with cstore.autoIncrement or cstore.timestamps";
            CommandError::NotSupported { what: what.into() }
        }
        Some(collection) => return Ok(Arc::clone(collection)),
    };
    Err(error.into())
}

fn check_unchanged(collection: &CollectionEntry, now: &Snapshot) -> Result<(), Error> {
    let namespace = &collection.namespace;
    match now.collection(namespace) {
        Some(now) if now.id == collection.id && now.options == collection.options => Ok(()),
        _ => Err(changed(namespace)),
    }
}

fn changed(namespace: &Namespace) -> Error {
    let message = format!("{namespace} was dropped, renamed or modified during the copy");
    Error::numbered(CONFLICTING_OPERATION, message)
}

/// Reports the loss of the temporary collection, or a change of the source, as [`changed`].
fn as_conflict(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Command(
            CommandError::CollectionGone { namespace, .. }
            | CommandError::TargetChanged { namespace, .. },
        ) => changed(namespace),
        _ => error,
    }
}

/// Creates `temporary` as a capped copy of `source`.
async fn fill(
    context: &OperationContext<'_>,
    temporary: &mut TemporaryCollection,
    snapshot: &Snapshot,
    source: &CollectionEntry,
    size: RawBson,
) -> Result<Arc<CollectionEntry>, Error> {
    let runtime = &context.database.runtime;
    let created = temporary.create(context, capped_options(source, size)?);
    let copy = created.await.map_err(as_conflict)?;
    let cap = copy.cap().ok_or_else(|| changed(&copy.namespace))?;
    let mut documents = runtime.blocking(true, || newest(context, snapshot, source, cap))?;
    loop {
        let batch = runtime.blocking(true, || next_batch(&mut documents))?;
        if batch.is_empty() {
            return Ok(copy);
        }
        insert(context, &copy, batch).await.map_err(as_conflict)?;
    }
}

async fn insert(
    context: &OperationContext<'_>,
    copy: &CollectionEntry,
    documents: Vec<RawDocumentBuf>,
) -> Result<(), Error> {
    let options = WriteOptions {
        terms: WriteTerms {
            empty_timestamps: EmptyTimestamps::Keep,
            bypass_validation: true,
            collection_id: Some(copy.id),
            ..WriteTerms::default()
        },
        ..WriteOptions::new(copy.namespace.clone())
    };
    write_path::run_internal(context, WritePlanner::copy(options, documents)).await
}

/// The source's options with the new size. A capped collection is never clustered, so its
/// documents cannot expire by `_id`.
fn capped_options(source: &CollectionEntry, size: RawBson) -> Result<RawDocumentBuf, Error> {
    let mut options = RawDocumentBuf::new();
    options.append(cstr!("capped"), true);
    options.append(cstr!("size"), size);
    for option in &source.options {
        let (name, value) = option?;
        if !["capped", "size", "clusteredIndex", "expireAfterSeconds"].contains(&name.as_str()) {
            options.append(name, value);
        }
    }
    Ok(options)
}

/// Returns a scan of the newest documents (in natural order) that fit within `cap`, oldest first.
fn newest(
    context: &OperationContext<'_>,
    snapshot: &Snapshot,
    source: &CollectionEntry,
    cap: Cap,
) -> Result<EntryScan, Error> {
    let mut from = Bound::Included(source.scan_start(|key| snapshot.get_key(key))?);
    let to = keyspace::prefix_end(&keyspace::documents_prefix(source.id));
    let scan = |from: &Bound<Vec<u8>>| {
        snapshot.range(
            from.as_ref().map(Vec::as_slice),
            to.as_ref().map(Vec::as_slice),
        )
    };
    let (interrupt, mut bytes) = (context.interrupt(), 0);
    for (documents, entry) in (1..).zip(scan(&from).rev()) {
        let (key, document) = entry?;
        bytes += document.len() as u64;
        if cap.is_exceeded_by(documents, bytes) {
            from = Bound::Excluded(key.to_vec());
            break;
        }
        if let Some(reason) = interrupt.reason() {
            return Err(query::QueryError::Interrupted(reason).into());
        }
    }
    Ok(scan(&from))
}

fn next_batch(documents: &mut EntryScan) -> Result<Vec<RawDocumentBuf>, Error> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for entry in documents.take(BATCH_DOCUMENTS_MAX) {
        let document = RawDocumentBuf::from_bytes(entry?.1.to_vec())?;
        bytes += document.as_bytes().len();
        batch.push(document);
        if bytes >= BATCH_BYTES_MAX {
            break;
        }
    }
    Ok(batch)
}
