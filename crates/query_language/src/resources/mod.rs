//! Resources for memory-intensive stages such as sorts and groups: a shared memory pool, and disk
//! space for spilling. This crate opens no files. The caller provides the spill space; without it,
//! a stage that exceeds its memory fails.

mod memory;
mod operation;
#[cfg(test)]
pub(crate) mod testing;
mod transient;

use std::fmt::Debug;
use std::sync::Arc;

use document::DocumentError;

pub use memory::{MemoryPool, MemoryShare, SHARE_BYTES_FREE};
pub(crate) use memory::{Need, holding};
pub(crate) use operation::{Account, current_pool, take_free_pattern};
pub use operation::{LockedWork, OperationMemory, Overdraft, Permit, Shortage, outside_operation};
pub(crate) use transient::{TransientMemory, hold_copy, parsing};

/// The memory limit of one stage.
pub const MEMORY_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Records read back in the order in which they were written.
pub type Records = Box<dyn Iterator<Item = Result<Vec<u8>, DocumentError>> + Send>;

/// The memory pool and spill space of a query. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct QueryResources {
    memory: Option<Arc<MemoryPool>>,
    disk: Option<Arc<dyn SpillSpace>>,
}

impl QueryResources {
    /// Charges memory to `pool`.
    pub fn with_memory(mut self, pool: Arc<MemoryPool>) -> QueryResources {
        self.memory = Some(pool);
        self
    }

    /// Allows spilling to `space`.
    pub fn with_disk(mut self, space: Arc<dyn SpillSpace>) -> QueryResources {
        self.disk = Some(space);
        self
    }

    /// The spill space, if any.
    pub(crate) fn disk(&self) -> Option<&dyn SpillSpace> {
        self.disk.as_deref()
    }

    /// Whether a stage that exceeds its memory limit continues on disk.
    pub fn may_spill(&self) -> bool {
        self.disk.is_some()
    }

    /// The memory limit of one stage.
    pub fn bytes_max(&self) -> usize {
        self.disk()
            .map_or(MEMORY_BYTES_MAX, SpillSpace::memory_bytes_max)
    }

    /// A new, empty memory reservation with the limit of one stage.
    pub fn share(&self) -> MemoryShare {
        self.share_of(self.bytes_max())
    }

    /// A share for memory that only saves time, such as a cache. It leaves room in the pool for the
    /// stages that require memory.
    pub fn optional_share(&self, bytes_max: usize) -> MemoryShare {
        let share = self.share_of(bytes_max.min(self.bytes_max()));
        share.with_need(Need::Optional)
    }

    /// A share with a limit of its own.
    pub(crate) fn share_of(&self, bytes_max: usize) -> MemoryShare {
        MemoryShare::new(self.memory.clone(), bytes_max)
    }
}

/// Provides temporary storage for runs, which are append-only sequences of records.
pub trait SpillSpace: Debug + Send + Sync {
    /// A new, empty run.
    fn begin(&self) -> Result<Box<dyn SpillRun>, DocumentError>;

    /// The bytes that a stage may hold in memory before it spills.
    fn memory_bytes_max(&self) -> usize {
        MEMORY_BYTES_MAX
    }
}

/// An append-only sequence of records. Its space is freed when the run, or its reader, is dropped.
pub trait SpillRun: Send {
    /// Adds a record.
    fn append(&mut self, record: &[u8]) -> Result<(), DocumentError>;
    /// The position that the next record will have.
    fn position(&self) -> u64;
    /// Reads the record at `position`; more records can be appended afterwards.
    fn read_at(&mut self, position: u64) -> Result<Vec<u8>, DocumentError>;
    /// Reads all records from the start.
    fn read(self: Box<Self>) -> Result<Records, DocumentError>;
}
