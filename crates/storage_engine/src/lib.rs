//! An LSM tree of versioned keys.
//!
//! A version is the log index of the command that wrote the value. Each read specifies a version.
//! Data is not durable here when `write` returns; the WAL provides durability. A memtable sealed by
//! [`Engine::rotate`] is flushed in the background, and a restart must replay the WAL after
//! [`Engine::durable_version`].
//!
//! The caller must ensure: one writer at a time; versions never decrease; written keys are 1 to
//! 65,535 bytes and never exactly `[0x00]`, which is reserved for the durable version; reads use
//! only the versions last passed to [`Engine::set_readers`].

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod bulk_loader;
mod checkpoint;
mod derived;
mod engine;
mod engines;
mod fault;
mod files;
mod integrity;
mod lsm;
mod memory;
mod readers;
mod slice;
mod sorted_entries;
mod versioned_map;

pub use bulk_loader::BulkLoader;
pub use checkpoint::{Checkpoint, CheckpointChunks, CheckpointReceiver, ReceiveError};
pub use derived::{Derived, DerivedCache};
pub use engine::{
    Batch, ColumnBlock, ColumnScan, Engine, EngineStats, EntryTest, ForwardScan, Lookup, Piece,
    RangeIterator, Reclaim, SpaceUse, TableFormat, Version,
};
pub use engines::{
    BeforeWrite, BulkLoad, Callbacks, Engines, LsmEngines, OnFault, OnFlushed, OnFlushing, OnFull,
};
pub use fault::StorageFault;
pub use integrity::{VerifiedTables, verify, verify_on};
pub use lsm::{LsmEngine, Options};
pub use memory::MemoryEngine;
pub use readers::Readers;
pub use slice::Slice;
pub use sorted_entries::SortedEntries;
pub use versioned_map::VersionedMap;
