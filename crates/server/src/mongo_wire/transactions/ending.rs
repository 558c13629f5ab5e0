//! The end of a transaction.
//!
//! A commit belongs to the member, not to the request that asked for it: the request may run out of
//! time or lose its connection, and the transaction is still decided, once. Whoever asks again hears
//! the same: from this table, or, also at the next primary, from the session's record in the
//! replicated state.

use std::sync::Arc;
use std::time::Instant;

use node::{ProposeOutcome, ReadCondition};
use state_machine::{Command, CommandError, Reply, SessionStamp};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::session_transaction::{SessionTransaction, Stage, Work};
use super::strict::Reads;
use super::{abort_quietly, committed, fatal, no_such, report, too_old, write_conflict};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::failure::Failure;
use crate::mongo_wire::read_point;
use crate::mongo_wire::server::{Counters, Server, wall_ms};
use crate::mongo_wire::write_path::{
    HOLDER_PATIENCE, OVERLOAD_PERIOD, OVERLOAD_TIMEOUT, settle, take_turn, unexpected,
    upgrade_first,
};

/// `commitTransaction`: returns once the transaction is committed, and everybody can read it.
pub(crate) async fn commit(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let server = invocation.server;
    let (session, number) = names(invocation)?;
    if !server.topology.view().is_primary() {
        return Err(Failure::not_primary());
    }
    let transaction = match server.transactions.latest(session) {
        Some(latest) if latest.number == number => latest,
        Some(latest) if latest.number > number => return Err(too_old(number, latest.number)),
        _ => return recorded(invocation, session, number).await,
    };
    if transaction.begin_commit() {
        tokio::spawn(decide(server.clone(), transaction.clone()));
    }
    invocation.write.note_proposed();
    match transaction.ended().await {
        Stage::Ended(failure) => Err(failure),
        _ => Ok(()),
    }
}

/// `abortTransaction`.
pub(crate) fn abort(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let server = invocation.server;
    let (session, number) = names(invocation)?;
    if !server.topology.view().is_primary() {
        return Err(Failure::not_primary());
    }
    let latest = server.transactions.latest(session);
    let Some(transaction) = latest.filter(|latest| latest.number == number) else {
        return Err(no_such(number));
    };
    match transaction.stage() {
        Stage::Open => {
            abort_quietly(server, &transaction);
            Ok(())
        }
        Stage::Committing | Stage::Committed => Err(committed(number)),
        Stage::Ended(_) => Err(no_such(number)),
    }
}

fn names<'a>(invocation: &Invocation<'a>) -> Result<(&'a [u8], i64), Failure> {
    let options = &invocation.request.options;
    match (options.lsid, options.txn_number) {
        (Some(session), Some(number)) => Ok((session, number)),
        _ => Err(no_such(0)),
    }
}

/// What the replicated state knows of a transaction that this member does not.
async fn recorded(invocation: &Invocation<'_>, session: &[u8], number: i64) -> Result<(), Failure> {
    let server = invocation.server;
    let asked_in = server.topology.view();
    // A leader that has confirmed its lead has applied whatever another may have committed.
    read_point::confirm(server, false, invocation.deadline).await?;
    let snapshot = server.node.reader().snapshot();
    let latest = snapshot.latest_transaction(session)?;
    let view = server.topology.view();
    let has_led = view.is_primary() && view.term == asked_in.term;
    fate(latest, number, has_led)
}

/// What a session's latest number, and whether that is committed, say of a transaction. Where they
/// do not say that it is, only a member that has led all the while knows that it never will be: one
/// that was deposed was told by its successor what to read, and the commit may still be on its way
/// there.
fn fate(latest: Option<(i64, bool)>, number: i64, has_led: bool) -> Result<(), Failure> {
    match latest {
        Some((latest, true)) if latest == number => Ok(()),
        Some((latest, _)) if latest > number => Err(too_old(number, latest)),
        _ if !has_led => Err(Failure::not_primary()),
        _ => Err(no_such(number)),
    }
}

/// Ends the transaction, whatever becomes of those who wait for it.
async fn decide(server: Arc<Server>, transaction: Arc<SessionTransaction>) {
    let undecided = Undecided {
        server: &server,
        transaction: &transaction,
        is_over: false,
    };
    let work = transaction.work.lock().await.take();
    // What they have read is known once they are closed.
    let cursors = &server.cursors;
    cursors.close_transaction(&transaction.session, transaction.number);
    let outcome = match work {
        Some(work) => write(&server, &transaction, work).await,
        None => Err(no_such(transaction.number)),
    };
    undecided.finish(outcome);
}

/// Tells those who wait, also if the work for it came to nothing.
struct Undecided<'a> {
    server: &'a Server,
    transaction: &'a SessionTransaction,
    is_over: bool,
}

impl Undecided<'_> {
    fn finish(mut self, outcome: Result<(), Failure>) {
        self.is_over = true;
        let (server, transaction) = (self.server, self.transaction);
        let transactions = &server.transactions;
        let cursors = &server.cursors;
        cursors.close_transaction(&transaction.session, transaction.number);
        match outcome {
            Ok(()) => {
                transactions.close(transaction);
                Counters::add(&transactions.committed, 1);
                report::note_end(server, transaction, "committed");
                transaction.finish_commit(Stage::Committed);
            }
            Err(failure) => {
                Counters::add(&transactions.aborted, 1);
                match failure.code.is_state_change() {
                    // The log knows, or will: it is asked next time.
                    true => {
                        report::note_end(server, transaction, "unknown");
                        transactions.forget(transaction);
                    }
                    false => {
                        report::note_end(server, transaction, "aborted");
                        transactions.close(transaction);
                    }
                }
                transaction.finish_commit(Stage::Ended(failure));
            }
        }
    }
}

