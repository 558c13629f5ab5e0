//! Operations that wait for others before they can go on: what `serverStatus` shows as queued.

use std::sync::atomic::{AtomicUsize, Ordering};

/// How many wait now.
#[derive(Debug, Default)]
pub struct Queue {
    readers: AtomicUsize,
    writers: AtomicUsize,
}

/// An operation waits until this is dropped.
pub struct Queued<'a>(&'a AtomicUsize);

impl Queue {
    /// A read waits for a leader.
    pub fn reader(&self) -> Queued<'_> {
        Queued::in_line(&self.readers)
    }

    /// A write waits: for a lock, for a transaction, or because the engine is behind.
    pub fn writer(&self) -> Queued<'_> {
        Queued::in_line(&self.writers)
    }

    /// Reads and writes that wait.
    pub fn lengths(&self) -> (usize, usize) {
        let read = |counter: &AtomicUsize| counter.load(Ordering::Relaxed);
        (read(&self.readers), read(&self.writers))
    }
}

impl<'a> Queued<'a> {
    fn in_line(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Queued(counter)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
