//! Chooses the snapshot that a command reads. Adds to [`database::read_point`] MongoDB's
//! restriction on the `snapshot` read concern, and the member's virtual collections.

use bson::RawArray;
use database::ReadLevel;
use database::read_point::{self, ReadScope, ReadView};
use database::topology::Kind;
use state_machine::{Namespace, Snapshot};

use super::indirect_reads;
use super::invocation::Invocation;
use crate::failure::{Code, Failure};

pub(crate) use read_point::{await_live_leader, confirm, leader_snapshot, wait_applied};

/// The state that a query of `namespace` sees, inside or outside a transaction. The query must have
/// no side effects, because it may run before leadership is confirmed.
pub(crate) async fn early_view(
    invocation: &Invocation<'_>,
    namespace: &Namespace,
    pipeline: Option<&RawArray>,
) -> Result<ReadView, Failure> {
    let context = &invocation.context;
    let scope = ReadScope::of(namespace, pipeline);
    let view = match invocation.early_read.snapshot(context, scope) {
        Some(snapshot) => ReadView::Applied(snapshot),
        None if context.transaction.is_some() => read_point::view(context).await?,
        None => ReadView::Applied(snapshot_of(invocation, scope).await?),
    };
    indirect_reads::complete(invocation.server, view, namespace, pipeline)
}

/// The snapshot that this request reads.
pub(crate) async fn snapshot(invocation: &Invocation<'_>) -> Result<Snapshot, Failure> {
    snapshot_of(invocation, ReadScope::Everything).await
}

async fn snapshot_of(
    invocation: &Invocation<'_>,
    scope: ReadScope<'_>,
) -> Result<Snapshot, Failure> {
    let concern = invocation.context.read_concern;
    // A witness, and a member that is uninitiated or in maintenance mode, serves no replicated
    // data, but scripts and tools still read its `local` database.
    let serves_only_local = || {
        invocation.server.database.topology().is_uninitiated()
            || invocation.server.database.view().kind == Kind::Maintenance
            || invocation.server.database.is_witness()
    };
    if invocation.request.database == "local" && serves_only_local() {
        return Ok(invocation.server.database.local_snapshot());
    }
    // A member that cannot serve the read skips this check, because its not-primary error takes
    // precedence.
    if concern.level == Some(ReadLevel::Snapshot)
        && !invocation.command.reads_snapshots
        && (concern.allows_follower || invocation.server.database.view().is_primary())
    {
        return Err(Failure::new(
            Code::InvalidOptions,
            format!(
                "The command '{}' does not support readConcern level 'snapshot' outside of transactions",
                invocation.request.name
            ),
        ));
    }
    Ok(read_point::snapshot_of(&invocation.context, scope).await?)
}

/// The `atClusterTime` of the reply to a snapshot read.
pub(crate) fn at_cluster_time(
    invocation: &Invocation<'_>,
    view: &ReadView,
) -> Option<bson::Timestamp> {
    let level = invocation.context.read_concern.level;
    (level == Some(ReadLevel::Snapshot)).then(|| view.cluster_time())
}