impl Drop for Undecided<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.server.node.end_transaction(self.transaction.id);
            self.server.transactions.forget(self.transaction);
            let failure = Failure::outcome_unknown();
            self.transaction.finish_commit(Stage::Ended(failure));
        }
    }
}

async fn write(
    server: &Server,
    transaction: &Arc<SessionTransaction>,
    work: Work,
) -> Result<(), Failure> {
    let stamp = SessionStamp {
        lsid: transaction.session.clone(),
        txn_number: transaction.number,
    };
    let written = work.transaction.commit(stamp, work.term, wall_ms())?;
    let Some(written) = written else {
        server.node.end_transaction(transaction.id);
        return Ok(());
    };
    let feature_level = server.node.status().feature_level;
    let collections = written.collections.iter();
    let mut namespaces: Vec<_> = collections.map(|it| it.namespace.clone()).collect();
    namespaces.sort();
    let encoded = Command::CommitTransaction(written).encode_for(feature_level);
    let encoded = encoded.map_err(|error| {
        server.node.end_transaction(transaction.id);
        upgrade_first(error)
    })?;
    let mut reads = Reads::of(&work.transaction);
    let start = Instant::now();
    loop {
        take_turn(server, encoded.len()).await;
        let asked_in = server.topology.view();
        let condition = reads.as_ref().map(Reads::condition);
        let unpaused = server.claims.admit(&namespaces).await;
        // Once asked for, a commit is not given up.
        let admitted = server.fsync_lock.admit(server, || None).await?;
        let outcome = propose(server, transaction, encoded.clone(), condition).await;
        drop((admitted, unpaused));
        match outcome {
            ProposeOutcome::Applied { reply, .. } => return applied(&reply),
            ProposeOutcome::Stopping => return Err(Failure::shutting_down()),
            ProposeOutcome::NotLeader { .. } => {
                settle(&server.topology, &asked_in).await;
                return Err(Failure::not_primary());
            }
            ProposeOutcome::Unknown => {
                settle(&server.topology, &asked_in).await;
                return Err(Failure::outcome_unknown());
            }
            ProposeOutcome::TransactionOvertaken => return Err(write_conflict()),
            // Another ends, and has the collection to itself for that moment.
            ProposeOutcome::HeldBy(holder) => {
                let transactions = &server.transactions;
                transactions.await_end(holder, HOLDER_PATIENCE).await;
            }
            ProposeOutcome::CheckAgain { log_end } => {
                if let Some(reads) = &mut reads
                    && let Err(failure) = reads
                        .check_again(server, transaction, &work.transaction, log_end)
                        .await
                {
                    server.node.end_transaction(transaction.id);
                    return Err(failure);
                }
            }
            ProposeOutcome::DiskFull { what } => {
                server.node.end_transaction(transaction.id);
                return Err(Failure::out_of_disk_space(what));
            }
            ProposeOutcome::Overloaded if start.elapsed() >= OVERLOAD_TIMEOUT => {
                server.node.end_transaction(transaction.id);
                return Err(fatal(Failure::overloaded()));
            }
            ProposeOutcome::Overloaded => sleep(OVERLOAD_PERIOD).await,
        }
    }
}

fn applied(reply: &Reply) -> Result<(), Failure> {
    match reply {
        Reply::Committed => Ok(()),
        Reply::Failed(error @ CommandError::WriteConflict { .. }) => Err(error.clone().into()),
        Reply::Failed(error) => Err(error.clone().into()),
        other => Err(unexpected(other)),
    }
}

async fn propose(
    server: &Server,
    transaction: &SessionTransaction,
    encoded: Vec<u8>,
    condition: Option<ReadCondition>,
) -> ProposeOutcome {
    let (sender, receiver) = oneshot::channel();
    server.node.propose_commit(
        transaction.id,
        encoded,
        condition,
        Box::new(move |outcome| {
            let _ = sender.send(outcome);
        }),
    );
    receiver.await.unwrap_or(ProposeOutcome::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mongo_wire::failure::Code;

    #[test]
    fn only_who_has_led_all_the_while_denies_a_commit() {
        let refused = |latest, has_led| fate(latest, 7, has_led).err().map(|it| it.code);
        for (latest, has_led, expected) in [
            (Some((7, true)), true, None),
            (Some((7, true)), false, None),
            (Some((8, false)), false, Some(Code::TransactionTooOld)),
            (Some((7, false)), true, Some(Code::NoSuchTransaction)),
            (None, true, Some(Code::NoSuchTransaction)),
            (Some((7, false)), false, Some(Failure::not_primary().code)),
            (Some((6, true)), false, Some(Failure::not_primary().code)),
            (None, false, Some(Failure::not_primary().code)),
        ] {
            assert_eq!(refused(latest, has_led), expected, "{latest:?} {has_led}");
        }
    }
}
