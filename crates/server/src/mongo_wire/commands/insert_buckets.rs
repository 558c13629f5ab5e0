//! `insert` into `system.buckets.NAME`, with which `mongorestore` fills the time series `NAME`.

use bson::{RawDocument, RawDocumentBuf};
use database::time_series::buckets;
use database::{read_point, write_path};
use state_machine::catalog::time_series::BUCKETS_PREFIX;
use state_machine::{CommandError, Namespace};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;

/// The size of unpacked measurements at which a batch is written.
const BATCH_BYTES: usize = 1 << 20;

/// The time series `NAME`, if `namespace` is `system.buckets.NAME`.
pub(super) fn target(namespace: &Namespace) -> Option<Namespace> {
    let name = namespace.collection.strip_prefix(BUCKETS_PREFIX)?;
    Some(Namespace::new(&*namespace.database, name))
}

/// Inserts the measurements of `buckets` into the collection of `options`. Any error fails the whole
/// command, because a client could not tell which part of a bucket a write error is about.
pub(super) async fn run(
    invocation: &Invocation<'_>,
    mut options: WriteOptions,
    buckets: &[&RawDocument],
) -> Result<(), Failure> {
    let snapshot = read_point::leader_snapshot(&invocation.server.database).await?;
    let Some(series) = snapshot.catalog().time_series(&options.namespace).cloned() else {
        let message = format!("{} is not a time series collection", options.namespace);
        return Err(Failure::new(Code::InvalidNamespace, message));
    };
    // Pin the collection's id: the buckets are unpacked with this collection's options, so the
    // insert must not create a new collection if it is dropped meanwhile.
    options.terms.collection_id = snapshot.collection(&options.namespace).map(|it| it.id);
    drop(snapshot);
    options.ordered = true;
    let (mut buckets, mut written) = (buckets.iter().peekable(), 0_i32);
    while buckets.peek().is_some() {
        let documents = long(true, || {
            let (mut documents, mut bytes) = (Vec::<RawDocumentBuf>::new(), 0);
            while let Some(bucket) = buckets.next_if(|_| bytes < BATCH_BYTES) {
                let unpacked = buckets::unpack(bucket, series.meta_field.as_deref())?;
                bytes += unpacked.iter().map(|it| it.as_bytes().len()).sum::<usize>();
                documents.extend(unpacked);
            }
            Ok::<_, CommandError>(documents)
        })?;
        // Each measurement gets a statement id. A retry assigns the same ids, so no measurement is
        // inserted twice.
        let Some(end) = written.checked_add(documents.len() as i32) else {
            return Err(Failure::bad_value("too many measurements in one command"));
        };
        options.statement_ids = (written..end).collect();
        let planner = WritePlanner::insert(options.clone(), InsertRequest { documents });
        let outcome = write_path::run_after(&invocation.context, planner, written > 0).await?;
        if let Some((_, error)) = outcome.errors().next() {
            return Err(error.clone().into());
        }
        written = end;
    }
    Ok(())
}
