//! Counts the blocked operations, which `serverStatus` reports as queued.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The numbers of waiting reads and writes.
#[derive(Debug, Default)]
pub struct Queue {
    readers: AtomicUsize,
    writers: AtomicUsize,
}

/// A guard that counts an operation as waiting until the guard is dropped.
pub struct Queued<'a>(&'a AtomicUsize);

impl Queue {
    /// Counts a read that waits for a leader.
    pub fn reader(&self) -> Queued<'_> {
        Queued::counted_in(&self.readers)
    }

    /// Counts a write that waits for a lock, a transaction or engine backpressure.
    pub fn writer(&self) -> Queued<'_> {
        Queued::counted_in(&self.writers)
    }

    /// The numbers of waiting reads and writes.
    pub fn lengths(&self) -> (usize, usize) {
        let read = |counter: &AtomicUsize| counter.load(Ordering::Relaxed);
        (read(&self.readers), read(&self.writers))
    }
}

impl<'a> Queued<'a> {
    fn counted_in(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Queued(counter)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
