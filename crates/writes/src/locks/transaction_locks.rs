//! The part of the lock table that concerns transactions.
//!
//! A transaction *holds* the documents that it has written until it ends. Other writers may latch
//! and read such a document, but must wait before they change it. A transaction does not wait for
//! latches: a write that was about to change one of its documents is evaluated again.
//!
//! So that transactions cannot starve it, a write *reserves* the document whose holder it waits for,
//! or the documents of an evaluation that was wasted repeatedly. A write that waits for a holder has
//! no other reservation and no latch, so the wait for a reservation cannot deadlock.
//!
//! A strict transaction whose commit keeps meeting writes in flight *guards* the documents that it has
//! read. Writes outside transactions then wait as they do for a holder.
//!
//! A starved claim holds its collection's *pause key* in the same way, for which every other writer of
//! the collection waits.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use parking_lot::Mutex;
use state_machine::Namespace;

use super::{LatchKey, PendingWrites, Target, Ticket, Wake, Writer};

/// A transaction releases this many documents at a time, so that other writers can continue.
const RELEASE_BATCH: usize = 1_024;

/// A waiter's claim to precede transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reservation {
    /// The waiter is itself a transaction.
    None,
    /// The write is not certain to need the document, for example because it is searched again.
    Tentative,
    /// The write needs the document.
    Firm,
}

type Place = (LatchKey, Reservation, Ticket);

#[derive(Default)]
pub(super) struct Holders {
    /// The id of the transaction that holds each key.
    by_key: BTreeMap<LatchKey, u64>,
    /// The number of transactions that guard each key.
    guards: BTreeMap<LatchKey, usize>,
    /// The waiters and reservations. Bounded: the keys of at most one entry per connection.
    queue: BTreeMap<Place, Option<Wake>>,
}

/// The documents that one transaction holds; released when it is dropped.
pub struct TransactionLocks {
    pending: PendingWrites,
    id: u64,
    /// `None` once they are released.
    keys: Mutex<Option<Vec<LatchKey>>>,
    guarded: Mutex<Vec<LatchKey>>,
}

/// Why [`TransactionLocks::take`] took nothing. See [`Writer::await_transactions`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The transaction with this id holds the key.
    Held(LatchKey, u64),
    /// A write has reserved the key.
    Reserved(LatchKey, Reservation),
    /// The transaction has released its locks.
    Ended,
}

fn places(key: LatchKey, up_to: Reservation) -> RangeInclusive<Place> {
    (key, Reservation::None, Ticket(0))..=(key, up_to, Ticket(u64::MAX))
}

impl Holders {
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.guards.is_empty() && self.queue.is_empty()
    }

    /// Whether a write outside transactions must wait before it changes `key`.
    pub(super) fn blocks(&self, key: LatchKey) -> bool {
        self.by_key.contains_key(&key) || self.guards.contains_key(&key)
    }

    fn holder(&self, key: LatchKey) -> Option<u64> {
        self.by_key.get(&key).copied()
    }

    /// The strongest reservation of a key.
    fn reservation(&self, key: LatchKey) -> Reservation {
        let last = self.queue.range(places(key, Reservation::Firm)).next_back();
        last.map_or(Reservation::None, |((_, it, _), _)| *it)
    }

    /// Whether a transaction would meet this obstacle.
    fn has(&self, obstacle: Obstacle) -> bool {
        match obstacle {
            Obstacle::Held(key, holder) => self.holder(key) == Some(holder),
            Obstacle::Reserved(key, reservation) => self.reservation(key) == reservation,
            Obstacle::Ended => false,
        }
    }

    fn wake(&mut self, key: LatchKey, up_to: Reservation, woken: &mut Vec<Wake>) {
        let waiters = self.queue.range_mut(places(key, up_to));
        woken.extend(waiters.filter_map(|(_, wake)| wake.take()));
    }
}

