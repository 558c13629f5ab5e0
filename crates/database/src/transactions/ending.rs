//! Commit and abort.
//!
//! A commit runs independently of its request: if the request times out or loses its connection,
//! the transaction is still decided exactly once. A retry gets the same outcome from the in-memory
//! transaction table or, also on the next primary, from the session's record in the replicated
//! state.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use node::{ProposalKind, ProposeOutcome};
use state_machine::{Command, FEATURE_LEVEL_LARGE_COMMITS, Reply, SessionStamp, Timing};
use writes::CommitWrites;

use super::session_transaction::{SessionTransaction, Stage, Work};
use super::strict::Reads;
use super::{
    Outcome, abort_quietly, aborted, committed, disk_space, latest_on_leader, no_such, parts,
    preparation, too_old, write_conflict,
};
use crate::proposals::{
    LOCK_RECHECK_PERIOD, OVERLOAD_PERIOD, OVERLOAD_TIMEOUT, Proposal, apply_backpressure,
    await_pause, unexpected,
};
use crate::{Database, Error, ErrorKind, OperationContext, Retry, cluster_time, read_point};

/// Commits a transaction, and returns once its writes are visible. A retry gets the same outcome.
pub async fn commit(
    context: &OperationContext<'_>,
    session: &[u8],
    number: i64,
) -> Result<(), Error> {
    let database = context.database;
    let transaction = match latest_on_leader(database, session)? {
        Some(latest) if latest.number == number => latest,
        Some(latest) if latest.number > number => return Err(too_old(number, latest.number)),
        _ => return recorded(context, session, number).await,
    };
    let is_verified = context.write_concern.w.is_verified();
    if (transaction.is_verified).fetch_or(is_verified, Ordering::Relaxed) {
        (context.write.repeats_verified_commit).store(true, Ordering::Relaxed);
    }
    if transaction.begin_commit() {
        database
            .runtime
            .spawn(Box::pin(decide(database.clone(), transaction.clone())));
    }
    context.write.note_proposed();
    if let Stage::Ended(failure) = transaction.ended().await {
        return Err(failure);
    }
    if let Some(index) = transaction.commit_index.get() {
        context.write.note_applied(*index);
    }
    Ok(())
}

/// [`commit`] without the hand-off to a background task, for a caller that awaits it to the end.
/// Dropping the future leaves the outcome unknown.
pub async fn commit_in_place(
    database: &Arc<Database>,
    transaction: &Arc<SessionTransaction>,
) -> Result<(), Error> {
    if transaction.begin_commit() {
        decide(database.clone(), transaction.clone()).await;
    }
    match transaction.ended().await {
        Stage::Ended(failure) => Err(failure),
        _ => Ok(()),
    }
}

/// Aborts an open transaction.
pub fn abort(database: &Database, session: &[u8], number: i64) -> Result<(), Error> {
    let latest = latest_on_leader(database, session)?;
    let Some(transaction) = latest.filter(|latest| latest.number == number) else {
        return Err(no_such(number));
    };
    match transaction.stage() {
        Stage::Open => {
            abort_quietly(database, &transaction);
            Ok(())
        }
        Stage::Committing | Stage::Committed => Err(committed(number)),
        Stage::Ended(_) => Err(aborted(number)),
    }
}

/// Looks up the outcome of a transaction that is not in memory in the replicated session record.
async fn recorded(
    context: &OperationContext<'_>,
    session: &[u8],
    number: i64,
) -> Result<(), Error> {
    let database = context.database;
    let asked_in = database.topology.view();
    // A leader that has confirmed its leadership has applied all commits of its predecessors.
    read_point::confirm(database, false, context.deadline).await?;
    let snapshot = database.local_snapshot();
    let latest = snapshot.latest_transaction(session)?;
    let view = database.topology.view();
    let has_led = view.is_primary() && view.term == asked_in.term;
    let is_disputed = database.node.checksum_status().is_disputed;
    recorded_outcome(latest, number, has_led, is_disputed)
}

