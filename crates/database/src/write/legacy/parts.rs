//! Below feature level 9, proposes one write command, in parts if some of its documents are locked by
//! a transaction.
//!
//! As in MongoDB, such a write proceeds in order up to a locked document, waits for its lock and
//! continues. It never needs all of its documents unlocked at once. Without contention the command
//! is one log entry.

use bson::RawBson;
use legacy_writes::LegacyPlanner;
use state_machine::{
    Command, CommandError, Operation, Reply, Split, StatementResult, WriteCommand, WriteReply,
    WriteSet,
};
use writes::{Reservation, Writer};

use crate::proposals::unevaluated::{Attempt, OnLock, attempt, propose_blocked};
use crate::proposals::{refresh_current_date, unexpected};
use crate::write::request::Request;
use crate::write::unconfirmed::Unconfirmed;
use crate::{Error, OperationContext};

/// Returns the reply for the planner, unless nothing was applied, and the error that has ended the
/// command early, if any.
pub(super) async fn apply(
    request: &mut Request<'_>,
    planner: &mut LegacyPlanner,
    command: WriteCommand,
    writer: &mut Writer,
) -> (Option<Reply>, Result<(), Error>) {
    let mut parts = Parts {
        remaining: Vec::new(),
        reply: None,
        gone: None,
        unconfirmed: std::mem::take(&mut request.unconfirmed),
        writer,
    };
    let proposed = parts.propose(request, planner, command).await;
    (parts.into_reply(), proposed)
}

/// The progress of one command.
struct Parts<'p> {
    /// A stack of the parts that have not been proposed yet, with the next part on top.
    remaining: Vec<Split>,
    /// The results of complete statements; `None` until a part is applied.
    reply: Option<WriteReply>,
    /// Set if a part was rejected because its collection is gone.
    gone: Option<CommandError>,
    /// The leadership confirmation that the command's planning snapshot may still need.
    unconfirmed: Unconfirmed,
    /// The reservation of a blocked statement. It outlasts a stale result.
    writer: &'p mut Writer,
}

