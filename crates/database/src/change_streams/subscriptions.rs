//! Wakes only the streams whose namespace has changed.
//!
//! While any stream is open, one task scans new history and records, for each watched collection or
//! database (a *topic*), the last log index that touched it. An idle stream skips the scanned range
//! without reading it, so a write costs the same with 10,000 idle streams as with one. A range that
//! the task could not read counts as touching everything.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Once, Weak};

use parking_lot::Mutex;
use state_machine::{ChangeKind, Namespace};
use tokio::sync::watch;

use super::chunk::{Chunk, ChunkStart};
use crate::Database;
use crate::runtime::yield_now;

/// A reader more than this many log entries behind is lagging.
const NEAR_ENTRIES: u64 = 64;

/// The changes that wake a stream.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Interest {
    /// One collection.
    Collection(Namespace),
    /// One database.
    Database(String),
    /// Every change.
    Everything,
}

/// The subscriptions of one member.
pub struct Subscriptions {
    state: Mutex<State>,
    /// The number of subscriptions. Only changed while `state` is locked.
    count: AtomicUsize,
    /// The log index up to which the history has been scanned and all topics are up to date.
    scanned: AtomicU64,
    /// The log index of the last scanned entry whose record is larger than a chunk.
    last_large: AtomicU64,
    applied: watch::Sender<u64>,
    task: Once,
}

struct State {
    /// Each topic with its number of subscribers.
    topics: HashMap<Interest, (Arc<Topic>, usize)>,
    next: ChunkStart,
}

struct Topic {
    /// The last log index that may have changed the topic's collection or database.
    touched: watch::Sender<u64>,
    /// The latest long range of log indexes without a change to this topic, which lagging streams
    /// can skip. It excludes `start` and includes `end`.
    quiet: Mutex<Range<u64>>,
}

/// One stream's registration.
pub struct Subscription {
    pub(super) database: Weak<Database>,
    /// The last log index that may concern the stream.
    pub touched: watch::Receiver<u64>,
    interest: Interest,
    topic: Arc<Topic>,
}

impl Default for Subscriptions {
    fn default() -> Self {
        Subscriptions {
            state: Mutex::new(State {
                topics: HashMap::new(),
                next: ChunkStart::after(0),
            }),
            count: AtomicUsize::new(0),
            scanned: AtomicU64::new(0),
            last_large: AtomicU64::new(0),
            applied: watch::Sender::new(0),
            task: Once::new(),
        }
    }
}

impl Subscriptions {
    pub(super) fn applied(&self, index: u64) {
        advance(&self.applied, index);
    }

    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn is_lagging(&self, after: u64) -> bool {
        self.applied.borrow().saturating_sub(after) > NEAR_ENTRIES
    }

    pub(super) fn has_large_entry_after(&self, after: u64) -> bool {
        self.last_large.load(Ordering::Relaxed) > after
    }

    /// Scans one chunk of new history. Returns false if there is nothing to scan.
    fn scan(&self, database: &Database) -> bool {
        if self.count() == 0 {
            return false;
        }
        let start = self.state.lock().next.clone();
        let read = database
            .runtime
            .blocking(self.is_lagging(start.at.after), || {
                database.changes.chunk(database, &start, false)
            });
        let mut state = self.state.lock();
        if state.next.at != start.at {
            // All streams were closed meanwhile, and a new subscriber has reset the position.
            return true;
        }
        state.next = match read {
            Ok(None) => return false,
            Ok(Some(chunk)) => {
                if chunk.is_fragment {
                    self.last_large.store(start.at.after + 1, Ordering::Relaxed);
                }
                state.publish(&chunk);
                chunk.next.clone()
            }
            Err(_) => {
                // The range is unreadable, so wake all streams. Each then reads the range itself,
                // and waits for a backfill or reports the error.
                let until = database.node.change_history().until;
                for (topic, _) in state.topics.values() {
                    advance(&topic.touched, until);
                }
                ChunkStart::after(until)
            }
        };
        self.scanned.store(state.next.at.after, Ordering::Release);
        true
    }
}

