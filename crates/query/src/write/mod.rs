//! From a client's write to commands that name their documents, on the leader. `state_machine`
//! evaluates those: on the leader or, below feature level 9, in apply.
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
//! Commands name the documents they may touch. Inserts and statements that name their `_id`s need
//! no read. For others the documents are searched in a snapshot that shows the effects of all
//! earlier commands of this write, and named as candidates; evaluation tests the filter on each.
//!
//! # Which statements share a command
//!
//! A command costs a round of the log, and a search a round of confirmations, so as many statements
//! as possible are searched side by side on one snapshot and proposed together. They are still
//! applied one after the other. What can go wrong is only that a statement would have found
//! something else if it had been searched after the one before it was applied:
//!
//! - An earlier statement makes *more* documents match: it inserts or upserts one (the same upsert
//!   twice), or changes a field that the filter asks for. A statement without candidates would then
//!   report no match, or insert a second document; one that changes all matches would miss some.
//! - An earlier statement changes the *order* of a sorted search, or of the index in which a
//!   statement looks for its first match.
//! - An earlier statement takes *all* candidates away. Evaluation notices that
//!   ([`StatementResult::Stale`]), and an ordered command ends there; in an unordered one the
//!   statement would come after later ones.
//!
//! In each of these cases the statement waits for the next command and its newer snapshot.
//! `pending` decides it: for the paths that the filters of the write fix to a value (`{k: 5}`, `{k:
//! {$in: [5, 6]}}`) it keeps which values each document that was found, changed or put in may have
//! there after the statements so far. A value that depends on the old document (`$inc`, pipelines)
//! counts as any. If one of the fixed conditions of a filter holds for no such document besides its
//! own candidates, then nothing more can match. A filter that fixes nothing may follow updates of
//! other fields, and deletions. A statement that is the first of its command is never in doubt, so
//! a write always gets on.
//!
//! What remains is what one search alone is open to as well. Other clients write between snapshot
//! and application: candidates that no longer match are passed over, and if none is left the
//! statement is searched for again; a new match may be missed, as if that client had come later. An
//! upsert that finds its document put in by another meanwhile runs into the unique index and is
//! searched for again. Duplicates, validators and errors of expressions are judged when the command
//! runs, in the order of the statements.
//!
//! A *claim*, which changes the first match in a sort order, misses nothing: its command carries the
//! sort and the snapshot's position, and evaluation also ranks the documents written since.
//!
//! Retryable writes keep their statement ids whatever command they go in, and every statement is
//! proposed, also one without a match: a retry has to reach the session's record. A command may
//! answer fewer statements than it holds; the others are planned again.
//!
//! [`StatementResult::Stale`]: state_machine::StatementResult::Stale

mod assembly;
mod chunks;
mod claims;
mod field_changes;
mod first_matches;
mod identity;
mod moved;
mod outcome;
mod pending;
mod planner;
mod request;
mod statement;

pub use outcome::{StatementOutcome, WriteOutcome};
pub use planner::{Environment, Step, WritePlanner};
pub use request::{
    BulkStatement, DeleteStatement, FindAndModifyOperation, FindAndModifyRequest, InsertRequest,
    UpdateStatement, WriteOptions,
};
