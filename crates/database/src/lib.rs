//! The protocol-independent database layer over one [`node::Node`]: the write path, read points,
//! transactions, change streams, cursors, TTL deletion, index builds, `$out` and `$merge`, spilling
//! and backups.
//!
//! A caller describes one operation in an [`OperationContext`], passes it to a function of
//! [`write_path`], [`read_point`], [`transactions`], [`catalog`], [`index_build`] or
//! [`change_streams`], and gets a result or an [`Error`]. Clocks, timers, tasks and blocking come
//! from the injected [`Executor`], so the server, the embedded library and the simulator all run
//! this same code.
//!
//! Knows nothing of connections, messages, command names, users or error labels. An error in a
//! transaction aborts it only if it is a write conflict; aborting on others is the caller's policy.
//!
//! `Database` has no public field; the server uses `Database::node` only for membership, peer
//! requests, compaction and diagnostics, which a rule checks. `requests/src/failure.rs` maps errors
//! to MongoDB's codes and labels.
//!
//! # Read path
//!
//! 1. `read_point` requests a read index; a follower forwards the request, and `local` reads skip
//!    it.
//! 2. Once it has committed an entry in its term, the leader confirms its leadership with one
//!    quorum round for all waiting reads. Within a tick, later rounds ask only the fastest quorum.
//!    Under CPU contention, the round travels with the next write batch. A sole voter confirms
//!    locally. A leader that has applied its commit index runs the query during the round, and
//!    holds back the reply until the round succeeds (`early_read`).
//! 3. When that index is applied, `query` chooses a plan on a snapshot (`planner/choice.rs`), tests
//!    the filter on each document unless the index keys decide it, and streams raw BSON. A cursor
//!    keeps its snapshot, so later batches show the same state. A query starts on the connection's
//!    worker thread, and hands that thread's other tasks off after 0.5 ms (`hand_off`). A plain
//!    find by `_id` is not planned (`query/src/find/by_id.rs`).
//!
//! In steps 2 and 3, a query of one stored collection needs only the entries that it could see
//! ([`read_point::ReadScope`]). Its result is the same as at the read index, so it is linearizable.
//!
//! A snapshot read leases its version (`state_machine/src/reader/versions.rs`), and asks the other
//! members to do the same (`snapshot_leases.rs`).
#![forbid(unsafe_code)]

mod admission;
mod backups;
pub mod capped;
pub mod catalog;
pub mod change_streams;
pub mod cluster_time;
mod concerns;
pub mod containment;
mod context;
pub mod cursors;
mod definition_size;
pub mod early_read;
mod error;
pub mod fsync_lock;
pub mod index_build;
pub mod index_changes;
mod instance;
pub mod limits;
mod overdraft;
mod pacing;
pub mod pipeline_output;
pub mod proposals;
mod queue;
pub mod read_point;
mod runtime;
pub mod search;
pub mod search_definitions;
pub mod snapshot_leases;
pub mod spill;
pub mod spool;
mod supervision;
mod temporary;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests_bulks;
#[cfg(test)]
mod tests_cluster;
#[cfg(test)]
mod tests_concurrent_ddl;
#[cfg(test)]
mod tests_generated_values;
#[cfg(test)]
mod tests_held_apply;
#[cfg(test)]
mod tests_large_commits;
#[cfg(test)]
mod tests_waiting_proposals;
pub mod time_series;
mod tokio_executor;
pub mod topology;
pub mod transactions;
pub mod ttl;
pub mod values;
mod write;
pub mod write_path;

pub use backups::Backups;
pub use concerns::{Acknowledgement, ReadConcern, ReadLevel, VERIFIED, WriteConcern};
pub use context::{Caller, ClientId, OperationContext, Principal, Uninterrupted, query_context};
pub use error::{Error, ErrorKind, MissingTransaction, Resource, Retry};
pub use instance::{Config, Database};
pub use runtime::{BoxFuture, Elapsed, Executor, Runtime, block_on};
pub use supervision::{Leftover, leftovers};
pub use tokio_executor::{TokioExecutor, hand_off, wall_ms};
