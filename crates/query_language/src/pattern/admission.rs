//! Subjects the compilation of a client's pattern to its operation's time limit and memory budget.
//!
//! Apply is exempt, also where a transaction runs it: [`document::work`] bounds it, and its errors
//! must be the same on every member.

use std::sync::Arc;

use document::{DocumentError, work};

use crate::interruption;
use crate::resources::{self, MemoryPool, MemoryShare};

/// A program up to this size can be one of the few that an operation is not charged for.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// The memory of one pattern, from the start of its compilation.
#[derive(Debug)]
pub(super) struct Admission {
    /// `None` if the pattern is not charged.
    pool: Option<Arc<MemoryPool>>,
    share: MemoryShare,
}

impl Admission {
    /// Call before a compilation of `steps`. Fails if the operation has been interrupted.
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

    /// Charges the compiled program instead, until the result is dropped.
    pub fn finish(mut self, program_bytes: usize) -> Result<Admission, DocumentError> {
        if self.is_limited() && program_bytes <= SMALL_BYTES_MAX && resources::take_free_pattern() {
            return Ok(Admission::in_pool(None));
        }
        self.share.count(program_bytes);
        self.share.cover()?;
        Ok(self)
    }

    /// A share for further memory of the same pattern.
    pub fn share(&self) -> MemoryShare {
        MemoryShare::new(self.pool.clone(), usize::MAX)
    }
}
