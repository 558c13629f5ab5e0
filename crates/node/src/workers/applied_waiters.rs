//! Reads that wait until a log index is applied.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use crate::events::{ReadDone, ReadError};
use crate::monitoring::status::Gauges;

/// Maximum number of waiting reads; more are rejected as overloaded.
pub(super) const WAITERS_MAX: usize = 65_536;

/// Waiters by the index they wait for.
///
/// Every member eventually applies a committed entry. An uncommitted entry in a leader's log may
/// never be applied, so its waiters fail when leadership is lost.
pub(crate) struct AppliedWaiters {
    gauges: Arc<Gauges>,
    waiting: Mutex<ReadQueue>,
}

#[derive(Default)]
struct ReadQueue {
    by_index: BTreeMap<u64, Vec<Waiting>>,
    count: usize,
    /// The number of waiters that must fail if this member loses leadership.
    of_leader: usize,
}

struct Waiting {
    done: ReadDone,
    is_of_leader: bool,
}

impl AppliedWaiters {
    pub fn new(gauges: Arc<Gauges>) -> Self {
        AppliedWaiters {
            gauges,
            waiting: Mutex::new(ReadQueue::default()),
        }
    }

    /// Calls `done` once `index` is applied, immediately if it already is.
    pub fn wait(&self, index: u64, done: ReadDone) {
        self.wait_for(index, done, false);
    }

    /// Like `wait`, for an index that this leader has appended or will append. Fails if leadership
    /// is lost.
    pub fn wait_as_leader(&self, index: u64, done: ReadDone) {
        self.wait_for(index, done, true);
    }

    fn wait_for(&self, index: u64, done: ReadDone, is_of_leader: bool) {
        if self.gauges.applied.load(Ordering::Acquire) < index {
            let mut waiting = self.waiting.lock();
            // Check again under the lock: `release` sets the gauge before it takes the lock.
            if self.gauges.applied.load(Ordering::Acquire) < index {
                if waiting.count >= WAITERS_MAX {
                    drop(waiting);
                    done(Err(ReadError::Overloaded));
                    return;
                }
                waiting.count += 1;
                waiting.of_leader += usize::from(is_of_leader);
                let list = waiting.by_index.entry(index).or_default();
                list.push(Waiting { done, is_of_leader });
                return;
            }
        }
        done(Ok(index));
    }

    /// Publishes `index` as the applied index, and answers the waiters up to it.
    pub fn release(&self, index: u64) {
        let before = self.gauges.applied.swap(index, Ordering::AcqRel);
        assert!(
            index >= before,
            "the applied index went back from {before} to {index}"
        );
        let ready = {
            let mut waiting = self.waiting.lock();
            if waiting.count == 0 {
                return;
            }
            let later = waiting.by_index.split_off(&(index + 1));
            let ready = std::mem::replace(&mut waiting.by_index, later);
            waiting.count -= ready.values().map(Vec::len).sum::<usize>();
            let of_leader = ready.values().flatten().filter(|it| it.is_of_leader);
            waiting.of_leader -= of_leader.count();
            ready
        };
        for (wanted, waiting) in ready
            .into_iter()
            .flat_map(|(at, list)| list.into_iter().map(move |it| (at, it)))
        {
            (waiting.done)(Ok(wanted));
        }
    }

    /// Fails the waiters that depend on this member's leadership. Call it repeatedly while the
    /// member is not the leader, because new waiters may have arrived.
    pub fn not_leading(&self) {
        let mut lost = Vec::new();
        {
            let mut waiting = self.waiting.lock();
            if waiting.of_leader == 0 {
                return;
            }
            for list in waiting.by_index.values_mut() {
                lost.extend(list.extract_if(.., |it| it.is_of_leader));
            }
            waiting.by_index.retain(|_, list| !list.is_empty());
            waiting.count -= lost.len();
            waiting.of_leader = 0;
        }
        for waiting in lost {
            (waiting.done)(Err(ReadError::NoLeader));
        }
    }

    /// At shutdown, fails all waiters.
    pub fn abandon(&self) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for waiting in waiting.by_index.into_values().flatten() {
            (waiting.done)(Err(ReadError::Stopping));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiters_for_a_leaders_entry_fail_when_leadership_is_lost() {
        let waiters = AppliedWaiters::new(Arc::default());
        let told = Arc::new(Mutex::new(Vec::new()));
        let done = |name: &'static str| -> ReadDone {
            let told = told.clone();
            Box::new(move |result| told.lock().push((name, result)))
        };
        waiters.wait_as_leader(3, done("early"));
        waiters.wait_as_leader(9, done("of the leader"));
        waiters.wait(9, done("committed"));
        waiters.release(3);
        waiters.not_leading();
        waiters.not_leading();
        waiters.release(9);
        assert_eq!(
            *told.lock(),
            [
                ("early", Ok(3)),
                ("of the leader", Err(ReadError::NoLeader)),
                ("committed", Ok(9)),
            ]
        );
        waiters.wait_as_leader(9, done("late"));
        assert_eq!(told.lock().last(), Some(&("late", Ok(9))));
    }
}
