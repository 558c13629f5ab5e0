//! Batch sizes for indexing, scaled to the memory limit. All sizes reach their maximum at a limit
//! of 16 MiB and shrink below it, so that a batch cannot overshoot a small limit by much.

/// The analysis of a larger document can exceed the memory limit by itself, so a step has at most one.
pub(crate) const LARGE_DOCUMENT_BYTES: usize = 256 << 10;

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

    /// The number of documents added to a graph under one write lock, which blocks searches for a
    /// few milliseconds.
    pub fn vectors_per_lock(self) -> usize {
        self.scale.min(8)
    }

    pub fn vectors_per_step(self) -> usize {
        self.vectors_per_lock() * 8
    }

    /// For segments. The memory for analysis usually ends a step sooner.
    pub fn documents_per_step(self) -> usize {
        self.scale.pow(3).max(8)
    }

    /// The longest backlog that a text search evaluates from its snapshot, instead of waiting for
    /// the thread that is indexing.
    pub fn pending_documents(self) -> usize {
        self.scale * 4
    }

    /// The number of recent changes that a backlog keeps. Searches at older snapshots, such as
    /// those of long transactions, read the change history instead.
    pub fn recent_changes(self) -> usize {
        self.scale * 16
    }
}