/// Derives the outcome of transaction `number` from `latest`: the session's latest transaction
/// number, and whether that transaction committed. If no commit is recorded, only a member that was
/// the leader throughout the lookup (`has_led`) knows that there will be none. A deposed leader got
/// its read index from its successor, where the commit may still be in flight. The record of
/// a member whose checksum `is_disputed` shows nothing, because the majority may have another.
fn recorded_outcome(
    latest: Option<(i64, bool)>,
    number: i64,
    has_led: bool,
    is_disputed: bool,
) -> Result<(), Error> {
    match latest {
        _ if is_disputed => Err(ErrorKind::OutcomeUnknown.into()),
        Some((latest, true)) if latest == number => Ok(()),
        Some((latest, _)) if latest > number => Err(too_old(number, latest)),
        _ if !has_led => Err(ErrorKind::NotLeader.into()),
        _ => Err(no_such(number)),
    }
}

/// Commits the transaction and publishes the outcome, even if no request waits for it any more.
async fn decide(database: Arc<Database>, transaction: Arc<SessionTransaction>) {
    let undecided = Undecided {
        database: &database,
        transaction: &transaction,
        is_over: false,
    };
    let work = transaction.work.lock().await.take();
    // The read set is complete only once the transaction's cursors are closed.
    let cursors = &database.cursors;
    cursors.close_transaction(&transaction.session, transaction.number);
    let outcome = match work {
        Some(work) => write(&database, &transaction, work).await,
        None => Err(no_such(transaction.number)),
    };
    undecided.finish(outcome);
}

/// A guard that publishes a commit's outcome to its waiters. If it is dropped before `finish`, it
/// reports the outcome as unknown.
struct Undecided<'a> {
    database: &'a Database,
    transaction: &'a SessionTransaction,
    is_over: bool,
}

impl Undecided<'_> {
    fn finish(mut self, outcome: Result<(), Error>) {
        self.is_over = true;
        let (database, transaction) = (self.database, self.transaction);
        let transactions = &database.transactions;
        let cursors = &database.cursors;
        cursors.close_transaction(&transaction.session, transaction.number);
        let ending = match &outcome {
            Ok(()) => Outcome::Committed,
            Err(failure) if failure.is_state_change() => Outcome::Unknown,
            Err(_) => Outcome::Aborted,
        };
        transactions.note_end(transaction, ending);
        match ending {
            // A retry looks up the outcome in the replicated state.
            Outcome::Unknown => transactions.forget(transaction),
            Outcome::Committed | Outcome::Aborted => transactions.close(transaction),
        }
        let stage = outcome.map_or_else(Stage::Ended, |()| Stage::Committed);
        transaction.finish_commit(stage, database.runtime.now());
    }
}

impl Drop for Undecided<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.database.node.end_transaction(self.transaction.id);
            self.database.transactions.forget(self.transaction);
            let failure = ErrorKind::OutcomeUnknown.into();
            self.transaction
                .finish_commit(Stage::Ended(failure), self.database.runtime.now());
        }
    }
}

