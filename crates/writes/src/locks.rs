//! The leader's lock table, and its registry of the writes that are *in flight*: proposed and not
//! yet applied.
//!
//! - *Latches* let one writer at a time evaluate a document. A latch is released when the entry is
//!   enqueued as a proposal, not at commit, so a hot document stays pipelined.
//! - [`TransactionLocks`] keep other writers from changing what a transaction has written.
//! - The *latest version* of each document in flight lets the next writer continue from it.
//! - A [`Watch`] lists the entries that a search must consider besides its snapshot.
//!
//! Apply checks the versions that a writer has read, and the node's core detects conflicts with
//! transactions, so locks and latest versions affect only progress, not correctness. A watch,
//! however, must be complete: every proposal that stores a document registers here, in log order,
//! and stays until its outcome is known (it is *settled*). As a result, the registry also empties
//! itself when leadership is lost.

mod commit_writes;
mod transaction_locks;
mod watch;

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bson::RawDocumentBuf;
use parking_lot::Mutex;
use state_machine::{Hashes, IdKey, Namespace, Reply};

use crate::contents::Contents;
use crate::key_hashes::KeyHashes;
use transaction_locks::Holders;
use watch::Watched;

pub use commit_writes::CommitWrites;
pub use transaction_locks::{Obstacle, Reservation, TransactionLocks};
pub use watch::Watch;

/// Roughly the memory of a pending write, besides its document.
const WRITE_OVERHEAD_BYTES: usize = 64;

/// The registry of writes in flight, shared by all writers of one member.
#[derive(Clone, Default)]
pub struct PendingWrites(Arc<Mutex<State>>);

/// The [`state_machine::WriteSet`] hash of a document, a whole collection or an auto-increment counter. A
/// collision only causes a needless wait or a second attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LatchKey(u64);

/// A unique id of an entry or a watch, or of a writer. The tickets of entries ascend in log order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

#[derive(Default)]
struct State {
    last_ticket: Ticket,
    latches: BTreeMap<LatchKey, Latch>,
    /// The latches that may have waiters.
    awaited: BTreeSet<LatchKey>,
    holders: Holders,
    latest: BTreeMap<LatchKey, Latest>,
    in_flight: BTreeMap<Ticket, Arc<PendingEntry>>,
    /// The size of the versions in `in_flight`.
    bytes: usize,
    /// The same for all entries so far.
    total_bytes: u64,
    /// The sum of `Writer::charged_bytes`.
    evaluating_bytes: usize,
    watches: BTreeMap<Ticket, Watched>,
    /// The size of the entries that any watch has received, and that are not freed yet.
    watched_bytes: Arc<AtomicUsize>,
}

struct Latch {
    owner: Ticket,
    /// Set if the pending version that the owner has read will not be applied.
    is_outdated: bool,
    /// The writers that wait for the latch, in arrival order. Bounded: at most one per connection.
    waiters: VecDeque<(Ticket, Wake)>,
}

type Wake = Box<dyn FnOnce() + Send>;

/// The newest pending version of a document. It ends a chain of versions, each computed from its
/// predecessor.
#[derive(Default)]
struct Latest {
    document: Option<Contents>,
    /// How many versions of the chain are in flight.
    versions: usize,
    /// Set if a version of the chain was not applied as predicted. The document's contents are then
    /// unknown until the rest of the chain is settled.
    is_broken: bool,
    /// The writers to wake once the whole chain is settled. Bounded: at most one per connection.
    waiters: Vec<Wake>,
}

/// Identifies a collection by the hash of its name and, if it exists, by its id. Both are needed,
/// because a rename or a drop can change either while a proposal is in flight.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    name: Hashes,
    pub id: Option<u32>,
}

/// The writes and the status of one proposal.
pub(crate) struct PendingEntry {
    writes: Arc<[CollectionWrites]>,
    is_settled: AtomicBool,
    is_rejected: AtomicBool,
    charge: OnceLock<WatchedCharge>,
}

