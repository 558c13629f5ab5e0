//! Chooses the snapshot that a read uses.
//!
//! Reads on the leader are linearizable by default: it confirms its leadership, then reads the
//! applied state. A follower serves only clients that allow it (`$readPreference`): from its
//! applied state or, for majority and linearizable reads, at a read index that the leader has
//! confirmed. A member that has not caught up since its restart serves only confirmed reads.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::time::{Duration, Instant};

use bson::{RawArray, Timestamp};
use node::{NodeId, ReadError};
use query_language::aggregation::reads_only_input;
use state_machine::{ExtendedSnapshot, Namespace, ReadableState, Snapshot, TransactionView};

use crate::cluster_time::is_reached;
use crate::runtime::ask;
use crate::topology::{ELECTION_PATIENCE, Kind, View};
use crate::{Database, Error, ErrorKind, OperationContext, ReadLevel, Resource, snapshot_leases};

/// How long a read without a deadline waits for a leader.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PERIOD: Duration = Duration::from_millis(10);

/// The data that a read may use. Outside its scope, a linearizable snapshot can be stale.
#[derive(Debug, Clone, Copy)]
pub enum ReadScope<'a> {
    /// Any collection, the catalog or the change history.
    Everything,
    /// A query of this namespace. Equivalent to `Everything` unless it is a stored collection.
    Collection(&'a Namespace),
}

impl<'a> ReadScope<'a> {
    /// The scope of a query or an aggregation of `namespace`.
    pub fn of(namespace: &'a Namespace, pipeline: Option<&RawArray>) -> Self {
        if pipeline.is_none_or(reads_only_input) {
            ReadScope::Collection(namespace)
        } else {
            ReadScope::Everything
        }
    }

    pub(crate) fn collection(self) -> Option<&'a Namespace> {
        match self {
            ReadScope::Everything => None,
            ReadScope::Collection(namespace) => Some(namespace),
        }
    }
}

/// The state that a command reads.
pub enum ReadView {
    /// The replicated state.
    Applied(Snapshot),
    /// The replicated state plus a collection that is local to this member.
    Extended(ExtendedSnapshot),
    /// The view of the command's transaction.
    Transaction(TransactionView),
}

impl ReadView {
    /// The cluster time of the replicated state that it shows.
    pub fn cluster_time(&self) -> Timestamp {
        match self {
            ReadView::Applied(snapshot) => snapshot.cluster_time(),
            ReadView::Extended(snapshot) => snapshot.below().cluster_time(),
            ReadView::Transaction(view) => view.read_time(),
        }
    }
}

impl Deref for ReadView {
    type Target = dyn ReadableState;

    fn deref(&self) -> &(dyn ReadableState + 'static) {
        match self {
            ReadView::Applied(snapshot) => snapshot,
            ReadView::Extended(snapshot) => snapshot,
            ReadView::Transaction(view) => view,
        }
    }
}

/// The state for a read: its transaction's view, or else a snapshot.
pub async fn view(context: &OperationContext<'_>) -> Result<ReadView, Error> {
    view_of(context, ReadScope::Everything).await
}

/// [`view`] for a read that stays within `scope`.
pub async fn view_of(
    context: &OperationContext<'_>,
    scope: ReadScope<'_>,
) -> Result<ReadView, Error> {
    Ok(match &context.transaction {
        Some(transaction) => ReadView::Transaction(transaction.view_for_read().await?),
        None => ReadView::Applied(snapshot_of(context, scope).await?),
    })
}

/// The snapshot this request reads.
pub async fn snapshot(context: &OperationContext<'_>) -> Result<Snapshot, Error> {
    snapshot_of(context, ReadScope::Everything).await
}

