//! Writes outside transactions that wait for a transaction's lock.
//!
//! Such a write is evaluated again once the lock is released. From the time when the lock holder
//! ends or starts to commit, the write has a reservation: other transactions may not lock its
//! documents, so a series of transactions cannot starve it. Each connection has at most one waiting
//! write.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use node::TransactionId;
use parking_lot::Mutex;
use state_machine::WriteSet;
use tokio::sync::Notify;

use super::OVERLOAD_PERIOD;
use crate::Database;

/// How long a reservation lasts while its statement is searched again. The search may find another
/// document or none, so this is shorter than a transaction waits before it reports a conflict.
const SEARCH_GRACE: Duration = Duration::from_millis(20);

/// Why a write has reserved a document.
#[derive(Clone, Copy)]
enum Reason {
    /// This transaction has last blocked the write.
    BlockedBy(TransactionId),
    /// Commits have repeatedly invalidated its evaluation.
    Invalidated,
    /// It was stale after its wait.
    SearchingUntil(Instant),
}

#[derive(Default)]
pub(crate) struct BlockedWriters {
    /// By document hash and waiter id.
    reservations: Mutex<BTreeMap<(u64, u64), Reason>>,
    changed: Notify,
    issued: AtomicU64,
}

/// One write's reservation of its documents against transactions; released when it is dropped.
pub(crate) struct Waiter<'a> {
    writers: &'a BlockedWriters,
    id: u64,
    documents: Vec<u64>,
    /// The last lock holder that has ended while this waiter waited for it.
    ended: Option<TransactionId>,
}

impl BlockedWriters {
    pub(crate) fn waiter(&self) -> Waiter<'_> {
        Waiter {
            writers: self,
            id: self.issued.fetch_add(1, Ordering::Relaxed),
            documents: Vec::new(),
            ended: None,
        }
    }

    /// Makes the transaction `own` wait while a blocked write that can now proceed has reserved one
    /// of the `written` documents. Returns false on timeout.
    pub(crate) async fn yield_to(
        &self,
        database: &Database,
        own: TransactionId,
        written: &WriteSet,
        timeout: Duration,
    ) -> bool {
        let must_yield = || {
            self.reasons_for(written).into_iter().any(|it| match it {
                Reason::BlockedBy(id) => id != own && !database.transactions.keeps_locks(id),
                Reason::Invalidated => true,
                Reason::SearchingUntil(end) => database.runtime.now() < end,
            })
        };
        if !must_yield() {
            return true;
        }
        let turns = async {
            loop {
                let mut changed = pin!(self.changed.notified());
                changed.as_mut().enable();
                if !must_yield() {
                    return;
                }
                // The end of a grace period is not announced.
                let _ = database.runtime.timeout(SEARCH_GRACE, changed).await;
            }
        };
        database.runtime.timeout(timeout, turns).await.is_ok()
    }

    fn reasons_for(&self, written: &WriteSet) -> Vec<Reason> {
        let all = self.reservations.lock();
        let waiters = |document: &u64| all.range((*document, 0)..=(*document, u64::MAX));
        let waiters = written.documents.iter().flat_map(waiters);
        waiters.map(|(_, reason)| *reason).collect()
    }
}

impl Waiter<'_> {
    /// Waits up to `timeout` for `holder` to end.
    pub(super) async fn wait(
        &mut self,
        database: &Database,
        holder: TransactionId,
        documents: Vec<u64>,
        timeout: Duration,
    ) {
        self.register(documents, Reason::BlockedBy(holder));
        if self.ended == Some(holder) {
            // The holder has ended, but the node's core has not released its locks yet.
            database.runtime.sleep(OVERLOAD_PERIOD).await;
        } else if database.transactions.await_end(holder, timeout).await {
            self.ended = Some(holder);
        }
    }

    /// Keeps transactions from locking these documents.
    pub(super) fn reserve(&mut self, documents: Vec<u64>) {
        self.register(documents, Reason::Invalidated);
    }

    /// Reserves the documents briefly, so that the next transaction does not lock them while the write
    /// is searched again.
    pub(crate) fn reserve_for_search(&mut self, documents: Vec<u64>, now: Instant) {
        self.register(documents, Reason::SearchingUntil(now + SEARCH_GRACE));
    }

    fn register(&mut self, documents: Vec<u64>, reason: Reason) {
        let mut all = self.writers.reservations.lock();
        for document in std::mem::replace(&mut self.documents, documents) {
            all.remove(&(document, self.id));
        }
        all.extend(self.documents.iter().map(|it| ((*it, self.id), reason)));
        drop(all);
        self.writers.changed.notify_waiters();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.register(Vec::new(), Reason::Invalidated);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::tests_cluster::with_cluster;
    use crate::tests_concurrent_ddl::poll;

    #[test]
    fn a_reservation_for_a_search_expires() {
        with_cluster(|members| {
            let database = &members.all[0].database;
            let (writers, hour) = (&database.blocked_writers, Duration::from_secs(3_600));
            let written = WriteSet {
                documents: vec![7],
                ..WriteSet::default()
            };
            let is_free = || {
                let yielding = writers.yield_to(database, TransactionId(1), &written, hour);
                poll(pin!(yielding)).is_ready()
            };
            let mut waiter = writers.waiter();
            waiter.reserve_for_search(vec![7], database.runtime.now() + hour);
            assert!(!is_free());
            members.skip(hour + SEARCH_GRACE);
            assert!(is_free());
        });
    }
}