impl Parts<'_> {
    /// Proposes the command `part`, splitting it as needed. After a failure, earlier parts may have
    /// been applied: see [`Parts::into_reply`].
    async fn propose(
        &mut self,
        request: &mut Request<'_>,
        planner: &mut LegacyPlanner,
        mut part: WriteCommand,
    ) -> Result<(), Error> {
        let context = request.context;
        let (ordered, mut now_ms) = (part.ordered, part.now_ms);
        // The counts so far of a statement whose documents are spread over several parts.
        let mut earlier = None;
        loop {
            let first_id = part.statements[0].statement_id;
            let Some((mut proposed, WriteReply { mut results })) =
                self.propose_prefix(context, planner, part).await?
            else {
                // If an earlier part of this statement was applied, give the statement an error
                // result. The planner would repeat a statement that has no result.
                if earlier.is_some()
                    && let (Some(error), Some(reply)) = (self.gone.take(), &mut self.reply)
                {
                    reply
                        .results
                        .push((first_id, StatementResult::Failed(error)));
                }
                return Ok(());
            };
            if !is_stale(&results) {
                self.writer.cancel_reservations();
            }
            request.note_applied();
            if let (Some(earlier), Some((_, result))) = (earlier.take(), results.first_mut()) {
                add_counts(result, &earlier);
            }
            let mut is_suspended = false;
            if let Some((_, StatementResult::Suspended { remaining, .. })) = results.last_mut() {
                self.return_candidates(remaining);
                is_suspended = true;
            }
            let failed = matches!(
                results.last(),
                Some((_, StatementResult::Failed(_) | StatementResult::Stale))
            );
            let continues = |rest: Option<&Split>| matches!(rest, Some(Split::Documents(_)));
            while failed && continues(self.remaining.last()) {
                self.remaining.pop();
            }
            let is_short = results.len() < proposed.statements.len();
            if failed && ordered {
                // The planner handles the statements that have no result.
                self.remaining.clear();
            } else if is_short && !is_suspended {
                let unreached = proposed.split_off(results.len());
                self.remaining.push(Split::Statements(unreached));
            }
            if continues(self.remaining.last()) {
                earlier = results.pop().map(|(_, result)| result);
            }
            self.reply.get_or_insert_default().results.extend(results);
            let Some(Split::Statements(next) | Split::Documents(next)) = self.remaining.pop()
            else {
                return Ok(());
            };
            // Below feature level 9 the command's time seeds `$rand`, so each part needs a
            // different time.
            now_ms += 1;
            part = WriteCommand { now_ms, ..next };
            refresh_current_date(&mut part, context.database.runtime.wall_ms());
            now_ms = part.now_ms;
        }
    }

    /// Discards the later parts, and appends their candidate documents to `unreached`: the list
    /// from which the planner continues the suspended statement.
    fn return_candidates(&mut self, unreached: &mut Vec<RawBson>) {
        while let Some(Split::Documents(mut part)) = self.remaining.pop() {
            if let Operation::Update { candidates, .. } | Operation::Delete { candidates, .. } =
                &mut part.statements[0].operation
            {
                unreached.append(candidates);
            }
        }
        self.remaining.clear();
    }

    /// Returns the results so far. If no part was applied, returns the error that the collection is
    /// gone if that was the cause, and otherwise `None`.
    fn into_reply(self) -> Option<Reply> {
        let applied = self.reply.map(Reply::Write);
        applied.or(self.gone.map(Reply::Failed))
    }

    /// Halves `part` until it is no longer blocked or cannot be split, and proposes that prefix.
    /// Returns the proposed statements and their results. Returns `None` if the planner must plan
    /// the rest of the command again, or the collection is gone.
    async fn propose_prefix(
        &mut self,
        context: &OperationContext<'_>,
        planner: &mut LegacyPlanner,
        part: WriteCommand,
    ) -> Result<Option<(WriteCommand, WriteReply)>, Error> {
        let (database, mut command) = (context.database, Command::Write(part));
        let position = self.reply.as_ref().map_or(0, |it| it.results.len());
        let reply = loop {
            let term = self.unconfirmed.term();
            let on_lock = OnLock::Return { term };
            let outcome = attempt(database, &command, Some(context), on_lock).await?;
            let mut unconfirmed = std::mem::take(&mut self.unconfirmed);
            if let Attempt::Applied(reply) = outcome {
                // Below feature level 9 the leader rejects the command without a log entry, so no
                // commit has confirmed the snapshot.
                if matches!(reply, Reply::Failed(CommandError::CollectionGone { .. })) {
                    unconfirmed.confirm(database).await?;
                }
                break reply;
            }
            unconfirmed.confirm(database).await?;
            let Command::Write(part) = &mut command else {
                unreachable!("it was built as a write");
            };
            match part.split() {
                None => {
                    // A statement with candidates may be a later part of a statement that has
                    // begun, so it cannot be planned again.
                    if !has_candidates(&part.statements[0].operation)
                        && planner.require_search(position)
                    {
                        return Ok(None);
                    }
                    let reply =
                        propose_blocked(database, &command, Some(context), self.writer).await?;
                    if matches!(&reply, Reply::Write(it) if is_stale(&it.results)) {
                        let candidates = WriteSet::of(&command).documents;
                        self.writer.reserve(&candidates, Reservation::Tentative);
                    }
                    break reply;
                }
                Some(Split::Narrowed) => {}
                Some(rest) => self.remaining.push(rest),
            }
        };
        let Command::Write(part) = command else {
            unreachable!("it was built as a write");
        };
        match reply {
            Reply::Write(reply) => Ok(Some((part, reply))),
            Reply::Failed(error @ CommandError::CollectionGone { .. }) => {
                self.gone = Some(error);
                Ok(None)
            }
            Reply::Failed(error) => Err(error.into()),
            other => Err(unexpected(&other)),
        }
    }
}

fn is_stale(results: &[(i32, StatementResult)]) -> bool {
    matches!(results.first(), Some((_, StatementResult::Stale)))
}

fn has_candidates(operation: &Operation) -> bool {
    match operation {
        Operation::Insert { .. } => false,
        Operation::Update { candidates, .. } | Operation::Delete { candidates, .. } => {
            !candidates.is_empty()
        }
    }
}

fn add_counts(result: &mut StatementResult, earlier: &StatementResult) {
    use StatementResult::{Deleted, Suspended, Updated};
    match (result, earlier) {
        (
            Updated {
                matched, modified, ..
            },
            Updated {
                matched: matched_before,
                modified: modified_before,
                ..
            },
        ) => {
            *matched += matched_before;
            *modified += modified_before;
        }
        (Suspended { done, .. }, _) => add_counts(done, earlier),
        (Deleted { n, .. }, Deleted { n: before, .. }) => *n += before,
        _ => {}
    }
}