/// [`snapshot`] for a read that stays within `scope`.
pub async fn snapshot_of(
    context: &OperationContext<'_>,
    scope: ReadScope<'_>,
) -> Result<Snapshot, Error> {
    let database = context.database;
    let concern = context.read_concern;
    let secondary_allowed = concern.allows_follower;
    let view = database.topology.view();
    let primary = view.is_primary();
    if database.node.is_witness() {
        return Err(no_data());
    }
    if !primary && !secondary_allowed {
        return Err(ErrorKind::NotLeaderForRead.into());
    }
    if view.kind == Kind::Maintenance {
        return Err(not_readable(&view));
    }
    if concern.level == Some(ReadLevel::Snapshot) {
        return as_of(context, secondary_allowed).await;
    }
    let confirmed = match concern.level {
        // A leader that has just started may still be applying its log.
        Some(ReadLevel::Local | ReadLevel::Available) => {
            primary && !database.node.status().caught_up
        }
        Some(ReadLevel::Majority | ReadLevel::Linearizable | ReadLevel::Snapshot) => true,
        None => primary,
    };
    if !confirmed && !view.is_readable() {
        return Err(not_readable(&view));
    }
    let applied = database.applied_index();
    let is_ahead_of =
        |index| (concern.after_time).is_some_and(|it| !is_reached(database, it, index));
    // A read that is behind its `afterClusterTime` skips nothing, or the session's time would go back.
    if confirmed && scope.collection().is_some() && !is_ahead_of(applied) {
        let index = confirm_for(database, scope, secondary_allowed, context.deadline).await?;
        if let Some(snapshot) = current_snapshot(database, scope, index) {
            return Ok(snapshot);
        }
        // After a failure, `confirm` retries or reports the cause.
        if wait_applied(database, index).await.is_ok() {
            return Ok(database.local_snapshot());
        }
    }
    // A cluster time always refers to a committed entry. A time beyond the confirmed read index did
    // not come from this cluster, so fail instead of waiting forever.
    if (confirmed || is_ahead_of(applied))
        && is_ahead_of(confirm(database, secondary_allowed, context.deadline).await?)
    {
        return Err(Error::invalid_options(
            "readConcern afterClusterTime value must not be greater than the current clusterTime",
        ));
    }
    Ok(database.local_snapshot())
}

/// The applied state, unless it may lack an entry up to `index` that is visible in `scope`.
pub(crate) fn current_snapshot(
    database: &Database,
    scope: ReadScope<'_>,
    index: u64,
) -> Option<Snapshot> {
    let snapshot = database.local_snapshot();
    let is_current = database
        .node
        .is_current(&snapshot, scope.collection(), index);
    is_current.then_some(snapshot)
}

/// The snapshot at the requested cluster time, or else the current one.
async fn as_of(context: &OperationContext<'_>, secondary_allowed: bool) -> Result<Snapshot, Error> {
    let database = context.database;
    let confirmed = confirm(database, secondary_allowed, context.deadline).await?;
    let snapshot = match context.read_concern.at_time {
        None => database.local_snapshot(),
        Some(time) if is_reached(database, time, confirmed) => snapshot_at_time(database, time)?,
        Some(_) => {
            return Err(Error::invalid_options(
                "readConcern atClusterTime value must not be greater than the current clusterTime",
            ));
        }
    };
    // Keep this version readable for a while, because a snapshot session requests the same time in
    // its later reads.
    let index = snapshot.as_of();
    snapshot_leases::lease(database, index);
    // A time between those of two entries is found again only if both are readable.
    match context.read_concern.at_time {
        Some(time) if time < snapshot.cluster_time() => {
            snapshot_leases::lease(database, index.saturating_sub(1))
        }
        Some(time) if time > snapshot.cluster_time() => snapshot_leases::lease(database, index + 1),
        _ => {}
    }
    Ok(snapshot)
}

/// The MVCC snapshot at a cluster time that this member has already applied.
pub(crate) fn snapshot_at_time(database: &Database, time: Timestamp) -> Result<Snapshot, Error> {
    let snapshot = database.node.reader().snapshot_at_time(time)?;
    Ok(snapshot.ok_or(ErrorKind::SnapshotTooOld)?)
}

/// The MVCC snapshot at a log index that this member has already applied.
pub fn snapshot_at(database: &Database, index: u64) -> Result<Snapshot, Error> {
    let snapshot = database.node.reader().snapshot_at(index)?;
    Ok(snapshot.ok_or(ErrorKind::SnapshotTooOld)?)
}

/// A linearizable snapshot on the leader, for planning writes.
pub async fn leader_snapshot(database: &Database) -> Result<Snapshot, Error> {
    // Check the role first. A follower could get a read index too, and a write that matches nothing
    // would then succeed on the follower.
    if !database.topology.view().is_primary() {
        return Err(ErrorKind::NotLeader.into());
    }
    match confirm(database, false, None).await {
        Ok(_) => Ok(database.local_snapshot()),
        Err(failure) if matches!(failure.kind(), ErrorKind::NotLeaderForRead) => {
            Err(ErrorKind::NotLeader.into())
        }
        Err(failure) => Err(failure),
    }
}

/// The error for a read on a member that is neither primary nor secondary.
pub fn not_readable(view: &View) -> Error {
    let why = match view.kind {
        Kind::Recovering => {
            "it has not caught up since it started, which requires a majority of the members to be up"
        }
        Kind::Maintenance => "it is in maintenance mode; run replSetMaintenance: false",
        Kind::Witness => return no_data(),
        Kind::Learner => "initial sync is in progress",
        Kind::Uninitiated => "the replica set is not initiated; run rs.initiate()",
        Kind::Removed => "it was removed from the replica set",
        _ => "it is not a member yet",
    };
    ErrorKind::Recovering(why).into()
}

