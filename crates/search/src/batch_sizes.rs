//! Batch sizes for indexing, scaled to the memory limit. All sizes reach their maximum at a limit
//! of 16 MiB and shrink below it, so that a batch cannot overshoot a small limit by much.

use crate::index::Index;

const LOCKS_PER_STEP: usize = 8;

#[derive(Clone, Copy)]
pub(crate) struct BatchSizes {
    /// The memory limit in units of 256 KiB, clamped to `1..=64`.
    scale: usize,
}

impl BatchSizes {
    pub fn for_memory(bytes: u64) -> BatchSizes {
        let scale = (bytes >> 18).clamp(1, 64) as usize;
        BatchSizes { scale }
    }

    /// The number of documents indexed under one write lock, which blocks searches for a few
    /// milliseconds.
    pub fn documents_per_lock(self, index: &Index) -> usize {
        match index.definition.vector {
            Some(_) => self.scale.min(8),
            None => self.scale,
        }
    }

    /// The smaller batch used when the write lock was uncontended. It takes about 0.3 ms.
    pub fn documents_per_free_lock(self, index: &Index) -> usize {
        self.documents_per_lock(index).div_ceil(8)
    }

    pub fn documents_per_step(self, index: &Index) -> usize {
        self.documents_per_lock(index) * LOCKS_PER_STEP
    }

    /// The longest backlog that a text search evaluates from its snapshot. A search that finds a
    /// longer one indexes it first, which also saves later searches the work.
    pub fn pending_documents(self) -> usize {
        self.scale * 4
    }

    /// The number of recent changes that a backlog keeps. Searches at older snapshots, such as
    /// those of long transactions, read the change history instead.
    pub fn recent_changes(self) -> usize {
        self.scale * 16
    }
}
