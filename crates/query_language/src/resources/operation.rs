//! Admission control for memory that cannot spill, such as the array of one group, when the pool is
//! full.
//!
//! A single query may need more than the whole pool, so one operation at a time may exceed it. That
//! operation holds the [`Permit`]; the others wait for it, or for room in the pool. The holder
//! never waits for memory, so waiters cannot deadlock with it. An operation is one command, or one
//! call of the embedded library: an idle cursor holds no permit, and is subject to the cursor
//! budget instead.
//!
//! Outside [`OperationMemory::during`], for example when a log entry is applied, memory is counted
//! but nothing waits or fails.

use std::sync::Arc;

use document::{DocumentError, ErrorKind};

use super::memory::{MemoryPool, MemoryShare, SHARE_BYTES_FREE, charged_on_thread};
use crate::thread_scope;

/// The total bytes that an operation may hold without a permit, provided that each of its
/// reservations is small.
const OPERATION_BYTES_FREE: usize = 16 << 20;
/// The bytes that one operation may hold beyond the size of the pool: five stages at their limit.
const OVERDRAFT_BYTES_MAX: usize = 512 << 20;
/// The number of small compiled patterns per operation that are not charged, so that an ordinary
/// cursor or change stream with a regular expression stays as cheap as one without.
const PATTERNS_FREE: usize = 16;

/// The right to exceed the pool; released when dropped.
pub type Permit = Box<dyn Send>;

/// Grants the permit to exceed one memory pool.
pub trait Overdraft: Send + Sync {
    /// The pool that the permit is for.
    fn pool(&self) -> &Arc<MemoryPool>;

    /// Blocks until the caller has the permit, or the pool is no longer overdrawn (`None`). Fails
    /// if the operation is interrupted or has waited too long.
    fn acquire(&self) -> Result<Option<Permit>, DocumentError>;

    /// The permit, if it is known to be free.
    fn try_acquire(&self) -> Option<Permit> {
        None
    }
}

/// The memory account of one operation.
pub struct OperationMemory(Option<Account>);

/// The state behind an [`OperationMemory`], which is in the thread's scope while the operation
/// runs.
pub(crate) struct Account {
    overdraft: Arc<dyn Overdraft>,
    permit: Option<Permit>,
    /// The net bytes charged in earlier calls of [`OperationMemory::during`], minus the value of
    /// `charged_on_thread()` at the start of the current call. Wraps, like that counter.
    offset: usize,
    free_patterns: usize,
    waiting: Waiting,
}

/// What an operation does when it needs the permit.
#[derive(Clone, Copy)]
enum Waiting {
    Allowed,
    /// It fails unless the permit is free; see [`LockedWork`].
    Forbidden,
    /// It has failed, while it held this many bytes.
    Refused(usize),
}

/// The memory that [`LockedWork::run`] was denied.
#[derive(Debug)]
pub struct Shortage {
    bytes: usize,
}

/// Work that holds locks which the permit's holder may need, and so must not wait for the permit.
/// After a [`Shortage`], the caller releases the locks, calls [`LockedWork::wait`], and repeats the
/// work. The permit from that wait is kept until this value is dropped, also while the caller waits
/// for its locks again; meanwhile the operation must need memory only in [`LockedWork::run`].
#[derive(Default)]
pub struct LockedWork(Option<Permit>);

impl OperationMemory {
    /// An operation that holds nothing yet.
    pub fn new(overdraft: Arc<dyn Overdraft>) -> OperationMemory {
        OperationMemory(Some(Account {
            overdraft,
            permit: None,
            offset: 0,
            free_patterns: PATTERNS_FREE,
            waiting: Waiting::Allowed,
        }))
    }

    /// Runs a part of the operation on this thread.
    pub fn during<T>(&mut self, work: impl FnOnce() -> T) -> T {
        if let Some(account) = &mut self.0 {
            account.offset = account.offset.wrapping_sub(charged_on_thread());
        }
        with_account(|current| std::mem::swap(current, &mut self.0));
        let _leave = Leave(self);
        work()
    }
}

/// Ends [`OperationMemory::during`], also after a panic.
struct Leave<'a>(&'a mut OperationMemory);

impl Drop for Leave<'_> {
    fn drop(&mut self) {
        let slot = &mut self.0.0;
        with_account(|current| std::mem::swap(current, slot));
        if let Some(account) = slot {
            // Release the permit early, so that a long `$merge` does not keep other operations
            // waiting once its large stage has ended.
            if account.bytes() <= OPERATION_BYTES_FREE {
                account.permit = None;
            }
            account.offset = account.offset.wrapping_add(charged_on_thread());
        }
    }
}

/// Runs `work` as if no operation were in progress, so that parsing neither waits for memory nor
/// fails for lack of memory or time. Use it where a parse error must mean that the text is invalid,
/// and for the consensus core, which may run on a client's thread.
pub fn outside_operation<T>(work: impl FnOnce() -> T) -> T {
    OperationMemory(None).during(work)
}

impl LockedWork {
    /// Runs `work`, which fails instead of waiting for the permit. Its result may then be wrong.
    pub fn run<T>(&mut self, work: impl FnOnce() -> T) -> (T, Option<Shortage>) {
        let is_lent = self.0.is_some();
        let mut switch = |waiting| {
            with_account(|current| {
                let account = current.as_mut()?;
                if is_lent {
                    std::mem::swap(&mut account.permit, &mut self.0);
                }
                Some((
                    std::mem::replace(&mut account.waiting, waiting),
                    account.bytes(),
                ))
            })
        };
        let Some((outer, before)) = switch(Waiting::Forbidden) else {
            return (work(), None);
        };
        let result = work();
        let Some((Waiting::Refused(held), _)) = switch(outer) else {
            return (result, None);
        };
        let bytes = held.saturating_sub(before);
        (result, Some(Shortage { bytes }))
    }

