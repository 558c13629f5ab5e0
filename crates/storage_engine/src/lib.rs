//! An LSM tree of versioned keys.
//!
//! A version is the log index of the command that wrote the value. Reads name the version they read
//! as of. Nothing here is durable when `write` returns: the log is. What was sealed by
//! [`Engine::rotate`] becomes durable on the maintenance thread, and [`Engine::durable_version`]
//! tells from where a restart must replay.
//!
//! Assumed of the caller: one writer at a time; versions never go back; keys that are written are 1
//! to 65,535 bytes and never exactly `[0x00]`, which the engine keeps for its durable version;
//! reads name only the versions last given to [`Engine::set_readers`].

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod bulk_loader;
mod checkpoint;
mod engine;
mod engines;
mod fault;
mod files;
mod integrity;
mod lsm;
mod memory;
mod readers;
mod slice;
mod versioned_map;

pub use bulk_loader::BulkLoader;
pub use checkpoint::{Checkpoint, CheckpointChunks, CheckpointReceiver, ReceiveError};
pub use engine::{
    Batch, ColumnBlock, ColumnScan, Engine, EngineStats, EntryTest, ForwardScan, Lookup, Piece,
    RangeIterator, TableFormat, Version,
};
pub use engines::{
    BulkLoad, Callbacks, Engines, LsmEngines, OnFault, OnFlushed, OnFlushing, OnFull,
};
pub use fault::StorageFault;
pub use integrity::{VerifiedTables, verify, verify_on};
pub use lsm::{LsmEngine, Options};
pub use memory::MemoryEngine;
pub use readers::Readers;
pub use slice::Slice;
pub use versioned_map::VersionedMap;