async fn write(
    database: &Database,
    transaction: &Arc<SessionTransaction>,
    work: Work,
) -> Result<(), Error> {
    let stamp = SessionStamp {
        lsid: transaction.session.clone(),
        txn_number: transaction.number,
    };
    let feature_level = database.feature_level();
    let entry_bytes_max = database.config.commit_entry_bytes_max;
    let may_need_parts = feature_level >= FEATURE_LEVEL_LARGE_COMMITS
        && work.transaction.bytes() + work.transaction.event_bytes() > entry_bytes_max;
    let mut part_storage = match may_need_parts {
        true => Some(database.transactions.part_storage.lock().await),
        false => None,
    };
    // Building the entry reads every document that the transaction wrote.
    let is_long =
        may_need_parts || work.transaction.documents() > super::statement::SHORT_DOCUMENTS_MAX;
    let now_ms = database.runtime.wall_ms();
    let timing = Some(Timing {
        appended_ms: now_ms,
        last_timestamp: work.transaction.last_timestamp(),
    });
    let build = || {
        let Some(written) =
            (work.transaction).commit_for(feature_level, stamp, work.term, now_ms)?
        else {
            return Ok(None);
        };
        let collections = written.collections.iter();
        let namespaces: Vec<_> = collections.map(|it| it.namespace.clone()).collect();
        let command = Command::CommitTransaction(written);
        let encoded = command.encode_timed(feature_level, timing)?;
        let only_removes = command.only_removes();
        let Command::CommitTransaction(written) = command else {
            unreachable!("it was built as a commit");
        };
        Ok::<_, Error>(Some((
            encoded,
            namespaces,
            CommitWrites::of(written),
            only_removes,
        )))
    };
    let end = |_: &Error| database.node.end_transaction(transaction.id);
    let built = database.runtime.blocking(is_long, build).inspect_err(end)?;
    let Some((mut encoded, namespaces, mut writes, only_removes)) = built else {
        database.node.end_transaction(transaction.id);
        return Ok(());
    };
    part_storage.take_if(|_| encoded.len() <= entry_bytes_max);
    // Only a commit that exceeds one entry saves enough memory to justify retries of sorted writes.
    if part_storage.is_some() {
        writes = writes.without_documents();
    }
    let applied_bytes = disk_space::applied_bytes(&work.transaction, encoded.len());
    let delays_others = preparation::would_delay_others(database, &work.transaction);
    // A full disk admits deletes, but no parts.
    let may_use_parts = feature_level >= FEATURE_LEVEL_LARGE_COMMITS && !only_removes;
    if delays_others && may_use_parts && part_storage.is_none() {
        part_storage = parts::optional_turn(database, encoded.len(), applied_bytes).await;
    }
    // Other transactions wait for the parts and the preparation as they would for a single entry.
    let is_large = delays_others || part_storage.is_some();
    transaction.is_proposed.store(is_large, Ordering::Relaxed);
    if part_storage.is_some() {
        let last = Box::pin(parts::store(
            database,
            transaction.number,
            encoded,
            applied_bytes,
            delays_others,
        ))
        .await;
        encoded =
            (last.and_then(|it| Ok(it.encode_timed(feature_level, timing)?))).inspect_err(end)?;
    }
    // Other writes may have taken the space while the parts were stored. Deletes run on the reserve.
    let needed_bytes = if only_removes {
        0
    } else {
        encoded.len() + applied_bytes
    };
    let _space = disk_space::claim(database, needed_bytes)
        .await
        .inspect_err(end)?;
    let _prepared = if is_large {
        preparation::prepare(database, &work.transaction, &encoded)
    } else {
        None
    };
    transaction.is_proposed.store(false, Ordering::Relaxed);
    let mut encoded = Arc::<[u8]>::from(encoded);
    let mut reads = Reads::of(&work.transaction);
    let start = database.runtime.now();
    loop {
        apply_backpressure(database, encoded.len()).await;
        let asked_in = database.topology.view();
        let condition = reads.as_ref().map(Reads::condition);
        let mut unpaused = None;
        for namespace in &namespaces {
            // Keeping an earlier collection from its next pause meanwhile could deadlock.
            drop(unpaused);
            unpaused = await_pause(&database.pending_writes, namespace).await;
        }
        // A requested commit cannot be interrupted.
        let admitted = database.fsync_lock.admit(database, || None).await?;
        cluster_time::catch_up(database).await;
        Timing::refresh(&mut encoded, database.runtime.wall_ms());
        let id = transaction.id;
        let (proposal, proposed) =
            Proposal::new(encoded.clone(), ProposalKind::Commit { id, condition });
        let enqueue = |in_flight| proposal.enqueue(&database.node, in_flight);
        transaction.is_proposed.store(true, Ordering::Relaxed);
        database.pending_writes.submit_commit(&writes, enqueue);
        if !is_long {
            database.pacer.note_small_write();
        }
        let outcome = proposed.start(database).wait().await;
        let is_applied = matches!(outcome, ProposeOutcome::Applied { .. });
        transaction.is_proposed.store(is_applied, Ordering::Relaxed);
        drop((admitted, unpaused));
        match outcome {
            ProposeOutcome::Applied { index, reply } => {
                transaction.commit_index.get_or_init(|| index);
                return applied(&reply);
            }
            ProposeOutcome::Stopping => return Err(ErrorKind::ShuttingDown.into()),
            ProposeOutcome::NotLeader { .. } => {
                database.topology.settle(&asked_in).await;
                return Err(ErrorKind::NotLeader.into());
            }
            ProposeOutcome::Unknown => {
                database.topology.settle(&asked_in).await;
                return Err(ErrorKind::OutcomeUnknown.into());
            }
            ProposeOutcome::TransactionOvertaken => return Err(write_conflict()),
            // Another transaction holds the collection exclusively while it commits.
            ProposeOutcome::HeldBy(holder) => {
                let transactions = &database.transactions;
                transactions.await_end(holder, LOCK_RECHECK_PERIOD).await;
            }
            ProposeOutcome::CheckAgain {
                log_end,
                meets_document,
            } => {
                if let Some(reads) = reads.as_ref().filter(|_| meets_document) {
                    reads.guard(transaction);
                }
                if let Some(reads) = &mut reads
                    && let Err(failure) = reads
                        .check_again(database, transaction, &work.transaction, log_end)
                        .await
                {
                    database.node.end_transaction(transaction.id);
                    return Err(failure);
                }
            }
            ProposeOutcome::TooLarge(error) => {
                database.node.end_transaction(transaction.id);
                return Err(error.into());
            }
            ProposeOutcome::DiskFull { what } => {
                database.node.end_transaction(transaction.id);
                return Err(ErrorKind::DiskFull(what).into());
            }
            ProposeOutcome::Overloaded if database.runtime.since(start) >= OVERLOAD_TIMEOUT => {
                database.node.end_transaction(transaction.id);
                let mut failure = Error::from(crate::proposals::overload(database));
                failure.retry = Some(Retry::Transaction);
                return Err(failure);
            }
            ProposeOutcome::Overloaded => database.runtime.sleep(OVERLOAD_PERIOD).await,
        }
    }
}