    /// Blocks until the work has the permit, or the pool has room for the denied memory.
    pub fn wait(&mut self, shortage: Shortage) -> Result<(), DocumentError> {
        assert!(self.0.is_none(), "the permit's holder has no shortage");
        MemoryShare::new(current_pool(), usize::MAX).require(shortage.bytes)?;
        self.0 = with_account(|current| current.as_mut()?.permit.take());
        Ok(())
    }
}

impl Account {
    /// The net bytes that the operation has charged. Valid inside [`OperationMemory::during`].
    fn bytes(&self) -> usize {
        let net = self.offset.wrapping_add(charged_on_thread()).cast_signed();
        usize::try_from(net).unwrap_or(0)
    }

    fn bytes_max(&self) -> usize {
        let pool = self.overdraft.pool();
        pool.bytes_max().saturating_add(OVERDRAFT_BYTES_MAX)
    }

    /// Spares locked work a second attempt if the permit is free.
    fn take_free_permit(&mut self, share_bytes: usize) {
        let is_needed = self.permit.is_none() && !self.may_overdraw(share_bytes);
        if is_needed && matches!(self.waiting, Waiting::Forbidden) {
            self.permit = self.overdraft.try_acquire();
        }
    }

    fn may_overdraw(&self, share_bytes: usize) -> bool {
        match self.permit {
            Some(_) => self.bytes() <= self.bytes_max(),
            None => share_bytes <= SHARE_BYTES_FREE && self.bytes() <= OPERATION_BYTES_FREE,
        }
    }
}

/// Calls `access` with the account of the operation in progress on this thread.
fn with_account<T>(access: impl FnOnce(&mut Option<Account>) -> T) -> T {
    thread_scope::with(|scope| access(&mut scope.account.borrow_mut()))
}

/// The pool of the operation in progress on this thread.
pub(crate) fn current_pool() -> Option<Arc<MemoryPool>> {
    with_account(|current| Some(Arc::clone(current.as_ref()?.overdraft.pool())))
}

/// Uses up one of the operation's [`PATTERNS_FREE`]; false if none is left.
pub(crate) fn take_free_pattern() -> bool {
    with_account(|current| {
        let account = current.as_mut().filter(|it| it.free_patterns > 0);
        account.map(|it| it.free_patterns -= 1).is_some()
    })
}

/// Whether the operation in progress, if any, holds so little that it needs no permit.
pub(super) fn is_small() -> bool {
    with_account(|current| {
        current
            .as_ref()
            .is_none_or(|account| account.bytes() <= OPERATION_BYTES_FREE)
    })
}

/// Whether a share of `share_bytes` may exceed the pool without waiting.
pub(super) fn may_overdraw(share_bytes: usize) -> bool {
    with_account(|current| {
        current
            .as_ref()
            .is_some_and(|account| account.may_overdraw(share_bytes))
    })
}

/// Blocks until a share that has grown to `share_bytes` in an overdrawn pool may continue.
pub(super) fn overdraw(share_bytes: usize) -> Result<(), DocumentError> {
    with_account(|current| current.as_mut().map(|it| it.take_free_permit(share_bytes)));
    let waits_at = with_account(|current| match current {
        Some(account) if account.may_overdraw(share_bytes) => Ok(None),
        Some(account) if account.permit.is_some() => {
            Err(overdraft_limit_exceeded(account.bytes_max()))
        }
        Some(account) => {
            match account.waiting {
                Waiting::Allowed => return Ok(Some(Arc::clone(&account.overdraft))),
                Waiting::Forbidden => account.waiting = Waiting::Refused(account.bytes()),
                Waiting::Refused(_) => {}
            }
            let message = "the query memory is in use by another operation";
            Err(DocumentError::new(ErrorKind::ExceededMemoryLimit, message))
        }
        None => Ok(None),
    })?;
    let Some(overdraft) = waits_at else {
        return Ok(());
    };
    let Some(permit) = overdraft.acquire()? else {
        return Ok(());
    };
    with_account(|current| {
        let account = current.as_mut().expect("the operation is still running");
        account.permit = Some(permit);
    });
    overdraw(share_bytes)
}

fn overdraft_limit_exceeded(bytes_max: usize) -> DocumentError {
    DocumentError::new(
        ErrorKind::ExceededMemoryLimit,
        format!(
            "the operation needs more than {bytes_max} bytes of memory that cannot spill to disk; simplify it, or raise the \
             memory budget"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::testing::FixedOverdraft;

    #[test]
    fn locked_work_asks_for_the_permit_between_attempts_and_keeps_it() {
        let overdraft = FixedOverdraft::new(4 << 20, true);
        let need = |bytes| MemoryShare::new(current_pool(), usize::MAX).require(bytes);
        let (mut memory, mut work) = (
            OperationMemory::new(overdraft.clone()),
            LockedWork::default(),
        );
        memory.during(|| {
            assert!(matches!(work.run(|| need(2 << 20)), (Ok(()), None)));
            let (_, shortage) = work.run(|| need(8 << 20));
            assert_eq!(overdraft.requests(), 0);
            work.wait(shortage.expect("it needs the permit"))
                .expect("it is granted");
        });
        memory.during(|| assert!(matches!(work.run(|| need(8 << 20)), (Ok(()), None))));
        assert_eq!((overdraft.requests(), overdraft.permits()), (1, 1));
        drop(work);
        assert_eq!(overdraft.permits(), 0);
    }
}
