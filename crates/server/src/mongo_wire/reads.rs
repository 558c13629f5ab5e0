//! Runs a parsed read on its collection, whether stored or virtual, so that the commands need not
//! know the difference. Every collection except the oplog is read from a snapshot.

use bson::{RawArrayBuf, Timestamp};
use database::cursors::Rows;
use database::read_point::ReadView;
use query::{AggregateRequest, CountRequest, DistinctRequest, FindRequest};
use query_language::aggregation::reads_only_input;
use state_machine::{Namespace, Snapshot};

use super::batches::{self, Shape};
use super::invocation::{Answer, Invocation};
use super::query_options::spilling;
use super::{indirect_reads, member_collections, oplog, read_point, tailable};
use crate::failure::Failure;

/// A function that starts a pipeline on the snapshot chosen by its `$out` or `$merge` stage.
type OutputRows<'a> = Box<dyn FnOnce(&Snapshot) -> Result<Rows, Failure> + Send + 'a>;

pub(crate) async fn find(
    invocation: &Invocation<'_>,
    mut request: FindRequest,
    mut shape: Shape,
) -> Result<Answer, Failure> {
    if targets_oplog(invocation) {
        return oplog::find(invocation, request, shape).await;
    }
    let is_tailable = tailable::is_requested(&invocation.request)?;
    request.context = spilling(invocation.server, &invocation.request, request.context)?;
    let view = read_point::early_view(invocation, &request.namespace, None).await?;
    shape.at_cluster_time = read_point::at_cluster_time(invocation, &view);
    if is_tailable {
        return tailable::find(invocation, &*view, request, shape);
    }
    // A point read is quick; any other query may scan or sort.
    shape.may_be_long = !request.is_point_read(&*view);
    shape.has_validated_input = shape.may_be_long && is_validated(&view, &request.namespace);
    batches::first(invocation, shape, request.namespace.clone(), |interrupt| {
        request.interrupt = interrupt;
        Ok(Box::new(query::find(&*view, request)?))
    })
}

pub(crate) async fn count(
    invocation: &Invocation<'_>,
    request: CountRequest,
) -> Result<u64, Failure> {
    if targets_oplog(invocation) {
        return oplog::count(invocation, request).await;
    }
    let view = read_point::early_view(invocation, &request.namespace, None).await?;
    Ok(batches::query(invocation, || {
        query::count(&*view, request)
    })?)
}

/// Returns the values and the reply's `atClusterTime`.
pub(crate) async fn distinct(
    invocation: &Invocation<'_>,
    request: DistinctRequest,
) -> Result<(RawArrayBuf, Option<Timestamp>), Failure> {
    let view = read_point::early_view(invocation, &request.namespace, None).await?;
    let time = read_point::at_cluster_time(invocation, &view);
    let values = if targets_oplog(invocation) {
        oplog::distinct(invocation, request).await?
    } else {
        batches::query(invocation, || query::distinct(&*view, request))?
    };
    Ok((values, time))
}

pub(crate) async fn aggregate(
    invocation: &Invocation<'_>,
    mut request: AggregateRequest,
    mut shape: Shape,
) -> Result<Answer, Failure> {
    let namespace = request.namespace.clone();
    if targets_oplog(invocation) {
        let open = oplog::aggregate(invocation, request).await?;
        return batches::first(invocation, shape, namespace, open);
    }
    let view = read_point::early_view(invocation, &namespace, Some(&request.pipeline)).await?;
    shape.at_cluster_time = read_point::at_cluster_time(invocation, &view);
    shape.has_validated_input =
        is_validated(&view, &namespace) && reads_only_input(&request.pipeline);
    batches::first(invocation, shape, namespace, |interrupt| {
        request.interrupt = interrupt;
        Ok(Box::new(query::aggregate(&*view, request)?))
    })
}

fn is_validated(view: &ReadView, namespace: &Namespace) -> bool {
    let collection = view.catalog().collection(namespace);
    collection.is_some_and(|it| it.is_validated())
}

/// Prepares the pipeline whose rows `$out` or `$merge` will write.
pub(crate) async fn output_rows<'a>(
    invocation: &'a Invocation<'_>,
    mut request: AggregateRequest,
) -> Result<OutputRows<'a>, Failure> {
    if targets_oplog(invocation) {
        let open = oplog::aggregate(invocation, request).await?;
        let interrupt = invocation.context.interrupt();
        return Ok(Box::new(|_: &Snapshot| open(interrupt)));
    }
    request.interrupt = invocation.context.interrupt();
    Ok(Box::new(move |snapshot: &Snapshot| {
        let (view, pipeline) = (
            ReadView::Applied(snapshot.clone()),
            Some(&*request.pipeline),
        );
        let view = indirect_reads::complete(invocation.server, view, &request.namespace, pipeline)?;
        Ok(Box::new(query::aggregate(&*view, request)?) as Rows)
    }))
}

fn targets_oplog(Invocation { request, .. }: &Invocation<'_>) -> bool {
    let collection = request.target.as_str();
    collection.is_some_and(|name| member_collections::is_oplog(request.database, name))
}