fn applied(reply: &Reply) -> Result<(), Error> {
    match reply {
        Reply::Committed => Ok(()),
        Reply::Failed(error) => Err(error.clone().into()),
        other => Err(unexpected(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disputed_leader_does_not_answer_a_repeated_commit_from_its_record() {
        for latest in [Some((7, true)), Some((7, false)), None] {
            let error = recorded_outcome(latest, 7, true, true).expect_err("it is unknown");
            assert!(matches!(error.kind(), ErrorKind::OutcomeUnknown));
        }
    }

    #[test]
    fn only_an_uninterrupted_leader_reports_that_a_transaction_did_not_commit() {
        let refused = |latest, has_led| {
            recorded_outcome(latest, 7, has_led, false)
                .err()
                .map(|it| it.to_string())
        };
        for (latest, has_led, expected) in [
            (Some((7, true)), true, None),
            (Some((7, true)), false, None),
            (Some((8, false)), false, Some(too_old(7, 8))),
            (Some((7, false)), true, Some(no_such(7))),
            (None, true, Some(no_such(7))),
            (Some((7, false)), false, Some(ErrorKind::NotLeader.into())),
            (Some((6, true)), false, Some(ErrorKind::NotLeader.into())),
            (None, false, Some(ErrorKind::NotLeader.into())),
        ] {
            let expected = expected.map(|it| it.to_string());
            assert_eq!(refused(latest, has_led), expected, "{latest:?} {has_led}");
        }
    }
}
