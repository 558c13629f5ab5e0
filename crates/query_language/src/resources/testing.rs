//! An [`Overdraft`] for tests that never blocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use document::{DocumentError, ErrorKind};

use super::{MemoryPool, OperationMemory, Overdraft, Permit};

/// Grants or refuses every request for the permit.
pub(crate) struct FixedOverdraft {
    pool: Arc<MemoryPool>,
    grants: bool,
    /// Counts the live permits: each one holds a clone.
    permits: Arc<()>,
    requests: AtomicUsize,
}

impl FixedOverdraft {
    pub fn new(pool_bytes: usize, grants: bool) -> Arc<FixedOverdraft> {
        Arc::new(FixedOverdraft {
            pool: MemoryPool::new(pool_bytes),
            grants,
            permits: Arc::default(),
            requests: AtomicUsize::new(0),
        })
    }

    /// Runs `work` as one operation.
    pub fn operation<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        OperationMemory::new(self.clone()).during(work)
    }

    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    pub fn permits(&self) -> usize {
        Arc::strong_count(&self.permits) - 1
    }
}

impl Overdraft for FixedOverdraft {
    fn pool(&self) -> &Arc<MemoryPool> {
        &self.pool
    }

    fn acquire(&self) -> Result<Option<Permit>, DocumentError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if !self.grants {
            return Err(DocumentError::new(ErrorKind::ExceededMemoryLimit, "busy"));
        }
        Ok(Some(Box::new(Arc::clone(&self.permits))))
    }
}
