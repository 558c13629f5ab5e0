//! Keeps a write within its hinted index below feature level 9, where the log carries statements
//! without their hints. Needed only if no filter can describe the documents that the index omits.
//!
//! The write is proposed like the commit of a transaction. It locks its candidates, so the leader
//! tests the same versions against the index that apply will see.

use bson::raw::cstr;
use bson::rawdoc;
use node::{HoldOutcome, ProposalKind, ProposeOutcome, ReadError, Term, TransactionId};
use query::FindRequest;
use state_machine::{Command, Operation, Snapshot, WriteCommand, WriteSet};

use crate::read_point::wait_applied_as_leader;
use crate::runtime::ask;
use crate::{Database, Error};

/// Releases the locks when dropped.
pub(super) struct Locks<'a>(&'a Database, TransactionId);

impl Locks<'_> {
    /// The kind of proposal that ends the locks.
    pub(super) fn commit(&self) -> ProposalKind {
        let (id, condition) = (self.1, None);
        ProposalKind::Commit { id, condition }
    }
}

impl Drop for Locks<'_> {
    fn drop(&mut self) {
        self.0.node.end_transaction(self.1);
    }
}

/// The write in an unevaluated command, if it must go through [`prepare`].
pub(super) fn restricted(command: &Command) -> Option<&WriteCommand> {
    match command {
        Command::Write(write) if write.terms.restricting_indexes.iter().any(Option::is_some) => {
            Some(write)
        }
        _ => None,
    }
}

/// Returns the encoding of `write` without the candidates that have left their index, or the reason
/// why it cannot be proposed now. `Overloaded` asks for another attempt.
pub(super) async fn prepare<'a>(
    database: &'a Database,
    write: &'a WriteCommand,
    feature_level: u32,
    term: Option<Term>,
) -> Result<Result<(Locks<'a>, Vec<u8>), ProposeOutcome>, Error> {
    let (node, id) = (&database.node, database.transactions.next_id());
    let locks = Locks(database, id);
    let read_index = match ask(|done| node.begin_transaction(id, done)).await {
        Some(Ok(start)) if term.is_none_or(|it| it.0 == start.term) => start.read_index,
        Some(Err(ReadError::Overloaded)) => return Ok(Err(ProposeOutcome::Overloaded)),
        Some(Err(ReadError::Stopping)) | None => return Ok(Err(ProposeOutcome::Stopping)),
        Some(_) => return Ok(Err(ProposeOutcome::NotLeader { leader: None })),
    };
    let written = &WriteSet::of(&Command::Write(write.clone()));
    let hold = |as_of| ask(move |done| node.hold_documents(id, as_of, written.clone(), done));
    let log_end = match hold(None).await {
        Some(HoldOutcome::Held { log_end }) => log_end,
        Some(HoldOutcome::HeldBy(holder)) => return Ok(Err(ProposeOutcome::HeldBy(holder))),
        _ => return Ok(Err(ProposeOutcome::Overloaded)),
    };
    wait_applied_as_leader(database, log_end.max(read_index)).await?;
    let snapshot = database.local_snapshot();
    // Only this form declares the documents as written, so that collection locks block the commit.
    let Some(HoldOutcome::Held { .. }) = hold(Some(snapshot.as_of())).await else {
        return Ok(Err(ProposeOutcome::Overloaded));
    };
    let narrowed = database
        .runtime
        .query(|| narrow(write.clone(), &snapshot))?;
    let encoded = Command::Write(narrowed).encode_for(feature_level)?;
    Ok(Ok((locks, encoded)))
}

/// Converts the outcome of the commit into that of a write.
pub(super) fn as_write(outcome: ProposeOutcome) -> ProposeOutcome {
    match outcome {
        ProposeOutcome::TransactionOvertaken => ProposeOutcome::Overloaded,
        outcome => outcome,
    }
}

fn narrow(mut write: WriteCommand, snapshot: &Snapshot) -> Result<WriteCommand, Error> {
    let collection = snapshot.collection(&write.namespace);
    if let Some(claims) = &mut write.terms.claims {
        claims.may_pick_unnamed = false;
    }
    for (position, id) in write.terms.restricting_indexes.iter().enumerate() {
        let (
            Some(index),
            Operation::Update {
                filter, candidates, ..
            }
            | Operation::Delete {
                filter, candidates, ..
            },
        ) = (
            id.and_then(|id| collection.as_ref()?.index_by_id(id)),
            &mut write.statements[position].operation,
        )
        else {
            continue;
        };
        let mut kept = Vec::new();
        for id in candidates.iter() {
            let by_id = rawdoc! { "_id": { "$eq": id.clone() } };
            let mut rows = query::find(snapshot, FindRequest::new(write.namespace.clone(), by_id))?;
            if !rows
                .next()
                .transpose()?
                .is_some_and(|row| index.omits(&row))
            {
                kept.push(id.clone());
            }
        }
        if !kept.is_empty() || candidates.is_empty() {
            *candidates = kept;
            continue;
        }
        // An empty list would mean that the search found nothing. Candidates that do not match make
        // the planner search again.
        filter.append(cstr!("$alwaysFalse"), 1);
        let claims = write.terms.claims.as_mut();
        if let Some(Some(order)) = claims.and_then(|it| it.orders.get_mut(position)) {
            order.is_complete = false;
        }
    }
    Ok(write)
}