/// The error for a read on a witness, whose empty state must never pass for the data.
pub fn no_data() -> Error {
    ErrorKind::Recovering("it is a witness (arbiter), which stores no data").into()
}

/// Waits until a quorum has confirmed the leadership and the read index is applied here, and
/// returns that index. Waits for a leader until `deadline`, if the request has one.
pub async fn confirm(
    database: &Database,
    secondary_allowed: bool,
    deadline: Option<Instant>,
) -> Result<u64, Error> {
    confirm_for(database, ReadScope::Everything, secondary_allowed, deadline).await
}

/// Like [`confirm`], but waits for apply only as [`node::Node::read_index_for`] does.
async fn confirm_for(
    database: &Database,
    scope: ReadScope<'_>,
    secondary_allowed: bool,
    deadline: Option<Instant>,
) -> Result<u64, Error> {
    if let Some(index) = database.node.read_index_alone() {
        return Ok(index);
    }
    let give_up = deadline.unwrap_or(database.runtime.now() + NO_LEADER_TIMEOUT);
    let mut queued = None;
    loop {
        let asked_in = database.topology.view();
        let index = ask(|done| database.node.read_index_for(scope.collection(), done));
        match index.await.unwrap_or(Err(ReadError::Stopping)) {
            Ok(index) => return Ok(index),
            Err(ReadError::Stopping) => return Err(ErrorKind::ShuttingDown.into()),
            Err(ReadError::Overloaded) if database.runtime.now() >= give_up => {
                return Err(Resource::Queue.into());
            }
            Err(ReadError::Overloaded) => {}
            Err(ReadError::NoLeader) => {
                if !secondary_allowed {
                    database.topology.settle(&asked_in).await;
                    if !database.topology.view().is_primary() {
                        return Err(ErrorKind::NotLeaderForRead.into());
                    }
                }
                if database.runtime.now() >= give_up {
                    // The caller's own deadline timer races with this check, so both must give the
                    // same error.
                    return Err(match deadline {
                        Some(_) => ErrorKind::TimeLimit.into(),
                        None => ErrorKind::NoQuorum.into(),
                    });
                }
            }
        }
        queued.get_or_insert_with(|| database.queue.reader());
        database.runtime.sleep(RETRY_PERIOD).await;
    }
}

/// Waits until this follower's leader has answered a ReadIndex request, no leader is known, or the
/// time allowed for an election has passed. Without this, a follower could report a leader that has
/// just crashed.
pub async fn await_live_leader(database: &Database) {
    let view = database.topology.view();
    if view.primary.is_some() && !view.is_primary() {
        // A timeout is not an error: the caller checks the topology afterwards.
        let _ = database
            .runtime
            .timeout(ELECTION_PATIENCE, read_index(database))
            .await;
    }
}

/// Asks the leader once for its commit index, and waits until that is applied here.
pub async fn read_index(database: &Database) -> Result<u64, ReadError> {
    let index = ask(|done| database.node.read_index(done));
    index.await.unwrap_or(Err(ReadError::Stopping))
}

/// On the leader, waits briefly for a majority to confirm the request's writes, and returns whether
/// it has; see [`node::Node::verify`]. `applied` is the applied index after those writes. Returns
/// `None` if their outcome on this member can never be confirmed.
pub async fn verify(context: &OperationContext<'_>, applied: u64) -> Option<bool> {
    let node = &context.database.node;
    let agrees = ask(|done| node.verify(applied, done)).await?;
    // After a snapshot, the checksum describes the sender's outcome.
    let first = context.write.first_index().unwrap_or(applied);
    (node.installed_index() < first).then_some(agrees)
}

/// On the leader, returns the other members that have applied `index`; see
/// [`node::Node::applied_by`].
pub async fn applied_by(database: &Database, index: u64, known: usize) -> Option<BTreeSet<NodeId>> {
    ask(|done| database.node.applied_by(index, known, done)).await
}

/// [`wait_applied`] for an entry of this leader's log. Fails if the leadership is lost first,
/// because the entry may then never be applied.
pub async fn wait_applied_as_leader(database: &Database, index: u64) -> Result<(), Error> {
    let mut views = database.topology.subscribe();
    let term = views.borrow_and_update().term;
    tokio::select! {
        biased;
        applied = wait_applied(database, index) => applied,
        _ = views.wait_for(|view| !view.is_primary() || view.term != term) => {
            Err(ErrorKind::NotLeader.into())
        }
    }
}

/// Waits until this member has applied `index` and [`node::Node::changes_after`] returns its
/// changes. Snapshots can include the entry slightly earlier.
pub async fn wait_applied(database: &Database, index: u64) -> Result<(), Error> {
    match ask(|done| database.node.wait_applied(index, done)).await {
        Some(Ok(_)) => Ok(()),
        _ => Err(ErrorKind::ShuttingDown.into()),
    }
}
