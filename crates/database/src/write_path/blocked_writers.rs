//! Writes outside transactions that wait for a transaction's lock.
//!
//! Such a write is evaluated again once the lock is released. Until it has had that turn, other
//! transactions do not lock its documents, so a series of transactions cannot starve it. While the
//! holder is open, a waiting write reserves nothing. Each connection has at most one here.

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

/// How long a transaction gives way. The write may itself be waiting, for example for `fsyncLock`.
const YIELD_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct BlockedWriters {
    /// The transaction that each waiter last found in its way, by document and waiter.
    holders: Mutex<BTreeMap<(u64, u64), TransactionId>>,
    changed: Notify,
    issued: AtomicU64,
}

/// One write's claim to the next turn; given up when it is dropped.
pub(super) struct Waiter<'a> {
    writers: &'a BlockedWriters,
    id: u64,
    documents: Vec<u64>,
    /// The holder that had ended when the last wait did.
    ended: Option<TransactionId>,
}

impl BlockedWriters {
    pub(super) fn waiter(&self) -> Waiter<'_> {
        Waiter {
            writers: self,
            id: self.issued.fetch_add(1, Ordering::Relaxed),
            documents: Vec::new(),
            ended: None,
        }
    }

    /// Waits while a write of one of these documents is about to take its turn.
    pub(crate) async fn yield_to(
        &self,
        database: &Database,
        own: TransactionId,
        written: &WriteSet,
    ) {
        let must_yield = || {
            let holders = self.holders_of(written).into_iter();
            let mut others = holders.filter(|holder| *holder != own);
            others.any(|holder| !database.transactions.keeps_locks(holder))
        };
        if !must_yield() {
            return;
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
        database.runtime.timeout(YIELD_TIMEOUT, turns).await.ok();
    }

    fn holders_of(&self, written: &WriteSet) -> Vec<TransactionId> {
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
            // The core has not learned of its end yet.
            database.runtime.sleep(OVERLOAD_PERIOD).await;
        } else if database.transactions.await_end(holder, timeout).await {
            self.ended = Some(holder);
        }
    }

    fn register(&mut self, documents: Vec<u64>, holder: Option<TransactionId>) {
        let mut holders = self.writers.holders.lock();
        for document in std::mem::replace(&mut self.documents, documents) {
            holders.remove(&(document, self.id));
        }
        if let Some(holder) = holder {
            holders.extend(self.documents.iter().map(|it| ((*it, self.id), holder)));
        }
        drop(holders);
        self.writers.changed.notify_waiters();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.register(Vec::new(), None);
    }
}