fn pause_key(namespace: &Namespace) -> LatchKey {
    LatchKey(!Target::new(namespace, None).place().0)
}

impl PendingWrites {
    /// The key to [wait for](Writer::await_holder) if the collection's writers are paused.
    pub fn pause_of(&self, namespace: &Namespace) -> Option<LatchKey> {
        let held = &self.0.lock().holders.by_key;
        let key = (!held.is_empty()).then(|| pause_key(namespace));
        key.filter(|key| held.contains_key(key))
    }

    /// The locks of the transaction with this id, which holds nothing yet.
    pub fn transaction_locks(&self, id: u64) -> TransactionLocks {
        TransactionLocks {
            pending: self.clone(),
            id,
            keys: Mutex::new(Some(Vec::new())),
            guarded: Mutex::default(),
        }
    }
}

impl TransactionLocks {
    /// Pauses the collection's writers, unless those that an earlier pause has delayed are still running.
    pub fn pause(&self, namespace: &Namespace) -> Result<(), Obstacle> {
        self.take(&[pause_key(namespace).0], Reservation::None)
    }

    /// Takes all of these [`state_machine::WriteSet`] hashes, or none. Reservations up to `overridden` are no
    /// obstacle, and are cancelled.
    pub fn take(&self, hashes: &[u64], overridden: Reservation) -> Result<(), Obstacle> {
        let mut own = self.keys.lock();
        let own = own.as_mut().ok_or(Obstacle::Ended)?;
        // Neighboring keys share the nodes of the table, so sorting makes many keys cheaper.
        let mut keys = Vec::from_iter(hashes.iter().copied().map(LatchKey));
        keys.sort_unstable();
        keys.dedup();
        let mut state = self.pending.0.lock();
        let holders = &mut state.holders;
        if holders.is_empty() && keys.len() > 1 {
            holders.by_key = keys.iter().map(|key| (*key, self.id)).collect();
            *own = keys;
            return Ok(());
        }
        let mut reserved = None;
        for &key in &keys {
            match holders.holder(key) {
                Some(holder) if holder == self.id => {}
                Some(holder) => return Err(Obstacle::Held(key, holder)),
                None => reserved = reserved.max(Some((holders.reservation(key), key))),
            }
        }
        if let Some((reservation, key)) = reserved.filter(|(it, _)| *it > overridden) {
            return Err(Obstacle::Reserved(key, reservation));
        }
        for key in keys {
            if holders.by_key.insert(key, self.id).is_some() {
                continue;
            }
            own.push(key);
            if overridden > Reservation::None {
                let is_reservation = |place: &Place, _: &mut _| place.1 > Reservation::None;
                let places = places(key, overridden);
                (holders.queue.extract_if(places, is_reservation)).for_each(drop);
            }
        }
        Ok(())
    }

    /// Guards these [`state_machine::WriteSet`] hashes. Only the first call has an effect.
    pub fn guard(&self, hashes: &[u64]) {
        let (own, mut guarded) = (self.keys.lock(), self.guarded.lock());
        if own.is_some() && guarded.is_empty() {
            guarded.extend(hashes.iter().copied().map(LatchKey));
            let guards = &mut self.pending.0.lock().holders.guards;
            (guarded.iter()).for_each(|key| *guards.entry(*key).or_default() += 1);
        }
    }

    fn release_guards(&self) {
        let guarded = std::mem::take(&mut *self.guarded.lock());
        for batch in guarded.chunks(RELEASE_BATCH) {
            let (mut state, mut woken) = (self.pending.0.lock(), Vec::new());
            for key in batch {
                let count = state.holders.guards.get_mut(key).expect("it is guarded");
                *count -= 1;
                if *count == 0 {
                    state.holders.guards.remove(key);
                    state.holders.wake(*key, Reservation::Firm, &mut woken);
                }
            }
            drop(state);
            woken.into_iter().for_each(|wake| wake());
        }
    }