/// An entry's part of `State::watched_bytes`; subtracted when dropped.
struct WatchedCharge {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Drop for WatchedCharge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The writes of a proposal to one collection, assuming that all of it is applied.
pub(crate) struct CollectionWrites {
    pub target: Target,
    /// The new document versions, in the order of their writes.
    pub versions: Vec<NewVersion>,
    /// Documents that were inserted without an `_id` lookup, so each may turn out to be a
    /// duplicate.
    pub inserted: Vec<RawDocumentBuf>,
    /// Set if the documents are unknown.
    pub is_opaque: bool,
    /// Filled in by watchers, once the writes are registered.
    pub key_hashes: KeyHashes,
}

/// One write of a document.
#[derive(Clone)]
pub(crate) struct NewVersion {
    pub id: IdKey,
    /// The new version; `None` for a deletion.
    pub document: Option<Contents>,
    pub is_insert: bool,
}

/// Keeps a proposal registered as in flight. It must be kept until the proposal's outcome is known,
/// and must not be dropped inside the `enqueue` callback, which runs under the registry's lock.
pub struct InFlight {
    pending: PendingWrites,
    ticket: Ticket,
    entry: Arc<PendingEntry>,
    keys: Vec<LatchKey>,
    is_as_predicted: bool,
}

/// One request's latches and reservations; released when it is dropped.
pub struct Writer {
    pending: PendingWrites,
    ticket: Ticket,
    /// The latches that this writer holds or waits for.
    keys: Vec<LatchKey>,
    /// Those of `keys` that a transaction held when they were latched.
    found_held: BTreeSet<LatchKey>,
    /// The keys for whose transactions this writer waits, or that it has reserved.
    queued: Vec<LatchKey>,
    reservation: Reservation,
    /// Set once a transaction has blocked this writer. Its evaluations then make the checks that
    /// would otherwise be wasted: they latch new `_id`s, and read the session's record.
    pub(crate) was_blocked: bool,
    /// Whether the current evaluation must wait for a transaction that holds its whole collection.
    writes_documents: bool,
    /// The size of the current evaluation's results, when it was last reported.
    charged_bytes: usize,
    /// The position from which early searches are stale, as an earlier evaluation has found.
    pub(crate) stale_from: Option<usize>,
}

/// Lets work on another thread, or deep in a search, ask about one writer's latches.
pub struct LatchProbe {
    pending: PendingWrites,
    writer: Ticket,
    /// Set if the writer holds something else that others may wait for.
    is_privileged: bool,
}

impl LatchProbe {
    /// Whether another writer waits for one of them, or may wait for the writer otherwise.
    pub fn is_awaited(&self) -> bool {
        let state = self.pending.0.lock();
        let mut latches = state.awaited.iter().map(|key| &state.latches[key]);
        self.is_privileged || latches.any(|it| it.owner == self.writer && !it.waiters.is_empty())
    }
}

/// The result of [`Writer::latch`].
pub(crate) enum Latched {
    /// No write of the document is in flight. The caller must read it from a snapshot that is at
    /// least as new as this call.
    Applied,
    Pending(Option<Contents>),
    Busy,
}

/// Why [`Writer::submit`] did nothing.
pub(crate) enum NotSubmitted {
    /// A version that the writer has read will not be applied, or a transaction holds a document that it
    /// changes.
    Outdated,
    /// The watch has entries that the writer has not considered.
    Behind,
}

impl Target {
    pub(crate) fn new(namespace: &Namespace, id: Option<u32>) -> Target {
        Target {
            name: Hashes::of(namespace),
            id,
        }
    }

    pub(crate) fn key(self, id: &IdKey) -> LatchKey {
        LatchKey(self.name.document(id.as_bytes()))
    }

    /// The key under which a transaction holds the whole collection.
    pub(crate) fn place(self) -> LatchKey {
        LatchKey(self.name.place())
    }

    fn overlaps(self, other: Target) -> bool {
        self.place() == other.place() || (self.id.is_some() && self.id == other.id)
    }
}

impl CollectionWrites {
    pub(crate) fn new(target: Target) -> CollectionWrites {
        CollectionWrites {
            target,
            versions: Vec::new(),
            inserted: Vec::new(),
            is_opaque: false,
            key_hashes: KeyHashes::default(),
        }
    }

    /// The keys that the writes need, and that the writer may not have latched.
    fn unlatched_keys(&self) -> impl Iterator<Item = LatchKey> {
        let ids = (self.inserted.iter()).filter_map(|it| IdKey::of_document(it.as_bytes()));
        let keys = ids.map(|id| self.target.key(&id));
        keys.chain([self.target.place()])
    }

    fn count(&self) -> usize {
        self.versions.len() + self.inserted.len()
    }

