//! Lets a text search do the indexing that it needs, or sleep while another thread does it. A
//! document is then analyzed once, and not by every search.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use query::QueryError;

use super::Search;
use crate::index::{Failure, Index, LOCK_POLL};
use crate::indexer::Driver;
use crate::indexes::Progress;

/// The number of indexing steps without progress after which a search stops waiting for the build
/// and scans the collection instead.
const IDLE_STEPS_MAX: usize = 100;
/// A longer backlog is cheaper to index than to analyze in each search.
const IGNORED_PENDING_MAX: usize = 1;
/// How often a sleeping search checks whether it is interrupted.
const INTERRUPT_POLL: Duration = Duration::from_millis(25);

impl Search {
    /// Returns once the index is built and has at most `pending_max` pending documents. The amount of
    /// backlog to process is fixed once, so concurrent writes cannot prolong the call.
    pub(super) fn catch_up(&self, index: &Index, pending_max: usize) -> Result<(), QueryError> {
        let (indexes, mut goal, mut idle_steps) = (&self.indexes, None, 0);
        let (stop, mut sleep) = (|| self.is_stopped(), LOCK_POLL);
        while idle_steps < IDLE_STEPS_MAX && indexes.registry.lock().contains(index) {
            self.check_interrupt()?;
            let is_usable = index.is_exact()
                && index
                    .contents()
                    .segments()
                    .is_none_or(|it| it.fault().is_none());
            let (pending, taken) = (
                index.backlog.lock().pending().len(),
                index.gauges.taken.load(Relaxed),
            );
            match &*index.failure.lock() {
                Some(Failure::Disk { .. }) if is_usable => break,
                // One step has found that the cause is still there.
                Some(failure) if idle_steps > 0 => return Err(failure.error(&self.name).into()),
                _ => {}
            }
            if is_usable
                && (pending <= pending_max.min(IGNORED_PENDING_MAX)
                    || taken >= *goal.get_or_insert(taken + pending as u64)
                    || idle_steps > 0)
            {
                break;
            }
            let work = match index.work.try_lock() {
                None if is_usable && pending <= pending_max => break,
                None => {
                    index.waiting_searches.fetch_add(1, Relaxed);
                    // The first wait is short, as the thread is only handed off by the next check.
                    let work = index
                        .work
                        .try_lock_for(std::mem::replace(&mut sleep, INTERRUPT_POLL));
                    index.waiting_searches.fetch_sub(1, Relaxed);
                    work
                }
                work => work,
            };
            if let Some(mut work) = work {
                let progress = indexes.advance(index, &mut work, Driver::Search, &stop)?;
                idle_steps += usize::from(progress == Progress::Idle);
                drop(work);
                indexes.divide_memory(0);
                indexes.merge_for_search(index, &stop);
            }
        }
        Ok(())
    }

    /// Waits for a lock, unless the search is interrupted.
    pub(super) fn lock<'m, T>(&self, mutex: &'m Mutex<T>) -> Result<MutexGuard<'m, T>, QueryError> {
        let mut sleep = LOCK_POLL;
        loop {
            self.check_interrupt()?;
            if let Some(guard) = mutex.try_lock_for(std::mem::replace(&mut sleep, INTERRUPT_POLL)) {
                return Ok(guard);
            }
        }
    }
}
