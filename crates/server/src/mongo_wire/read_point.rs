//! At which state a read is answered.
//!
//! The default on the leader is linearizable: it confirms its lead, then reads what is applied.
//! Another member answers only clients that said so (`$readPreference`): at what it has applied,
//! or, for majority and linearizable reads, at an index the leader confirmed. One that lacks what
//! it may have shown before it started answers only those.

use std::ops::Deref;
use std::time::Duration;

use node::ReadError;
use state_machine::{ExtendedSnapshot, ReadableState, Snapshot, TransactionView};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::dispatch::Invocation;
use super::failure::{Code, Failure};
use super::member_collections;
use super::request::ReadLevel;
use super::server::{Server, index_of, timestamp_of};
use super::topology::{ELECTION_PATIENCE, Kind, View};
use super::transactions;
use super::write_path::settle;

/// How long a member without a leader looks for one before it gives a read back that has no time
/// limit.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PERIOD: Duration = Duration::from_millis(10);

/// What a command reads.
pub(crate) enum ReadView {
    /// What all members have.
    Applied(Snapshot),
    /// The same, and a collection that is this member's own.
    Extended(ExtendedSnapshot),
    /// What the transaction sees that the command is a part of.
    Transaction(TransactionView),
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

/// What a read sees that may be a part of a transaction.
pub(crate) async fn view(invocation: &Invocation<'_>) -> Result<ReadView, Failure> {
    Ok(match &invocation.transaction {
        Some(transaction) => ReadView::Transaction(transactions::view(transaction).await?),
        None => {
            let snapshot = snapshot(invocation).await?;
            match member_collections::extend_for(invocation.server, &invocation.request, &snapshot)?
            {
                Some(extended) => ReadView::Extended(extended),
                None => ReadView::Applied(snapshot),
            }
        }
    })
}

/// What a write is planned on: a linearizable snapshot, or what its transaction sees.
pub(crate) async fn planning_view(invocation: &Invocation<'_>) -> Result<ReadView, Failure> {
    Ok(match &invocation.transaction {
        Some(transaction) => ReadView::Transaction(transaction.view().await?),
        None => ReadView::Applied(leader_snapshot(invocation.server).await?),
    })
}

/// The snapshot this request reads.
pub(crate) async fn snapshot(invocation: &Invocation<'_>) -> Result<Snapshot, Failure> {
    let server = invocation.server;
    let options = &invocation.request.options;
    // What is in `local` is each member's own.
    let secondary_allowed = invocation.request.database == "local"
        || options
            .read_preference
            .is_some_and(|mode| mode != "primary");
    let view = server.topology.view();
    let primary = view.is_primary();
    if !primary && !secondary_allowed {
        return Err(not_primary());
    }
    if options.read_level == Some(ReadLevel::Snapshot) {
        return as_of(invocation, secondary_allowed).await;
    }
    let confirmed = match options.read_level {
        // A leader that has just started may still be applying its log.
        Some(ReadLevel::Local | ReadLevel::Available) => primary && !server.node.status().caught_up,
        Some(ReadLevel::Majority | ReadLevel::Linearizable | ReadLevel::Snapshot) => true,
        None => primary,
    };
    if !confirmed && !view.is_readable() {
        return Err(not_readable(&view));
    }
    let applied = server.node.reader().applied_index();
    let wanted = options.after_cluster_time.map_or(0, index_of);
    // Whoever was told of a time was told of a committed entry: one beyond all of them is not of
    // this cluster's making, and would be waited for without end.
    if (confirmed || wanted > applied)
        && wanted > confirm(server, secondary_allowed, invocation.deadline).await?
    {
        return Err(Failure::new(
            Code::InvalidOptions,
            "readConcern afterClusterTime value must not be greater than the current clusterTime",
        ));
    }
    Ok(server.node.reader().snapshot())
}

/// Commands that read at one point in time outside transactions.
const SNAPSHOT_READS: [&str; 3] = ["find", "aggregate", "distinct"];

/// The state as of the time that was asked for, or of now.
async fn as_of(invocation: &Invocation<'_>, secondary_allowed: bool) -> Result<Snapshot, Failure> {
    let (server, request) = (invocation.server, &invocation.request);
    if !SNAPSHOT_READS.contains(&request.name) {
        return Err(Failure::new(
            Code::InvalidOptions,
            format!(
                "The command '{}' does not support readConcern level 'snapshot' outside of transactions",
                request.name
            ),
        ));
    }
    let confirmed = confirm(server, secondary_allowed, invocation.deadline).await?;
    let Some(time) = request.options.at_cluster_time else {
        return Ok(server.node.reader().snapshot());
    };
    let index = index_of(time);
    if index > confirmed {
        return Err(Failure::new(
            Code::InvalidOptions,
            "readConcern atClusterTime value must not be greater than the current clusterTime",
        ));
    }
    server.node.reader().snapshot_at(index)?.ok_or_else(|| {
        Failure::new(
            Code::SnapshotTooOld,
            "Read timestamp is older than the oldest available timestamp",
        )
    })
}

/// The time that the reply to a snapshot read names.
pub(crate) fn at_cluster_time(
    invocation: &Invocation<'_>,
    view: &ReadView,
) -> Option<bson::Timestamp> {
    let level = invocation.request.options.read_level;
    (level == Some(ReadLevel::Snapshot)).then(|| timestamp_of(view.as_of()))
}

/// A linearizable snapshot on the leader, for planning writes.
pub(crate) async fn leader_snapshot(server: &Server) -> Result<Snapshot, Failure> {
    // A follower could get the leader's index too: a write that finds nothing to change would then
    // seem done here.
    if !server.topology.view().is_primary() {
        return Err(Failure::not_primary());
    }
    match confirm(server, false, None).await {
        Ok(_) => Ok(server.node.reader().snapshot()),
        Err(failure) if failure.code == Code::NotPrimaryNoSecondaryOk => {
            Err(Failure::not_primary())
        }
        Err(failure) => Err(failure),
    }
}

fn not_readable(view: &View) -> Failure {
    let why = match view.kind {
        Kind::Recovering => {
            "it has not caught up since it started, which requires a majority of the members to be up"
        }
        Kind::Learner => "initial sync is in progress",
        _ => "it is not a member yet",
    };
    Failure::new(
        Code::NotPrimaryOrSecondary,
        format!("node is recovering: {why}"),
    )
}

fn not_primary() -> Failure {
    Failure {
        nothing_written: true,
        ..Failure::new(
            Code::NotPrimaryNoSecondaryOk,
            "not primary and secondaryOk=false",
        )
    }
}

/// Returns once a majority has confirmed the lead and what was committed then is applied here: up
/// to which index. Looks for a leader until `deadline`, if the request has one.
pub(crate) async fn confirm(
    server: &Server,
    secondary_allowed: bool,
    deadline: Option<Instant>,
) -> Result<u64, Failure> {
    if let Some(index) = server.node.read_index_alone() {
        return Ok(index);
    }
    let give_up = deadline.unwrap_or(Instant::now() + NO_LEADER_TIMEOUT);
    let mut queued = None;
    loop {
        let asked_in = server.topology.view();
        match read_index(server).await {
            Ok(index) => return Ok(index),
            Err(ReadError::Stopping) => return Err(Failure::shutting_down()),
            Err(ReadError::Overloaded) if Instant::now() >= give_up => {
                return Err(Failure::overloaded());
            }
            Err(ReadError::Overloaded) => {}
            Err(ReadError::NoLeader) => {
                if !secondary_allowed {
                    settle(&server.topology, &asked_in).await;
                    if !server.topology.view().is_primary() {
                        return Err(not_primary());
                    }
                }
                if Instant::now() >= give_up {
                    return Err(Failure::new(
                        Code::ReadConcernMajorityNotAvailableYet,
                        "no leader confirmed the read; a majority of the members is unreachable",
                    ));
                }
            }
        }
        queued.get_or_insert_with(|| server.queue.reader());
        sleep(RETRY_PERIOD).await;
    }
}

/// Returns once the leader that this member follows has answered, or there is none to ask, or it
/// has been silent for as long as an election may be waited for. One that died a moment ago is
/// still followed.
pub(crate) async fn await_live_leader(server: &Server) {
    let view = server.topology.view();
    if view.primary.is_some() && !view.is_primary() {
        // Silence is an answer too: what matters is what the topology says then.
        let _ = timeout(ELECTION_PATIENCE, read_index(server)).await;
    }
}

/// Asks the leader once for its commit index, and waits until that is applied here.
pub(crate) async fn read_index(server: &Server) -> Result<u64, ReadError> {
    let (sender, receiver) = oneshot::channel();
    server.node.read_index(Box::new(move |result| {
        // The reader may have given up: its time limit passed or its client left.
        let _ = sender.send(result);
    }));
    receiver.await.unwrap_or(Err(ReadError::Stopping))
}

/// [`wait_applied`] for an entry of this leader's log, which is never applied if the lead is lost first.
pub(crate) async fn wait_applied_as_leader(server: &Server, index: u64) -> Result<(), Failure> {
    let mut views = server.topology.subscribe();
    let term = views.borrow_and_update().term;
    tokio::select! {
        applied = wait_applied(server, index) => applied,
        _ = views.wait_for(|view| !view.is_primary() || view.term != term) => {
            Err(Failure::not_primary())
        }
    }
}

/// Waits until this member has applied `index`, and [`node::Node::changes_after`] tells what it has
/// changed: readers see a state a moment before that.
pub(crate) async fn wait_applied(server: &Server, index: u64) -> Result<(), Failure> {
    let (sender, receiver) = oneshot::channel();
    server.node.wait_applied(
        index,
        Box::new(move |result| {
            let _ = sender.send(result);
        }),
    );
    match receiver.await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(Failure::shutting_down()),
    }
}
