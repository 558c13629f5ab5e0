//! Subjects the compilation of a client's pattern to its operation's time limit and memory budget.
//!
//! Applying a log entry is exempt, also when a transaction applies it to its private view:
//! [`document::work`] bounds that work, and its errors must be the same on every member.

use std::sync::Arc;

use document::{DocumentError, work};

use crate::interruption;
use crate::resources::{self, MemoryPool, MemoryShare};

/// The maximum size of a program that counts as small. Each operation may compile a few small
/// programs without being charged for their memory.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// The memory reservation of one pattern, held from the start of its compilation.
#[derive(Debug)]
pub(super) struct Admission {
    /// The pool that is charged; `None` if the pattern is not charged.
    pool: Option<Arc<MemoryPool>>,
    share: MemoryShare,
}

impl Admission {
    /// Call before a compilation that will take `steps`. Fails if the operation has been
    /// interrupted.
    pub fn begin(steps: usize) -> Result<Admission, DocumentError> {
        let pool = resources::current_pool().filter(|_| !work::is_metered());
        if pool.is_some() {
            interruption::count(steps)?;
        }
        Ok(Admission::in_pool(pool))
    }

    fn in_pool(pool: Option<Arc<MemoryPool>>) -> Admission {
        Admission {
            share: MemoryShare::new(pool.clone(), usize::MAX),
            pool,
        }
    }

    /// Whether the pattern is subject to an operation's limits.
    pub fn is_limited(&self) -> bool {
        self.pool.is_some()
    }

    /// Charges the memory that the next phase of the compilation needs. May wait for it.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), DocumentError> {
        if bytes > SMALL_BYTES_MAX {
            self.share.require(bytes)?;
        }
        Ok(())
    }

    /// Replaces the charge for compiling with the size of the compiled program, which stays charged
    /// until the result is dropped.
    pub fn finish(mut self, program_bytes: usize) -> Result<Admission, DocumentError> {
        if self.is_limited() && program_bytes <= SMALL_BYTES_MAX && resources::take_free_pattern() {
            return Ok(Admission::in_pool(None));
        }
        self.share.count(program_bytes);
        self.share.cover()?;
        Ok(self)
    }

    /// A new, empty `MemoryShare` in the same pool, for further memory that the pattern needs.
    pub fn share(&self) -> MemoryShare {
        MemoryShare::new(self.pool.clone(), usize::MAX)
    }
}
