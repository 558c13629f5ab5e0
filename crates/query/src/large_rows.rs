//! Admission control for large documents: the caller of a query can install a `Gate` that blocks
//! the query before it copies one. On a thread without a gate, such as the apply thread, nothing
//! blocks.
//!
//! The gate is this crate's only thread-local value. It belongs to one batch, whereas a query's
//! [`Interrupt`](crate::Interrupt) lasts for all batches of its cursor. It must also cover whatever
//! else that batch reads, with any `Interrupt` or none, such as a row that was spooled to a file.

use std::cell::RefCell;
use std::rc::Rc;

use document::DocumentError;

/// A row up to this size bypasses the gate.
pub const SMALL_BYTES_MAX: usize = 512 << 10;

/// Decides when a query may copy large rows.
pub trait Gate {
    /// Blocks until the query may copy large rows. Fails if the query is interrupted.
    fn enter(&self) -> Result<(), DocumentError>;
}

thread_local! {
    static GATE: RefCell<Option<Rc<dyn Gate>>> = const { RefCell::new(None) };
}

/// Runs `work` with `gate` installed on this thread.
pub fn during<T>(gate: Rc<dyn Gate>, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<Rc<dyn Gate>>);
    impl Drop for Restore {
        fn drop(&mut self) {
            GATE.set(self.0.take());
        }
    }
    let _restore = Restore(GATE.replace(Some(gate)));
    work()
}

/// Blocks until this thread may copy `bytes`. Fails if the query is interrupted.
#[inline]
pub fn admit(bytes: usize) -> Result<(), DocumentError> {
    if bytes <= SMALL_BYTES_MAX {
        return Ok(());
    }
    GATE.with_borrow(Clone::clone)
        .map_or(Ok(()), |gate| gate.enter())
}
