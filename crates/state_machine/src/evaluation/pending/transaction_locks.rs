//! The part of the lock table that concerns transactions.
//!
//! A transaction *holds* the documents that it has written until it ends. Other writers may latch
//! and read such a document, but must wait before they change it. A transaction takes no document
//! that is latched, so it never invalidates an evaluation that has found the document free.
//!
//! A writer that waits for a holder *reserves* the document, so that it precedes the next
//! transaction. It keeps no latch meanwhile, so a transaction that waits for a latch cannot deadlock.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;

use parking_lot::Mutex;

use super::{Latch, LatchKey, PendingWrites, Ticket, Wake, Writer};

/// A transaction releases this many documents at a time, so that other writers can continue.
const RELEASE_BATCH: usize = 1_024;

#[derive(Default)]
pub(super) struct Holders {
    /// The id of the transaction that holds each key.
    by_key: HashMap<LatchKey, u64, BuildHasherDefault<DefaultHasher>>,
    /// Bounded: at most one writer per connection.
    waiting: BTreeMap<(LatchKey, Ticket), Waiting>,
}

struct Waiting {
    is_reservation: bool,
    wake: Option<Wake>,
}

/// The documents that one transaction holds; released when it is dropped.
pub struct TransactionLocks {
    pending: PendingWrites,
    id: u64,
    /// `None` once they are released.
    keys: Mutex<Option<Vec<LatchKey>>>,
}

/// Why [`TransactionLocks::take`] took nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The transaction with this id holds the key. See [`Writer::await_transactions`].
    Held(LatchKey, u64),
    /// A write has reserved the key. See [`Writer::await_transactions`].
    Reserved(LatchKey),
    /// A write is being evaluated. See [`Writer::await_latch`].
    Latched(LatchKey),
    /// The transaction has released its locks.
    Ended,
}

fn all_at(key: LatchKey) -> RangeInclusive<(LatchKey, Ticket)> {
    (key, Ticket(0))..=(key, Ticket(u64::MAX))
}

impl Holders {
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.waiting.is_empty()
    }

    pub(super) fn holder(&self, key: LatchKey) -> Option<u64> {
        self.by_key.get(&key).copied()
    }

    fn is_reserved(&self, key: LatchKey) -> bool {
        let mut waiting = self.waiting.range(all_at(key));
        waiting.any(|(_, it)| it.is_reservation)
    }

    /// Collects the waiters that can continue. While `key` is reserved, transactions are woken only when its
    /// holder `has_ended`, because their wait for the reservations has a timeout of its own.
    fn notify(&mut self, key: LatchKey, has_ended: bool, woken: &mut Vec<Wake>) {
        if self.waiting.is_empty() || self.holder(key).is_some() {
            return;
        }
        let wakes_all = has_ended || !self.is_reserved(key);
        let waiting = self.waiting.range_mut(all_at(key)).map(|(_, it)| it);
        let ready = waiting.filter(|it| it.is_reservation || wakes_all);
        woken.extend(ready.filter_map(|it| it.wake.take()));
    }
}

impl PendingWrites {
    /// The locks of the transaction with this id, which holds nothing yet.
    pub fn transaction_locks(&self, id: u64) -> TransactionLocks {
        TransactionLocks {
            pending: self.clone(),
            id,
            keys: Mutex::new(Some(Vec::new())),
        }
    }
}

