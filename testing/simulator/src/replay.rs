//! Serial replay: generated statements and strict transactions run concurrently, and are then
//! executed again, one at a time and in log order, on a model without indexes or plans.
//!
//! A [`Generator`] makes the operations. The caller runs them and records a [`History`], which
//! [`check`] judges. Neither knows the simulator or the contents of log entries: the order comes
//! from change events, and each write stores its operation's number in [`MARKER`]. That also
//! resolves unknown outcomes.
//!
//! An operation's *window* is the part of the log between its start and its reply. The rules are:
//!
//! - A transaction that changes something gives the same replies and changes when all of it is
//!   executed at its commit. So does a single-document write, at its change.
//! - Any other operation, even an aborted transaction, gives its replies in one state of its window.
//! - An unsorted upsert outside a transaction may insert if any state of its window had no match.
//! - A multi-document write outside a transaction is not atomic. Each document matches when it is
//!   changed, is changed once and is counted, and none that matches throughout the window is missed.
//! - Each statement of an ordered bulk is a separate operation. Its changes and its window lie between
//!   the changes of the earlier statements and those of the later ones.
//! - Every change belongs to an operation and lies in its window, no state violates a unique index,
//!   and the final states are equal.
//!
//! The model shares the evaluation of filters, updates and sort keys with the product. It does not
//! check the order of unsorted results, the text of errors, or why DDL statements fail.

mod deletes;
mod execution;
mod generator;
mod history;
mod model;
mod serial;
mod values;

#[cfg(test)]
mod tests;

pub use generator::Generator;
pub use history::{
    Action, Ddl, Event, EventKind, History, Image, MARKER, Modify, Mutation, Operation, Position,
    Read, Record, Reply, Scope, Statement,
};
pub use serial::{Coverage, check};
