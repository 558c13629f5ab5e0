//! Turns the statements of a write into log entries, on the leader.
//!
//! The log carries results, not statements: inserts, deltas and deletes, with a digest of each
//! document that was read. **The leader predicts, and apply decides.** Filters, updates and
//! validators run here, once, on the documents as the entries in flight are expected to leave them.
//! Every member's apply (`state_machine`) checks the digests, and stops at the first that differs.
//! A wrong prediction therefore costs another evaluation, and never gives a wrong result.
//!
//! This crate has no clock, thread or network. Only a search without latches waits here, for query
//! memory. Every other wait is the caller's, in the loop of `database/src/write/retry.rs`:
//!
//! ```text
//! match planner.next(&mut environment)? {
//!     Step::NeedSnapshot => planner.snapshot(&a snapshot, taken now),
//!     Step::Evaluate => match planner.evaluate(&mut writer, …)? {
//!         Evaluation::Busy(key) | Evaluation::Held(key) => wait, and evaluate again,
//!         Evaluation::Ready(entry) => submit it, and pass its reply to planner.applied,
//!     },
//!     Step::Finished => planner.outcome(),
//! }
//! ```
//!
//! The only functions that the caller passes in are leaves: they read the clock, draw an ObjectId,
//! poll for an interrupt, wake a task, or put an encoded entry into the node's queue.
//!
//! # An `updateOne`
//!
//! 1. **Parse and search** (`statement`, `planner`). A *direct* statement lists its `_id`s and needs
//!    no search. Any other is searched in a snapshot, and its matches are *candidates*. The snapshot
//!    needs no read index: the entry is proposed for that term only, so its commit confirms the
//!    leadership.
//! 2. **Latch and evaluate** (`locks`, `evaluate`). The [`Writer`] latches a candidate, reads its
//!    latest version, applied or pending, and tests the filter again. If no candidate matches, the
//!    statement is *stale*, and is searched again. A new match may be missed, as if its client had
//!    written later. An upsert that loses a race on a unique index is searched again too.
//! 3. **Submit.** [`Evaluated::submit`] registers the new version and queues the entry under one
//!    lock, so [`PendingWrites`] has the order of the log. The latch is released now, not at
//!    commit, so writes of one document are pipelined.
//! 4. **Replicate.** The node batches proposals, and syncs its WAL in parallel with the followers.
//!    The entry is committed once a majority has it on disk.
//! 5. **Apply** checks the digests, updates documents and indexes, and records the session's result.
//!    A digest differs if an earlier entry was lost, hit a unique index or evicted the document, and
//!    after a commit or a TTL deletion. The statement then returns to step 2.
//! 6. **Reply** ([`Outcomes::resolve`]). The reply to an evaluation comes from its applied entry,
//!    even if that changes nothing, so none rests on a pending version that is later lost.
//!
//! If the leader dies, the driver retries on the next one with the same `(lsid, txnNumber)`. If the
//! entry has survived, the retry is answered from the record of step 5. That is why a retryable
//! statement is proposed even without a match, and keeps its id across entries.
//!
//! A *claim* changes the first match in a sort order, so it must not miss a new match. A [`Watch`]
//! collects the writes that are proposed after its snapshot, and `evaluate/claim.rs` ranks their
//! documents too. A claim that is stale repeatedly pauses the collection's other writers.
//!
//! # A bulk
//!
//! The statements of a [`Bulk`] are parsed, searched and evaluated in turn, and share an entry. A
//! search does not see that entry, so its result is compared with the documents that the entry has
//! written (`evaluate/own_writes.rs`) and, in an ordered write, with those of the watch
//! (`evaluate/early_searches.rs`). The entry ends before a statement for which that is inconclusive,
//! before a document that another writer holds, and at a limit of size or memory. The next entry
//! begins there. Searches that scan are made before the evaluation, so that they hold no latches
//! (`planner/scans.rs`). A statement with many matches proceeds in chunks (`bulk/chunks.rs`).
//!
//! Apply enforces unique indexes and evicts from capped collections. Once that has wasted an
//! evaluation, the leader predicts both (`evaluate/unique_keys.rs`, `evictions.rs`). After other
//! waste the next evaluation is shorter ([`Window`]), so the total work stays linear.
//!
//! # A transaction
//!
//! Until its commit, a transaction exists only in the leader's memory (`database::transactions`).
//!
//! 1. Its first command takes a snapshot at a read index.
//! 2. [`WritePlanner::execute`] evaluates statements as above, but on a private view and without
//!    latches, and applies the results to that view. Auto-increment values are reserved first, by
//!    an entry outside the transaction ([`WritePlanner::draw_numbers`]).
//! 3. Before the reply, the transaction takes the written documents in the lock table
//!    ([`TransactionLocks`]). A write that waits for one precedes later transactions. The table only
//!    orders the waiting: the node's core reports a conflict if a document has changed since the
//!    snapshot, and from then on rejects any proposal that changes it.
//! 4. The commit is one entry with the resulting documents and each statement's change events; a
//!    large one is first stored in parts. [`CommitWrites`] shows it to watches. The log alone decides
//!    the outcome, and the locks are released once that is known.
//! 5. Apply takes all of it or nothing. It rejects a transaction of an earlier term, and conflicts
//!    that the leader could not see, such as unique keys. The session's record answers a retry.
//!
//! # What the caller must ensure
//!
//! Latches, pending versions and predictions affect only speed. These rules affect results:
//!
//! - A watch is complete. It starts before its snapshot, its entry is proposed in the same term, and
//!   every proposal that stores a document registers in [`PendingWrites`].
//! - An interrupted search or evaluation is discarded, because its filter may have missed a match.
//!
//! To avoid deadlocks, a writer releases its latches before it waits for query memory or for a
//! transaction. `invariants.rs` lists what the crate asserts in production.
#![forbid(unsafe_code)]

pub mod bulk;
mod contents;
mod evaluate;
mod invariants;
mod key_hashes;
mod locks;
mod outcome;
mod planner;
mod request;
pub mod statement;

pub use bulk::Bulk;
pub use evaluate::{
    Chain, Evaluated, Evaluation, EvaluationOptions, Evaluator, Outcomes, ParsedChange, Targets,
    Window, WriteHeader, evaluate_in_transaction,
};
pub use locks::{
    CommitWrites, InFlight, LatchKey, LatchProbe, Obstacle, PendingWrites, Reservation,
    TransactionLocks, Watch, Writer,
};
pub use outcome::{StatementOutcome, WriteOutcome};
pub use planner::{Step, WritePlanner};
pub use request::{
    BulkStatement, DeleteStatement, Environment, FindAndModifyOperation, FindAndModifyRequest,
    InsertRequest, UpdateStatement, WriteOptions,
};
