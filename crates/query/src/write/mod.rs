//! Executes a client's write on the leader: parses each statement, finds its documents, and has
//! `state_machine` evaluate it on them.
//!
//! A [`WritePlanner`] is a pure state machine that its caller drives:
//!
//! ```text
//! loop {
//!     match planner.next(&mut environment)? {
//!         Step::NeedSnapshot => planner.snapshot(&a snapshot, taken now),
//!         Step::Evaluate => {
//!             writer.evaluate(planner.header(now), …, |it| planner.evaluate(it, …))?;
//!             planner.applied(the reply to that entry)?
//!         }
//!         Step::Propose(command) => planner.applied(the reply to the command)?,  below level 9
//!         Step::Finished => break planner.outcome(),
//!     }
//! }
//! ```
//!
//! Inserts and statements that list their `_id`s (*direct* statements) need no search. Any other
//! statement is searched in the applied state. Its matches are *candidates*: evaluation tests the
//! filter again on the latest version of each. If none is left, the statement is *stale*, and is
//! searched again. A new match may be missed, as if its client had written later; in an ordered write,
//! evaluation rules that out for every statement that follows another. An upsert whose document
//! another client has inserted meanwhile fails on the unique index and is searched again.
//!
//! A *claim* is a statement that changes the first match in a sort order. It never misses a new
//! match, because evaluation also ranks the documents that were written since its search.
//!
//! Retryable writes keep their statement ids across entries. Every statement is proposed, even
//! without a match, because a retry must be answered from the session's record of the first
//! attempt. A reply may have fewer results than its entry has statements; the others stay open.

mod moved;
mod outcome;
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
