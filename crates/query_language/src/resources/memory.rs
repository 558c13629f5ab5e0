//! Shared memory accounting for sorts and groups.
//!
//! Together these stages hold no more than the pool's size, except that each is guaranteed
//! [`SHARE_BYTES_FREE`] so that it can make progress. A stage that is denied memory spills to disk
//! or fails. It never waits, because the holders of the memory may themselves be waiting for a
//! client. Stages that can spill therefore leave a quarter of the pool to those that cannot.
//!
//! Only [`MemoryShare::require`] and `MemoryShare::cover` may wait. They are for memory that cannot
//! spill, such as a single value that exceeds the whole pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use document::{DocumentError, ErrorKind};

use super::operation;
use crate::thread_scope;

/// The bytes that a stage may hold even if the pool is exhausted.
pub const SHARE_BYTES_FREE: usize = 1 << 20;
/// Reservations are rounded up to a multiple of this size, or to a power of two if they are
/// smaller.
const STEP_BYTES: usize = 256 << 10;

/// The net bytes that this thread has charged to pools, wrapping.
pub(super) fn charged_on_thread() -> usize {
    thread_scope::with(|scope| scope.charged_bytes.get())
}

/// The memory pool shared by all stages on a node.
#[derive(Debug)]
pub struct MemoryPool {
    bytes_max: usize,
    held: AtomicUsize,
}

/// How a consumer reacts when it is denied memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// The consumer spills to disk.
    MaySpill,
    /// The consumer continues without the memory, only more slowly.
    Optional,
    /// The consumer fails.
    Memory,
}

impl MemoryPool {
    /// A pool of `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Arc<MemoryPool> {
        Arc::new(MemoryPool {
            bytes_max,
            held: AtomicUsize::new(0),
        })
    }

    /// The level up to which a consumer with this need may fill the pool.
    fn limit(&self, need: Need) -> usize {
        match need {
            Need::MaySpill | Need::Optional => self.bytes_max - self.bytes_max / 4,
            Need::Memory => self.bytes_max,
        }
    }

    /// Runs `work` and returns the net change of pool memory that it caused on this thread. This
    /// attributes the memory of all stages of a pipeline to the cursor that drives it.
    pub fn measure<T>(work: impl FnOnce() -> T) -> (T, isize) {
        let before = charged_on_thread();
        let result = work();
        (
            result,
            charged_on_thread().wrapping_sub(before).cast_signed(),
        )
    }

    /// The bytes currently reserved.
    pub fn held_bytes(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    /// Whether reservations exceed the pool's size.
    pub fn is_overdrawn(&self) -> bool {
        self.held_bytes() > self.bytes_max
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }
}

/// The memory reservation of one stage or other consumer; released when dropped.
#[derive(Debug)]
pub struct MemoryShare {
    pool: Option<Arc<MemoryPool>>,
    bytes_max: usize,
    need: Need,
    counted: usize,
    /// The bytes of `counted` that [`MemoryShare::cover`] has already approved.
    covered: usize,
}

impl MemoryShare {
    /// A share of at most `bytes_max`, charged to `pool` if there is one.
    pub fn new(pool: Option<Arc<MemoryPool>>, bytes_max: usize) -> MemoryShare {
        MemoryShare {
            pool,
            bytes_max,
            need: Need::Memory,
            counted: 0,
            covered: 0,
        }
    }

    /// A share without a limit of its own, in the pool of the operation on this thread.
    pub fn of_operation() -> MemoryShare {
        MemoryShare::new(operation::current_pool(), usize::MAX)
    }

    /// Sets how the share's consumer reacts to a denial.
    pub(crate) fn with_need(mut self, need: Need) -> MemoryShare {
        self.need = need;
        self
    }

    /// A share without a pool or a limit.
    pub(crate) fn unlimited() -> MemoryShare {
        MemoryShare::new(None, usize::MAX)
    }

    /// The error for a `stage` that was denied `bytes` and cannot spill.
    pub(crate) fn refusal(&self, stage: &str, bytes: usize) -> DocumentError {
        let why = if bytes > self.bytes_max {
            format!(
                "{stage} exceeded memory limit of {} bytes, but did not opt in to external sorting.",
                self.bytes_max
            )
        } else if let Some(pool) = self
            .pool
            .as_ref()
            .filter(|pool| round_up(bytes) > pool.bytes_max)
        {
            format!(
                "{stage} needs more than this node's {} bytes of query memory. Set allowDiskUse, \
                 or raise the memory budget",
                pool.bytes_max
            )
        } else {
            format!(
                "{stage} ran out of memory: other sorts and groups are using this node's query \
                 memory. Try again, or set allowDiskUse"
            )
        };
        DocumentError::new(ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed, why)
    }

    /// Tries to resize the reservation to `bytes` in total, and returns whether that is allowed.
    pub fn hold(&mut self, bytes: usize) -> bool {
        let Some(pool) = &self.pool else {
            return bytes <= self.bytes_max;
        };
        let wanted = round_up(bytes);
        if wanted == self.counted {
            return bytes <= self.bytes_max;
        }
        if wanted <= self.counted {
            pool.held
                .fetch_sub(self.counted - wanted, Ordering::Relaxed);
            self.set_counted(wanted);
            return bytes <= self.bytes_max;
        }
        let more = wanted - self.counted;
        let is_guaranteed =
            wanted <= SHARE_BYTES_FREE && (self.need != Need::Optional || operation::is_small());
        let granted = pool
            .held
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |held| {
                let is_free = is_guaranteed || held + more <= pool.limit(self.need);
                is_free.then_some(held + more)
            });
        if granted.is_ok() {
            self.set_counted(wanted);
        }
        granted.is_ok() && bytes <= self.bytes_max
    }
}