    /// Releases the documents, permanently. Call once the transaction's commit is applied, because
    /// the next writer reads the applied versions.
    pub fn release(&self) {
        let keys = self.keys.lock().take().unwrap_or_default();
        self.release_guards();
        if keys.len() > RELEASE_BATCH {
            let mut state = self.pending.0.lock();
            if state.holders.by_key.len() == keys.len() && state.holders.queue.is_empty() {
                // The table has only these keys. Free it after the lock is released.
                let _table = std::mem::take(&mut state.holders.by_key);
                return drop(state);
            }
        }
        for batch in keys.chunks(RELEASE_BATCH) {
            let (mut state, mut woken) = (self.pending.0.lock(), Vec::new());
            let holders = &mut state.holders;
            for key in batch {
                holders.by_key.remove(key);
                holders.wake(*key, Reservation::Firm, &mut woken);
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

/// Each of the public methods replaces the writer's earlier reservations.
impl Writer {
    /// Whether the last evaluation has found that a transaction holds `key`.
    pub(crate) fn has_found_held(&self, key: LatchKey) -> bool {
        self.found_held.contains(&key)
    }

    /// For a write outside transactions: reserves `key`, releases all latches, and calls `wake` once
    /// no transaction holds the key.
    pub fn await_holder(&mut self, key: LatchKey, wake: Wake) {
        let must_wait = |holders: &Holders| holders.blocks(key);
        self.queue(vec![key], Reservation::Firm, Some((wake, &must_wait)));
        self.release();
    }

    /// For a transaction: calls `wake` once the obstacle may be gone.
    pub fn await_transactions(&mut self, obstacle: Obstacle, wake: Wake) {
        let (Obstacle::Held(key, _) | Obstacle::Reserved(key, _)) = obstacle else {
            return wake();
        };
        let must_wait = |holders: &Holders| holders.has(obstacle);
        self.queue(vec![key], Reservation::None, Some((wake, &must_wait)));
    }

    /// Reserves these [`state_machine::WriteSet`] hashes.
    pub fn reserve(&mut self, hashes: &[u64], reservation: Reservation) {
        let keys = hashes.iter().copied().map(LatchKey).collect();
        self.queue(keys, reservation, None);
    }

    /// Lets transactions take the documents again.
    pub fn cancel_reservations(&mut self) {
        self.queue(Vec::new(), Reservation::None, None);
    }

    /// Makes the reservations tentative, for the time in which a stale statement is searched again.
    pub fn weaken_reservations(&mut self) {
        if self.reservation == Reservation::Firm {
            self.queue(self.queued.clone(), Reservation::Tentative, None);
        }
    }

    fn queue(&mut self, keys: Vec<LatchKey>, reservation: Reservation, wait: Option<Wait<'_>>) {
        if keys.is_empty() && self.queued.is_empty() {
            return;
        }
        let earlier = std::mem::replace(&mut self.queued, keys);
        let earlier_reservation = std::mem::replace(&mut self.reservation, reservation);
        let (mut state, mut woken, mut waiting) = (self.pending.0.lock(), Vec::new(), None);
        let holders = &mut state.holders;
        match wait {
            Some((wake, must_wait)) if must_wait(holders) => waiting = Some(wake),
            other => woken.extend(other.map(|(wake, _)| wake)),
        }
        for key in &earlier {
            (holders.queue).remove(&(*key, earlier_reservation, self.ticket));
        }
        for key in &self.queued {
            (holders.queue).insert((*key, reservation, self.ticket), waiting.take());
        }
        for key in earlier {
            if holders.reservation(key) < earlier_reservation && holders.holder(key).is_none() {
                holders.wake(key, Reservation::None, &mut woken);
            }
        }
        drop(state);
        woken.into_iter().for_each(|wake| wake());
    }
}

/// A callback, and the condition under which it is kept instead of called at once.
type Wait<'a> = (Wake, &'a dyn Fn(&Holders) -> bool);
