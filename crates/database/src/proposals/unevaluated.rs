//! Proposes a command as it is: any command that is not a write and, below feature level 9, writes.
//!
//! Such a command takes no locks. The node's core rejects it while a transaction holds a part of its
//! write set.

use node::{BlockedWrite, ProposalKind, ProposeDone, ProposeOutcome, Term, TransactionId};
use state_machine::{
    Command, FEATURE_LEVEL_RESULTS, FEATURE_LEVEL_TIMING, NoOp, Reply, WriteCommand, WriteSet,
};
use writes::{Reservation, Writer};

use super::proposal::Outcome;
use super::refusals::{Refusals, Verdict};
use super::{
    Proposal, apply_backpressure, await_announcements, await_pause_of_others, changes_catalog,
    ended_before, hinted, lock_recheck_period, propose_in_time, refresh_current_date,
};
use crate::runtime::ask;
use crate::{Database, Error, OperationContext, cluster_time};

/// The non-error outcome of a proposal.
pub(crate) enum Attempt {
    Applied(Reply),
    HeldBy(TransactionId),
}

/// The behavior of a proposal that touches a locked document.
#[derive(Clone, Copy)]
pub(crate) enum OnLock {
    /// Returns at once. Only such a proposal can be restricted to a term.
    Return { term: Option<Term> },
    /// Waits up to [`super::LOCK_RECHECK_PERIOD`] for the lock, unless the command is a no-op.
    Wait,
}

/// Proposes a command that was blocked by a transaction's lock, and retries until the lock is
/// released. `writer` may then have a tentative reservation.
pub(crate) async fn propose_blocked(
    database: &Database,
    command: &Command,
    context: Option<&OperationContext<'_>>,
    writer: &mut Writer,
) -> Result<Reply, Error> {
    let _queued = database.queue.writer();
    let (mut command, mut refusals) = (command.clone(), Refusals::new(database));
    loop {
        if let Command::Write(write) = &mut command {
            refresh_current_date(write, database.runtime.wall_ms());
        }
        match attempt(database, &command, context, OnLock::Wait).await? {
            Attempt::Applied(reply) => {
                writer.weaken_reservations();
                return Ok(reply);
            }
            Attempt::HeldBy(_) if waits_in_core(&command) => {}
            // The entry will be stale once the lock is released, so it cannot wait in the node's
            // core. Wait here, and then build it again.
            Attempt::HeldBy(holder) => {
                let hashes = WriteSet::of(&command).into_hashes();
                writer.reserve(&hashes, Reservation::Tentative);
                if refusals.await_end(holder, context).await {
                    writer.reserve(&hashes, Reservation::Firm);
                }
            }
        }
    }
}

/// Proposes a command until it is applied or a transaction blocks it.
pub(crate) async fn attempt(
    database: &Database,
    command: &Command,
    context: Option<&OperationContext<'_>>,
    on_lock: OnLock,
) -> Result<Attempt, Error> {
    let mut feature_level = await_announcements(database).await;
    let term = match on_lock {
        OnLock::Return { term } => term,
        OnLock::Wait => None,
    };
    // The level may have risen since the write began. Entries of the older format remain valid.
    if matches!(command, Command::Write(_) | Command::DrawNumbers { .. }) {
        feature_level = feature_level.min(FEATURE_LEVEL_RESULTS - 1);
    }
    let filled = match command {
        Command::Write(write) => {
            cluster_time::catch_up_unless_locked(database).await;
            database
                .node
                .reader()
                .fill_timestamps(write)
                .map(Command::Write)
        }
        _ => None,
    };
    let command = filled.as_ref().unwrap_or(command);
    let mut refusals = Refusals::new(database);
    let namespace = match command {
        Command::Write(write) => Some(&write.namespace),
        _ => None,
    };
    loop {
        let encoded = command.encode_for(feature_level)?;
        context.and_then(ended_before).map_or(Ok(()), Err)?;
        apply_backpressure(database, encoded.len()).await;
        let unpaused = match on_lock {
            OnLock::Return { .. } => await_pause_of_others(database, namespace, context).await,
            // A write that waits for a lock must neither hold nor delay a pause, which would block the
            // commit that releases the lock.
            OnLock::Wait => {
                context.inspect(|it| it.write.claim_turn.release());
                None
            }
        };
        let ended = || context.and_then(ended_before);
        let unlocked = database.fsync_lock.admit(database, ended).await?;
        cluster_time::catch_up(database).await;
        if changes_catalog(command) && feature_level < FEATURE_LEVEL_TIMING {
            cluster_time::mark(database).await;
        }
        let (asked_in, outcome) = {
            let _admitted = (unpaused, unlocked);
            let blocked = blocked_write(database, command, &encoded, context, on_lock)?;
            let gate = &database.catalog_gate;
            let _passage = match gate.enter(database, command, feature_level).await {
                Ok(passage) => passage,
                Err(error) => return Ok(Attempt::Applied(Reply::Failed(error))),
            };
            let asked_in = database.topology.view();
            let encoded = cluster_time::timed(database, encoded);
            let outcome = if let Some(write) = hinted::restricted(command) {
                match Box::pin(hinted::prepare(database, write, feature_level, term)).await? {
                    Ok((locks, encoded)) => {
                        let queued = enqueue(database, write, encoded, locks.commit());
                        hinted::as_write(propose_in_time(context, queued.wait()).await)
                    }
                    Err(outcome) => outcome,
                }
            } else if let (Command::Write(write), None) = (command, &blocked) {
                let written = database
                    .node
                    .has_open_transactions()
                    .then(|| WriteSet::of(command));
                let kind = ProposalKind::Write { term, written };
                propose_in_time(context, enqueue(database, write, encoded, kind).wait()).await
            } else {
                let proposing = propose_once(database, command, encoded, blocked, term);
                propose_in_time(context, proposing).await
            };
            (asked_in, outcome)
        };
        match refusals.judge(outcome, &asked_in, term).await? {
            Verdict::Applied(reply) => return Ok(Attempt::Applied(reply)),
            Verdict::HeldBy(holder) => return Ok(Attempt::HeldBy(holder)),
            Verdict::Again => {}
        }
    }
}