impl State {
    fn publish(&self, chunk: &Chunk) {
        let mut touched: HashMap<&Namespace, (u64, u64)> = HashMap::new();
        for entry in chunk.after(self.next.at.after) {
            for change in &entry.changed.changes {
                let target = match &change.kind {
                    ChangeKind::Rename { to, .. } => Some(to),
                    _ => None,
                };
                for namespace in target.into_iter().chain([&change.namespace]) {
                    touched.entry(namespace).or_insert((entry.index, 0)).1 = entry.index;
                }
            }
        }
        // Process the collections in the order of their first changes, because a database's `quiet`
        // range must end before the earliest change to any of its collections.
        let mut touched: Vec<_> = touched.into_iter().collect();
        touched.sort_unstable_by_key(|(_, (first, _))| *first);
        for (namespace, (first, last)) in touched {
            let interests = [
                Interest::Collection(namespace.clone()),
                Interest::Database(namespace.database.clone()),
                Interest::Everything,
            ];
            for (topic, _) in interests.iter().filter_map(|it| self.topics.get(it)) {
                let previous = *topic.touched.borrow();
                if first > previous + NEAR_ENTRIES / 2 {
                    *topic.quiet.lock() = previous..first - 1;
                }
                advance(&topic.touched, last);
            }
        }
    }
}

impl Subscription {
    /// Registers an interest until the result is dropped.
    pub fn new(database: &Arc<Database>, interest: Interest) -> Subscription {
        let all = &database.changes.subscriptions;
        all.task.call_once(|| {
            database.runtime.spawn(Box::pin(scan_new_history(
                Arc::downgrade(database),
                all.applied.subscribe(),
            )));
        });
        let mut state = all.state.lock();
        if all.count.fetch_add(1, Ordering::SeqCst) == 0 {
            database.node.wake_listener(true);
            let until = database.node.change_history().until;
            state.next = ChunkStart::after(until);
            all.applied(until);
        }
        // Nothing is known about the entries that were scanned before the topic existed, so assume
        // that they touched it.
        let touched = state.next.at.after + u64::from(state.next.at.offset > 0);
        let (topic, subscribers) = state.topics.entry(interest.clone()).or_insert_with(|| {
            (
                Arc::new(Topic {
                    touched: watch::Sender::new(touched),
                    quiet: Mutex::new(0..0),
                }),
                0,
            )
        });
        *subscribers += 1;
        Subscription {
            database: Arc::downgrade(database),
            touched: topic.touched.subscribe(),
            interest,
            topic: topic.clone(),
        }
    }

    /// The log index to which a stream at `after` can skip without missing a change.
    pub fn skippable(&self, all: &Subscriptions, after: u64) -> u64 {
        // Load `scanned` before `touched`. The scan updates them in the opposite order, so
        // `touched` then reflects every entry up to `scanned`.
        let scanned = all.scanned.load(Ordering::Acquire);
        if *self.touched.borrow() <= after {
            return after.max(scanned);
        }
        let quiet = self.topic.quiet.lock();
        if quiet.contains(&after) {
            quiet.end
        } else {
            after
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Some(database) = self.database.upgrade() else {
            return;
        };
        let all = &database.changes.subscriptions;
        let mut state = all.state.lock();
        match state.topics.get_mut(&self.interest) {
            Some((_, subscribers)) if *subscribers > 1 => *subscribers -= 1,
            _ => drop(state.topics.remove(&self.interest)),
        }
        if all.count.fetch_sub(1, Ordering::SeqCst) == 1 {
            database.node.wake_listener(false);
            database.changes.clear_cache();
        }
    }
}

async fn scan_new_history(database: Weak<Database>, mut applied: watch::Receiver<u64>) {
    let scan = |database: Arc<Database>| database.changes.subscriptions.scan(&database);
    while applied.changed().await.is_ok() {
        while database.upgrade().is_some_and(scan) {
            yield_now().await;
        }
    }
}

fn advance(latest: &watch::Sender<u64>, index: u64) {
    latest.send_if_modified(|latest| {
        let is_newer = index > *latest;
        *latest = index.max(*latest);
        is_newer
    });
}
