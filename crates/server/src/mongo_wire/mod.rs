//! The MongoDB wire protocol: frames, connections, commands, cursors, and how errors and topology
//! are told to drivers.
//!
//! `frame` → `connection` → `dispatch` → one file per command in `commands` → `read_point` or
//! `write_path` → the node. Knows MongoDB's names, numbers and labels; what a filter or an update
//! means is `document`'s, what is applied is `state_machine`'s. Follows the facts about drivers
//! collected from their specifications.

pub(crate) mod activity;
mod backups;
mod batches;
mod budget;
pub(crate) mod change_streams;
mod claim_queue;
mod clients;
mod cluster_status;
mod commands;
mod concern_defaults;
mod connection;
mod connection_limit;
pub(crate) mod containment;
mod control;
mod cursor_budget;
mod cursors;
mod dispatch;
mod elections;
mod encryption;
mod ended_command;
mod excerpt;
mod fail_point;
mod failure;
mod fsync_lock;
mod large_reads;
mod latencies;
mod limits;
mod member_collections;
mod member_status;
pub(crate) mod memory_use;
mod message_io;
mod operation;
mod oplog;
mod profiler;
mod queue;
mod read_point;
mod request;
mod security;
mod server;
mod slow_log;
pub(crate) mod space_report;
mod spill;
mod spool;
mod system_version;
mod topology;
pub(crate) mod transactions;
pub(crate) mod ttl;
mod values;
mod write_concern;
mod write_path;

#[cfg(test)]
pub(crate) mod tests;

pub(crate) use cluster_status::answer_members;
pub use commands::{DryRunCollection, DryRunError, RefusedOption, refused_options};
pub(crate) use read_point::read_index;
pub(crate) use server::{Counters, Server};
