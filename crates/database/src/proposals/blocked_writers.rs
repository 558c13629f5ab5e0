//! Writes outside transactions that wait for a transaction's lock.
//!
//! Such a write is evaluated again once the lock is released. From the time when the lock holder
//! ends or starts to commit, the write has a reservation: other transactions may not lock its
//! documents, so a series of transactions cannot starve it. Each connection has at most one waiting
//! write.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use node::TransactionId;
use parking_lot::Mutex;
use state_machine::WriteSet;
use tokio::sync::Notify;

use super::OVERLOAD_PERIOD;
use crate::Database;

#[derive(Default)]
pub(crate) struct BlockedWriters {
    /// The transaction that last blocked each waiter, keyed by (document hash, waiter id). `None`
    /// if the write is not waiting for a lock, but reserves the document because commits have
    /// repeatedly invalidated its evaluation.
    holders: Mutex<BTreeMap<(u64, u64), Option<TransactionId>>>,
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
            let is_in_the_way = |holder| holder == own || database.transactions.keeps_locks(holder);
            let mut holders = self.holders_of(written).into_iter();
            holders.any(|holder| !holder.is_some_and(is_in_the_way))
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
                changed.await;
            }
        };
        database.runtime.timeout(timeout, turns).await.is_ok()
    }

    fn holders_of(&self, written: &WriteSet) -> Vec<Option<TransactionId>> {
        let holders = self.holders.lock();
        let waiters = |document: &u64| holders.range((*document, 0)..=(*document, u64::MAX));
        let waiters = written.documents.iter().flat_map(waiters);
        waiters.map(|(_, holder)| *holder).collect()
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
        self.register(documents, Some(holder));
        if self.ended == Some(holder) {
            // The holder has ended, but the node's core has not released its locks yet.
            database.runtime.sleep(OVERLOAD_PERIOD).await;
        } else if database.transactions.await_end(holder, timeout).await {
            self.ended = Some(holder);
        }
    }

    /// Keeps transactions from locking these documents.
    pub(super) fn reserve(&mut self, documents: Vec<u64>) {
        self.register(documents, None);
    }

    fn register(&mut self, documents: Vec<u64>, holder: Option<TransactionId>) {
        let mut holders = self.writers.holders.lock();
        for document in std::mem::replace(&mut self.documents, documents) {
            holders.remove(&(document, self.id));
        }
        holders.extend(self.documents.iter().map(|it| ((*it, self.id), holder)));
        drop(holders);
        self.writers.changed.notify_waiters();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.register(Vec::new(), None);
    }
}
