//! Runs work on a large stack, whatever the size of the calling thread's.
//!
//! Parsing and evaluation recurse as deeply as their input is nested, and assume
//! [`STACK_BYTES`]. Each thread maps one such stack at its first call and reuses it; only the pages
//! that are touched take memory.

use std::cell::Cell;

use corosensei::stack::DefaultStack;
use state_machine::limits::STACK_BYTES;

use crate::{Error, Result};

thread_local! {
    /// This thread's cached stack. The cell is empty while the stack is in use, so a nested call
    /// maps a new stack.
    static STACK: Cell<Option<DefaultStack>> = const { Cell::new(None) };
}

/// Runs `work` on this thread, on a stack of `STACK_BYTES`. A panic propagates to the caller.
pub(crate) fn on_large_stack<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    // `STACK` may already be destroyed if another thread-local's destructor calls the library,
    // hence `try_with`.
    let mut stack = match STACK.try_with(Cell::take) {
        Ok(Some(stack)) => stack,
        _ => DefaultStack::new(STACK_BYTES)
            .map_err(|error| Error::Overloaded(format!("cannot allocate a stack: {error}")))?,
    };
    let result = corosensei::on_stack(&mut stack, work);
    STACK.try_with(|slot| slot.set(Some(stack))).ok();
    result
}

/// Drops a value on the large stack, because dropping a deeply nested value, such as a query plan,
/// recurses.
pub(crate) fn drop_nested<T>(value: T) {
    let work = || {
        drop(value);
        Ok(())
    };
    on_large_stack(work).ok();
}