/// Whether an unevaluated command can be appended unchanged after a wait for a lock. A catalog
/// change would keep its earlier time, and a restore to a time during the wait would replay it.
fn waits_in_core(command: &Command) -> bool {
    !changes_catalog(command) && hinted::restricted(command).is_none()
}

/// Builds the data that the node's core needs to queue an unevaluated command behind a lock.
/// Returns `None` unless the command is to wait there.
fn blocked_write(
    database: &Database,
    command: &Command,
    encoded: &[u8],
    context: Option<&OperationContext<'_>>,
    on_lock: OnLock,
) -> Result<Option<BlockedWrite>, Error> {
    if !(matches!(on_lock, OnLock::Wait) && waits_in_core(command)) {
        return Ok(None);
    }
    let (snapshot, edition) = (database.local_snapshot(), Command::edition(encoded));
    let prove = || NoOp::prove(command, snapshot, edition);
    Ok(Some(BlockedWrite {
        written: WriteSet::of(command),
        no_op: database.runtime.blocking(true, prove)?,
        timeout: lock_recheck_period(context),
    }))
}

/// Registers and proposes a write.
fn enqueue(
    database: &Database,
    write: &WriteCommand,
    encoded: Vec<u8>,
    kind: ProposalKind,
) -> Outcome {
    let (proposal, proposed) = Proposal::new(encoded.into(), kind);
    let in_flight = database.pending_writes.register_opaque(&write.namespace);
    proposal.enqueue(&database.node, in_flight);
    proposed.start(database)
}

/// Proposes a command that is not a write, or that is to wait for a lock in the node's core.
async fn propose_once(
    database: &Database,
    command: &Command,
    encoded: Vec<u8>,
    blocked: Option<BlockedWrite>,
    term: Option<Term>,
) -> ProposeOutcome {
    let node = &database.node;
    let outcome = ask(|done| {
        let done = registered(database, command, done);
        if let Some(write) = blocked {
            return node.propose_blocked(encoded, write, done);
        }
        let written = node.has_open_transactions().then(|| WriteSet::of(command));
        match (term, written) {
            (Some(term), written) => node.propose_in_term(term, encoded, written, done),
            (None, Some(written)) => node.propose_named(encoded, written, done),
            (None, None) => node.propose(encoded, done),
        }
    });
    outcome.await.unwrap_or(ProposeOutcome::Unknown)
}

/// Shows a command that can add documents to a collection to the writes that watch it, until `done` is
/// called. Its client may stop waiting before that.
pub(crate) fn registered(database: &Database, command: &Command, done: ProposeDone) -> ProposeDone {
    let namespace = match command {
        Command::Write(write) => &write.namespace,
        Command::RenameCollection { to, .. } | Command::PublishCollection { to, .. } => to,
        _ => return done,
    };
    let in_flight = database.pending_writes.register_opaque(namespace);
    Box::new(move |outcome| {
        drop(in_flight);
        done(outcome);
    })
}