impl TransactionLocks {
    /// Takes all of these [`crate::WriteSet`] hashes, or none. `writer` is the transaction's place in
    /// the queues; drop it after success. `overrides` cancels reservations instead of respecting them.
    pub fn take(
        &self,
        hashes: &[u64],
        writer: &mut Writer,
        overrides: bool,
    ) -> Result<(), Obstacle> {
        let mut own = self.keys.lock();
        let own = own.as_mut().ok_or(Obstacle::Ended)?;
        let state = &mut *self.pending.0.lock();
        let (keys, holders) = (hashes.iter().copied().map(LatchKey), &mut state.holders);
        let (mut latched, mut reserved) = (None, None);
        for key in keys.clone() {
            let owner = state.latches.get(&key).map(|it| it.owner);
            match holders.holder(key) {
                Some(holder) if holder == self.id => {}
                Some(holder) => return Err(Obstacle::Held(key, holder)),
                None if owner.is_some_and(|it| it != writer.ticket) => {
                    latched = Some(key.min(latched.unwrap_or(key)));
                }
                None if !overrides && holders.is_reserved(key) => reserved = Some(key),
                None => {}
            }
        }
        if let Some(key) = reserved {
            return Err(Obstacle::Reserved(key));
        }
        if let Some(busy) = latched {
            // Like any writer, keep the lower keys, so that each wait makes progress.
            for key in keys.filter(|key| *key < busy) {
                state.latches.entry(key).or_insert_with(|| {
                    writer.keys.push(key);
                    Latch::new(writer.ticket)
                });
            }
            return Err(Obstacle::Latched(busy));
        }
        for key in keys {
            if holders.by_key.insert(key, self.id).is_some() {
                continue;
            }
            own.push(key);
            if overrides {
                let waiting = holders.waiting.range_mut(all_at(key));
                waiting.for_each(|(_, it)| it.is_reservation = false);
            }
        }
        Ok(())
    }

    /// Releases the documents, for good. Call once the transaction's commit is applied, because
    /// the next writer reads the applied versions.
    pub fn release(&self) {
        let keys = self.keys.lock().take().unwrap_or_default();
        for batch in keys.chunks(RELEASE_BATCH) {
            let (mut state, mut woken) = (self.pending.0.lock(), Vec::new());
            let holders = &mut state.holders;
            for key in batch {
                holders.by_key.remove(key);
                holders.notify(*key, true, &mut woken);
            }
            if holders.by_key.capacity() > RELEASE_BATCH.max(holders.by_key.len()) * 8 {
                holders.by_key.shrink_to(RELEASE_BATCH);
            }
            drop(state);
            woken.into_iter().for_each(|wake| wake());
        }
    }
}

impl Drop for TransactionLocks {
    fn drop(&mut self) {
        self.release();
    }
}

impl Writer {
    /// Whether the last evaluation has found that a transaction holds `key`.
    pub(in crate::evaluation) fn has_found_held(&self, key: LatchKey) -> bool {
        self.found_held.contains(&key)
    }

    /// For a write outside transactions: releases all latches, reserves `key`, and calls `wake` once
    /// no transaction holds it. The reservation lasts until an evaluation that is not stale is
    /// submitted, so it covers a repeated search.
    pub fn await_holder(&mut self, key: LatchKey, wake: Wake) {
        self.queue(&[key.0], true, Some(wake));
    }

    /// For a transaction: releases all latches, and calls `wake` once `key` is neither held nor
    /// reserved.
    pub fn await_transactions(&mut self, key: LatchKey, wake: Wake) {
        self.queue(&[key.0], false, Some(wake));
    }

    /// Reserves these [`crate::WriteSet`] hashes, in place of earlier ones.
    pub fn reserve(&mut self, hashes: &[u64]) {
        if !(hashes.is_empty() && self.awaited.is_empty()) {
            self.queue(hashes, true, None);
        }
    }

    fn queue(&mut self, hashes: &[u64], is_reservation: bool, mut wake: Option<Wake>) {
        let keys = hashes.iter().copied().map(LatchKey).collect();
        let earlier = std::mem::replace(&mut self.awaited, keys);
        let (mut state, mut woken) = (self.pending.0.lock(), Vec::new());
        let (holders, waits) = (&mut state.holders, wake.is_some());
        for key in &earlier {
            holders.waiting.remove(&(*key, self.ticket));
        }
        for key in &self.awaited {
            let waiting = Waiting {
                is_reservation,
                wake: wake.take(),
            };
            holders.waiting.insert((*key, self.ticket), waiting);
        }
        for key in earlier.iter().chain(&self.awaited) {
            holders.notify(*key, false, &mut woken);
        }
        drop(state);
        if waits {
            self.release();
        }
        woken.into_iter().for_each(|wake| wake());
    }
}
