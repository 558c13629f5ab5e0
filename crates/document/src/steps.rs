//! Counts work on values (elements visited, values compared, bytes written), so that tests can
//! compare it across input sizes. The counter is per thread and exists only with debug assertions.

#[cfg(debug_assertions)]
use std::cell::Cell;

#[cfg(debug_assertions)]
thread_local! {
    static TAKEN: Cell<u64> = const { Cell::new(0) };
}

/// Steps that this thread has taken so far; `None` in builds that do not count them.
pub fn taken() -> Option<u64> {
    #[cfg(debug_assertions)]
    return Some(TAKEN.get());
    #[cfg(not(debug_assertions))]
    None
}

/// Adds to this thread's counter.
#[inline]
pub(crate) fn add(steps: usize) {
    #[cfg(debug_assertions)]
    TAKEN.set(TAKEN.get().wrapping_add(steps as u64));
    #[cfg(not(debug_assertions))]
    let _ = steps;
}
