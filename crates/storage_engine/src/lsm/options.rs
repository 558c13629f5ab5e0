//! The settings and callbacks of an engine on disk.

use crate::engine::{TableFormat, Version};
use crate::lsm::compaction::picker::CompactionOptions;
use crate::{OnFull, StorageFault};

/// The configuration of an [`crate::LsmEngine`].
pub struct Options {
    /// The memtable size at which `wants_rotation` returns true.
    pub memtable_bytes: u64,
    /// The capacity of the block cache, which is allocated on demand.
    pub cache_bytes: u64,
    /// The number of tables in level 0 that triggers a compaction.
    pub level_0_tables_max: u8,
    /// The target size of the tables that compaction writes. It grows once the tree is large.
    pub table_bytes: u64,
    /// Disables flushes, compactions and verification. No file in the directory is modified.
    pub read_only: bool,
    /// Called after the format of new files is chosen, and before they are written.
    pub before_write: crate::BeforeWrite,
    /// Called on the flush thread before a flush is installed, with the new durable version.
    /// External state that belongs to that version must be on disk when this returns.
    pub on_flushing: Box<dyn Fn(Version) + Send + Sync>,
    /// Called on the flush thread after each flush with the new durable version.
    pub on_flushed: Box<dyn Fn(Version) + Send + Sync>,
    /// Called once, at the first fault: of a read, a flush, a compaction, or of the verification of
    /// all tables that follows each start. Nothing becomes durable after that.
    pub on_fault: Box<dyn Fn(StorageFault) + Send + Sync>,
    /// Called when a flush finds the disk full, and with `None` once a flush succeeds again. No
    /// data is lost meanwhile, but sealed memtables accumulate.
    pub on_full: OnFull,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            memtable_bytes: 8 << 20,
            cache_bytes: 32 << 20,
            level_0_tables_max: 6,
            table_bytes: 16 << 20,
            read_only: false,
            before_write: Box::new(|| Ok(())),
            on_flushing: Box::new(|_| {}),
            on_flushed: Box::new(|_| {}),
            on_fault: Box::new(|_| {}),
            on_full: Box::new(|_| {}),
        }
    }
}

impl Options {
    pub(crate) fn compaction(&self, format: TableFormat) -> CompactionOptions {
        CompactionOptions {
            level_0_trigger: usize::from(self.level_0_tables_max).max(1),
            table_bytes: self.table_bytes,
            format,
            saves_space: false,
        }
    }
}