impl MemoryShare {
    /// Sets the reservation to `bytes`, ignoring all limits.
    pub fn count(&mut self, bytes: usize) {
        if let Some(pool) = self.pool.as_ref().filter(|_| bytes != self.counted) {
            pool.held.fetch_sub(self.counted, Ordering::Relaxed);
            pool.held.fetch_add(bytes, Ordering::Relaxed);
            self.set_counted(bytes);
        }
    }

    /// Sets the reservation to `bytes` that cannot spill. If it has grown and the pool is
    /// overdrawn, blocks until the operation is allowed to exceed the pool.
    pub fn require(&mut self, bytes: usize) -> Result<(), DocumentError> {
        self.count(round_up(bytes));
        self.cover()
    }

    /// Like [`MemoryShare::require`], for a consumer that cannot fail. After one denial, its memory
    /// is only counted.
    pub fn insist(&mut self, bytes: usize) {
        self.count(round_up(bytes));
        if self.covered != usize::MAX && self.cover().is_err() {
            self.covered = usize::MAX;
        }
    }

    /// The size to which this share can grow before a quarter of the pool is in use.
    pub fn spare_bytes(&self) -> usize {
        self.pool.as_ref().map_or(usize::MAX, |pool| {
            (pool.bytes_max / 4 + self.counted).saturating_sub(pool.held_bytes())
        })
    }

    /// Like [`MemoryShare::require`], but returns false instead of blocking.
    pub(crate) fn try_require(&mut self, bytes: usize) -> bool {
        self.count(round_up(bytes));
        let is_granted = !self.has_grown_beyond_pool() || operation::may_overdraw(self.counted);
        if is_granted {
            self.covered = self.counted;
        }
        is_granted
    }

    /// The waiting half of [`MemoryShare::require`], for bytes that are already counted. Call it
    /// after a successful [`MemoryShare::hold`] too: `hold` grants every stage a little memory even
    /// from a full pool, and a `$facet` can have any number of stages.
    pub(crate) fn cover(&mut self) -> Result<(), DocumentError> {
        if self.has_grown_beyond_pool() {
            operation::overdraw(self.counted)?;
        }
        self.covered = self.counted;
        Ok(())
    }

    fn has_grown_beyond_pool(&self) -> bool {
        self.counted > self.covered && self.pool.as_ref().is_some_and(|it| it.is_overdrawn())
    }

    /// Whether `more` bytes would exceed the part of the pool that this share may use.
    pub(crate) fn is_pool_short_of(&self, more: usize) -> bool {
        self.pool
            .as_ref()
            .is_some_and(|pool| pool.held_bytes() + more > pool.limit(self.need))
    }

    fn set_counted(&mut self, bytes: usize) {
        let others = charged_on_thread().wrapping_sub(self.counted);
        thread_scope::with(|scope| scope.charged_bytes.set(others.wrapping_add(bytes)));
        self.counted = bytes;
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.count(0);
    }
}

/// Rounds a reservation up, so that the shared counter is rarely updated. Small reservations are
/// rounded finely, so that thousands of idle cursors with a small sort do not exhaust the pool.
fn round_up(bytes: usize) -> usize {
    match bytes {
        0 => 0,
        1..STEP_BYTES => bytes.next_power_of_two(),
        _ => bytes.next_multiple_of(STEP_BYTES),
    }
}

/// Keeps `held` alive until the iterator is dropped.
pub(crate) fn holding<H, I: Iterator>(held: H, items: I) -> impl Iterator<Item = I::Item> {
    items.inspect(move |_| {
        let _held = &held;
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn shares_are_bounded_by_the_pool_and_released_on_drop() {
        let pool = MemoryPool::new(10 * MIB);
        let share = || MemoryShare::new(Some(Arc::clone(&pool)), 8 * MIB);
        let (mut one, mut other) = (share(), share());
        assert!(one.hold(8 * MIB) && !one.hold(8 * MIB + 1));
        assert!(other.hold(MIB));
        let held = pool.held_bytes();
        assert!(!other.hold(3 * MIB));
        assert_eq!(pool.held_bytes(), held);
        drop(one);
        assert!(other.hold(3 * MIB));
        assert_eq!(pool.held_bytes(), 3 * MIB);
        assert!(other.hold(0));
        assert_eq!(pool.held_bytes(), 0);
    }

    #[test]
    fn the_guaranteed_minimum_is_granted_from_an_exhausted_pool() {
        let pool = MemoryPool::new(MIB);
        let mut all = MemoryShare::new(Some(Arc::clone(&pool)), MIB);
        assert!(all.hold(MIB));
        let mut late = MemoryShare::new(Some(Arc::clone(&pool)), MIB);
        assert!(late.hold(SHARE_BYTES_FREE));
        assert_eq!(pool.held_bytes(), MIB + SHARE_BYTES_FREE);
        drop((all, late));
        assert_eq!(pool.held_bytes(), 0);
    }

    #[test]
    fn a_share_that_insists_waits_once_and_stays_counted() {
        let overdraft = crate::resources::testing::FixedOverdraft::new(8 * MIB, false);
        overdraft.operation(|| {
            let mut share = MemoryShare::of_operation();
            share.insist(MIB);
            assert_eq!(share.spare_bytes(), 2 * MIB);
            assert_eq!(MemoryShare::of_operation().spare_bytes(), MIB);
            (9..12).for_each(|mib| share.insist(mib * MIB));
            assert_eq!(share.pool.as_ref().unwrap().held_bytes(), 11 * MIB);
        });
        assert_eq!(overdraft.requests(), 1);
    }

    #[test]
    fn without_a_pool_only_the_limit_of_the_share_applies() {
        let mut share = MemoryShare::new(None, 100);
        assert!(share.hold(100) && !share.hold(101) && share.hold(1));
    }
}
