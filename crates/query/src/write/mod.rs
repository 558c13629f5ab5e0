//! Turns a client's write into commands that identify their documents, on the leader.
//! `state_machine` evaluates the commands: on the leader or, below feature level 9, in apply.
//!
//! A [`WritePlanner`] is a pure state machine the server drives:
//!
//! ```text
//! loop {
//!     match planner.next(&mut environment)? {
//!         Step::NeedSnapshot => planner.snapshot(&a linearizable snapshot, taken now),
//!         Step::Propose(command) => planner.applied(the reply to the command)?,
//!         Step::Finished => break planner.outcome(),
//!     }
//! }
//! ```
//!
//! Commands name the documents that they may touch. Inserts and statements that list their `_id`s
//! (*direct* statements) need no read. Any other statement is searched in a snapshot that includes
//! all earlier commands of this write. The command names the matches as *candidates*, and
//! evaluation tests the filter on each again.
//!
//! # Which statements share a command
//!
//! A command costs a replication round, and a snapshot may cost a ReadIndex round, so as many
//! statements as possible are searched on one snapshot and proposed together. They are still
//! applied sequentially. The only hazard is that a statement would have found other documents if it
//! had been searched after its predecessors were applied:
//!
//! - An earlier statement makes *more* documents match: it inserts or upserts one (the same upsert
//!   twice), or changes a field that the filter tests. A statement without candidates would then
//!   report no match, or insert a second document; a multi-document statement would miss some.
//! - An earlier statement changes the *order* of a sorted search, or of the index in which a
//!   statement finds its first match.
//! - An earlier statement invalidates *all* candidates. Evaluation detects that
//!   ([`StatementResult::Stale`]), and an ordered command ends there; in an unordered command the
//!   stale statement would be retried after later statements.
//!
//! In each of these cases the statement is deferred to the next command and its newer snapshot.
//! `pending` detects the cases: for the paths that the write's filters fix to a value (`{k: 5}`,
//! `{k: {$in: [5, 6]}}`), it tracks the values that each found, changed or inserted document may
//! have after the statements so far. A value that depends on the old document (`$inc`, pipelines)
//! is assumed to match anything. A statement can have no new matches if one of its filter's fixed
//! conditions holds for no tracked document except its own candidates. A statement whose filter
//! fixes no path can still share a command with earlier deletions, and updates of other fields. The
//! first statement of a command is never deferred, so a write always makes progress.
//!
//! The remaining races come from other clients that write between the snapshot and apply, and
//! affect even a single statement. Candidates that no longer match are skipped, and if none is left
//! the statement is searched again. A new match may be missed, as if the other client had written
//! later. That would break the order of an ordered write, so there evaluation reports a later
//! statement that misses a match as stale. An upsert whose document another client has inserted
//! meanwhile fails on the unique index and is searched again. Duplicate keys, validators and
//! expression errors are checked when the command runs, in statement order.
//!
//! A *claim* is a statement that changes the first match in a sort order. It never misses a new
//! match: its command carries the sort and the snapshot's log position, and evaluation also ranks
//! the documents written since.
//!
//! Retryable writes keep their statement ids across commands. Every statement is proposed, even
//! without a match, because a retry must be answered from the session's record of the first
//! attempt. A reply may have fewer results than its command has statements; the statements without
//! a result are planned again.
//!
//! [`StatementResult::Stale`]: state_machine::StatementResult::Stale

mod field_changes;
mod generated;
mod moved;
mod outcome;
mod pending;
mod planner;
mod request;
mod restriction;
mod statement;

pub use outcome::{StatementOutcome, WriteOutcome};
pub use planner::{Step, WritePlanner};
pub use request::{
    BulkStatement, DeleteStatement, Environment, FindAndModifyOperation, FindAndModifyRequest,
    InsertRequest, UpdateStatement, WriteOptions,
};