    fn version_bytes(&self) -> usize {
        let documents = self.versions.iter().flat_map(|it| &it.document);
        documents.map(|document| document.len()).sum()
    }
}

impl PendingEntry {
    /// Whether the outcome is known, so that the applied state shows everything the entry will ever
    /// write.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Acquire)
    }

    /// Whether the proposal was rejected, and so is not in the log of this term.
    pub(crate) fn is_rejected(&self) -> bool {
        self.is_rejected.load(Ordering::Acquire)
    }

    pub(crate) fn writes_to(&self, target: Target) -> impl Iterator<Item = &CollectionWrites> {
        let writes = self.writes.iter();
        writes.filter(move |writes| writes.target.overlaps(target))
    }

    fn version_bytes(&self) -> usize {
        let writes = self.writes.iter();
        writes.map(CollectionWrites::version_bytes).sum()
    }

    /// Adds the entry's size to `total`, unless that was done before, and returns the size.
    fn charge(&self, total: &Arc<AtomicUsize>) -> usize {
        let charge = self.charge.get_or_init(|| {
            let inserted = self.writes.iter().flat_map(|writes| &writes.inserted);
            let count: usize = self.writes.iter().map(CollectionWrites::count).sum();
            let bytes = self.version_bytes()
                + inserted.map(|it| it.as_bytes().len()).sum::<usize>()
                + count * WRITE_OVERHEAD_BYTES;
            total.fetch_add(bytes, Ordering::Relaxed);
            let total = total.clone();
            WatchedCharge { bytes, total }
        });
        charge.bytes
    }
}

impl PendingWrites {
    /// Starts a write.
    pub fn writer(&self) -> Writer {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Writer {
            pending: self.clone(),
            ticket: Ticket(LAST.fetch_add(1, Ordering::Relaxed)),
            keys: Vec::new(),
            found_held: BTreeSet::new(),
            queued: Vec::new(),
            reservation: Reservation::None,
            was_blocked: false,
            writes_documents: false,
            charged_bytes: 0,
            stale_from: None,
        }
    }

    /// The size of the document versions in flight. Nothing here limits it: the caller must wait
    /// before evaluating while it is too large.
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// The size of all document versions that have been in flight.
    pub fn total_bytes(&self) -> u64 {
        self.0.lock().total_bytes
    }

    /// [`PendingWrites::bytes`], plus the results that evaluations have reported.
    pub fn charged_bytes(&self) -> usize {
        let state = self.0.lock();
        state.bytes + state.evaluating_bytes
    }

    /// Registers a commit. `enqueue` runs under a lock, and must only queue the proposal.
    pub fn submit_commit(&self, writes: &CommitWrites, enqueue: impl FnOnce(InFlight)) {
        let mut state = self.0.lock();
        enqueue(self.register(&mut state, writes.0.clone(), Vec::new()));
    }

    /// Registers a proposal that stores unknown documents in a collection, such as a rename.
    /// Concurrent claims and early searches become stale.
    pub fn register_opaque(&self, namespace: &Namespace) -> InFlight {
        let writes = CollectionWrites {
            is_opaque: true,
            ..CollectionWrites::new(Target::new(namespace, None))
        };
        self.register(&mut self.0.lock(), Arc::new([writes]), Vec::new())
    }

    fn register(
        &self,
        state: &mut State,
        writes: Arc<[CollectionWrites]>,
        keys: Vec<LatchKey>,
    ) -> InFlight {
        let entry = Arc::new(PendingEntry {
            writes,
            is_settled: AtomicBool::new(false),
            is_rejected: AtomicBool::new(false),
            charge: OnceLock::new(),
        });
        for watched in state.watches.values_mut() {
            watched.add([&entry], &state.watched_bytes);
        }
        let ticket = state.next_ticket();
        let bytes = entry.version_bytes();
        state.bytes += bytes;
        state.total_bytes += bytes as u64;
        state.in_flight.insert(ticket, entry.clone());
        InFlight {
            pending: self.clone(),
            ticket,
            entry,
            keys,
            is_as_predicted: false,
        }
    }

    /// Whether nothing is locked, in flight or watched.
    pub fn is_idle(&self) -> bool {
        let state = self.0.lock();
        state.evaluating_bytes == 0
            && state.latches.is_empty()
            && state.holders.is_empty()
            && state.in_flight.is_empty()
            && state.watches.is_empty()
    }
}

impl State {
    fn next_ticket(&mut self) -> Ticket {
        self.last_ticket.0 += 1;
        self.last_ticket
    }
}

impl InFlight {
    /// Reports the outcome: the reply, or `None` if this member has not applied the entry.
    pub fn settle(&mut self, reply: Option<&Reply>) {
        self.entry
            .is_rejected
            .store(reply.is_none(), Ordering::Release);
        self.entry.is_settled.store(true, Ordering::Release);
        self.is_as_predicted = match reply {
            Some(Reply::Results(reply)) => reply.is_complete,
            Some(Reply::Failed(_)) | None => false,
            Some(_) => true,
        };
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.entry.is_settled.store(true, Ordering::Release);
        let bytes = self.entry.version_bytes();
        let mut woken = Vec::new();
        let mut guard = self.pending.0.lock();
        let state = &mut *guard;
        let registered = state.in_flight.remove(&self.ticket);
        assert!(registered.is_some(), "an entry is removed once");
        state.bytes -= bytes;
        for key in &self.keys {
            let Slot::Occupied(mut slot) = state.latest.entry(*key) else {
                unreachable!("a chain lasts as long as its versions");
            };
            let latest = slot.get_mut();
            latest.versions -= 1;
            if !self.is_as_predicted {
                latest.is_broken = true;
                if let Some(latch) = state.latches.get_mut(key) {
                    latch.is_outdated = true;
                }
            }
            if latest.versions == 0 {
                woken.append(&mut slot.remove().waiters);
            }
        }
        assert!(
            !state.in_flight.is_empty() || (state.latest.is_empty() && state.bytes == 0),
            "every pending version belongs to an entry in flight"
        );
        drop(guard);
        woken.into_iter().for_each(|wake| wake());
    }
}

impl Writer {
    pub(crate) fn latch_probe(&self, is_privileged: bool) -> LatchProbe {
        LatchProbe {
            pending: self.pending.clone(),
            writer: self.ticket,
            is_privileged: is_privileged || !self.queued.is_empty(),
        }
    }

    /// Takes a latch if it is free and the document's version is known.
    pub(crate) fn latch(&mut self, key: LatchKey) -> Latched {
        let state = &mut *self.pending.0.lock();
        let latest = state.latest.get(&key);
        if latest.is_some_and(|latest| latest.is_broken) {
            return Latched::Busy;
        }
        match state.latches.entry(key) {
            Slot::Occupied(latch) if latch.get().owner != self.ticket => return Latched::Busy,
            Slot::Occupied(_) => {}
            Slot::Vacant(free) => {
                free.insert(Latch::new(self.ticket));
                self.keys.push(key);
            }
        }
        if state.holders.blocks(key) {
            self.found_held.insert(key);
        }
        match latest {
            Some(latest) => Latched::Pending(latest.document.clone()),
            None => Latched::Applied,
        }
    }

    /// Queues for a busy latch, and calls `wake` when evaluation can continue. The writer releases
    /// its latches with higher keys, so that waiting in key order prevents deadlocks. It keeps
    /// those with lower keys, so that each wait makes progress.
    pub fn await_latch(&mut self, key: LatchKey, wake: Box<dyn FnOnce() + Send>) {
        self.charge(0);
        self.release_from(key);
        let mut state = self.pending.0.lock();
        if let Some(latest) = state.latest.get_mut(&key).filter(|it| it.is_broken) {
            return latest.waiters.push(wake);
        }
        self.keys.push(key);
        if let Some(latch) = state.latches.get_mut(&key) {
            latch.waiters.push_back((self.ticket, wake));
            state.awaited.insert(key);
            return;
        }
        state.latches.insert(key, Latch::new(self.ticket));
        drop(state);
        wake();
    }

    /// Reports the size of the results that this writer holds. Returns the total size of all
    /// writers' results and the pending versions, unless nothing has changed.
    pub(crate) fn charge(&mut self, bytes: usize) -> Option<usize> {
        if bytes == self.charged_bytes {
            return None;
        }
        let mut state = self.pending.0.lock();
        state.evaluating_bytes -= std::mem::replace(&mut self.charged_bytes, bytes);
        state.evaluating_bytes += bytes;
        Some(state.bytes + state.evaluating_bytes)
    }

    /// Forgets the earlier reads. Call before evaluating, with the collection whose documents may be
    /// written. Fails if a transaction is known to hold all of it.
    pub(crate) fn begin(&mut self, written: Option<&Namespace>) -> Result<(), LatchKey> {
        self.writes_documents = written.is_some();
        self.charge(0);
        self.found_held.clear();
        if self.keys.is_empty() && !self.was_blocked {
            return Ok(());
        }
        let mut state = self.pending.0.lock();
        for key in &self.keys {
            let latch = state.latches.get_mut(key).expect("the writer holds it");
            assert_eq!(latch.owner, self.ticket, "a waiting writer must not read");
            latch.is_outdated = false;
        }
        let place = written.map(|it| Target::new(it, None).place());
        (place.filter(|it| state.holders.blocks(*it))).map_or(Ok(()), Err)
    }

    /// Registers an entry and enqueues its proposal under one lock, so that the registry's order is
    /// the log's order. `keys` are those of the versions, and are taken on success. `watched` is a
    /// watch and the number of its entries that the writer has considered.
    pub(crate) fn submit(
        &mut self,
        writes: &Arc<[CollectionWrites]>,
        keys: &mut Vec<LatchKey>,
        watched: Option<(&Watch, usize)>,
        enqueue: &mut dyn FnMut(InFlight),
    ) -> Result<(), NotSubmitted> {
        let [written @ CollectionWrites { versions, .. }] = &**writes else {
            unreachable!("a write has one collection");
        };
        let state = &mut *self.pending.0.lock();
        if self.keys.iter().any(|key| state.latches[key].is_outdated) {
            return Err(NotSubmitted::Outdated);
        }
        let mut needed = keys.iter().copied().chain(written.unlatched_keys());
        let may_be_held = self.writes_documents && !state.holders.is_empty();
        if may_be_held && needed.any(|key| state.holders.blocks(key)) {
            self.was_blocked = true;
            return Err(NotSubmitted::Outdated);
        }
        drop(needed);
        if let Some((watch, considered)) = watched {
            let entries = state
                .watches
                .get(&watch.ticket)
                .and_then(|it| it.entries.as_ref());
            if entries.is_none_or(|entries| entries.len() > considered) {
                return Err(NotSubmitted::Behind);
            }
        }
        let is_held = |key| state.latches.get(key).map(|it| it.owner) == Some(self.ticket);
        assert!(keys.iter().all(is_held), "a write holds its latches");
        let in_flight = self
            .pending
            .register(state, writes.clone(), std::mem::take(keys));
        for (key, version) in in_flight.keys.iter().zip(versions) {
            let latest = state.latest.entry(*key).or_default();
            latest.document.clone_from(&version.document);
            latest.versions += 1;
        }
        enqueue(in_flight);
        Ok(())
    }

    /// Asserts that the writer neither holds nor awaits a latch. Call before a long search.
    #[inline]
    pub fn assert_unlatched(&self) {
        assert!(
            self.keys.is_empty(),
            "latches end with their entry's evaluation"
        );
    }

    /// Releases all latches, and forgets the last evaluation. Reservations stay.
    pub fn release(&mut self) {
        self.stale_from = None;
        self.charge(0);
        self.release_from(LatchKey(0));
    }

    /// Releases the latches with keys from `first` on, handing each to its first waiter.
    fn release_from(&mut self, first: LatchKey) {
        if self.keys.is_empty() {
            return;
        }
        let mut woken = Vec::new();
        let mut state = self.pending.0.lock();
        for key in self.keys.extract_if(.., |key| *key >= first) {
            let Slot::Occupied(mut slot) = state.latches.entry(key) else {
                unreachable!("a latch exists while it is held or waited for");
            };
            let latch = slot.get_mut();
            if latch.owner != self.ticket {
                latch.waiters.retain(|(waiter, _)| *waiter != self.ticket);
            } else if let Some((next, wake)) = latch.waiters.pop_front() {
                latch.owner = next;
                woken.push(wake);
            } else {
                slot.remove();
                state.awaited.remove(&key);
            }
        }
        assert!(
            state.awaited.len() <= state.latches.len(),
            "only a latch has waiters"
        );
        drop(state);
        woken.into_iter().for_each(|wake| wake());
    }
}

impl Latch {
    fn new(owner: Ticket) -> Latch {
        Latch {
            owner,
            is_outdated: false,
            waiters: VecDeque::new(),
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.cancel_reservations();
        self.release();
    }
}
