//! The write journal of a collection: a ring buffer of the keys of the most recently inserted or
//! changed documents. It answers "which documents may have moved in a sort order since this
//! snapshot?" from replicated state, so every member gets the same answer, also after a restart or
//! a snapshot transfer.
//!
//! Only claims (sorted writes) of command format 6 read it, and only their collections pay for it.
//! Recording starts with the first claim for which another entry was applied between planning and
//! apply. It stops when its *lease* ends, after [`LEASE_WRITES`] writes without such a claim.
//! Deletions are not recorded, because they cannot move a document ahead in the order.
//!
//! ```text
//! head:  prefix                → version u8 · next sequence u64 · end of the lease u64
//! slot:  prefix · slot, u16 BE → the id part of the document's key
//! ```

use std::collections::BTreeSet;
use std::ops::Bound;

use storage_engine::{Slice, StorageFault};

use crate::catalog::{CollectionEntry, damaged};
use crate::command::JournalPosition;
use crate::fields::{DecodeError, Input, Output};
use crate::keyspace::{self, DroppedSpace, KeySpace};
use crate::reader::{ReadableState, Snapshot};

const VERSION: u8 = 1;
/// Slots in the ring. Part of the stored format.
const SLOTS: u64 = 1 << u16::BITS;
/// The number of writes that are recorded after a renewal of the lease. Apply depends on it, so it
/// must not change.
const LEASE_WRITES: u64 = 2 * SLOTS;
const READING: &str = "reading a write journal";

/// Reads one key of the state that holds the journal.
pub(crate) type ReadKey<'a> = &'a dyn Fn(&[u8]) -> Result<Option<Slice>, StorageFault>;

impl JournalPosition {
    /// The end of the collection's journal in `state`; `None` if it is not recording.
    pub fn of(
        state: &dyn ReadableState,
        collection: &CollectionEntry,
    ) -> Result<Option<Self>, StorageFault> {
        Ok(WriteJournal::read(&|key| state.get_key(key), collection)?.position())
    }

    /// The keys of the documents written between this position and `state`; `None` if there were
    /// more than `writes_max` writes, or the journal does not hold them all.
    pub fn later_writes(
        self,
        state: &dyn ReadableState,
        collection: &CollectionEntry,
        writes_max: u64,
    ) -> Result<Option<BTreeSet<Vec<u8>>>, StorageFault> {
        let read: ReadKey<'_> = &|key| state.get_key(key);
        WriteJournal::read(read, collection)?.written_since(read, self, writes_max)
    }
}

impl Snapshot {
    /// Whether the state holds a journal, or a dropped one that is not reclaimed yet. Releases
    /// before feature level 7 treat either as corruption.
    pub fn has_write_journals(&self) -> Result<bool, StorageFault> {
        let (from, to) = ([KeySpace::Dropped as u8], [KeySpace::Dropped as u8 + 1]);
        for entry in self.range(Bound::Included(&from), Bound::Excluded(&to)) {
            if let Some(DroppedSpace::WriteJournal(_)) = keyspace::dropped_of_key(&entry?.0) {
                return Ok(true);
            }
        }
        Ok(self.catalog().collections().any(|it| it.has_write_journal))
    }
}

/// The head record of one journal: the next sequence number, and the one at which recording stops.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WriteJournal {
    collection_id: u32,
    next: u64,
    lease_end: u64,
}

impl WriteJournal {
    /// Reads the journal's head. For a collection that never had a journal, returns an inactive one
    /// without reading a key.
    pub(crate) fn read(
        read: ReadKey<'_>,
        collection: &CollectionEntry,
    ) -> Result<Self, StorageFault> {
        if !collection.has_write_journal {
            return Ok(WriteJournal {
                collection_id: collection.id,
                ..WriteJournal::default()
            });
        }
        let head = read(&keyspace::write_journal_prefix(collection.id))?;
        let head = head.ok_or_else(|| damaged(READING, "its head is missing"))?;
        Self::decode(collection.id, &head).map_err(|error| damaged(READING, error))
    }

    /// The end of the journal; `None` while it is not recording.
    pub(crate) fn position(&self) -> Option<JournalPosition> {
        (self.next < self.lease_end).then_some(JournalPosition {
            collection_id: self.collection_id,
            sequence: self.next,
        })
    }

    /// See [`JournalPosition::later_writes`].
    pub(crate) fn written_since(
        &self,
        read: ReadKey<'_>,
        since: JournalPosition,
        writes_max: u64,
    ) -> Result<Option<BTreeSet<Vec<u8>>>, StorageFault> {
        let writes = self.next.checked_sub(since.sequence);
        if self.position().is_none()
            || since.collection_id != self.collection_id
            || writes.is_none_or(|writes| writes > writes_max.min(SLOTS))
        {
            return Ok(None);
        }
        let mut keys = BTreeSet::new();
        for sequence in since.sequence..self.next {
            // A missing slot is not treated as corruption: `since` comes from a command, and a bad
            // command must not be able to stop the member.
            let Some(id) = read(&self.slot_key(sequence))? else {
                return Ok(None);
            };
            keys.insert(keyspace::document_key_from_id_part(self.collection_id, &id));
        }
        Ok(Some(keys))
    }

    /// Keeps the journal recording for at least one more turn of the ring. Returns whether the head
    /// has changed.
    pub(crate) fn renew(&mut self) -> bool {
        if self.lease_end > self.next + SLOTS {
            return false;
        }
        if self.position().is_none() {
            // Writes were missed, so invalidate every earlier position.
            self.next += SLOTS + 1;
        }
        self.lease_end = self.next + LEASE_WRITES;
        true
    }

    /// Records a write. Returns the key and value of the slot to store.
    pub(crate) fn append(&mut self, document_key: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let slot = self.slot_key(self.next);
        self.next += 1;
        (slot, keyspace::id_part(document_key).to_vec())
    }

    /// The key and value of the head.
    pub(crate) fn head(&self) -> (Vec<u8>, Vec<u8>) {
        let mut output = Output::default();
        output.u8(VERSION);
        output.u64(self.next);
        output.u64(self.lease_end);
        let key = keyspace::write_journal_prefix(self.collection_id);
        (key.to_vec(), output.bytes)
    }

    fn decode(collection_id: u32, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Input::of_version(bytes, VERSION)?;
        let journal = WriteJournal {
            collection_id,
            next: input.u64("next sequence")?,
            lease_end: input.u64("end of the lease")?,
        };
        input.finish()?;
        Ok(journal)
    }

    fn slot_key(&self, sequence: u64) -> Vec<u8> {
        let prefix = keyspace::write_journal_prefix(self.collection_id);
        [&prefix[..], &((sequence % SLOTS) as u16).to_be_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn recording_at(next: u64) -> (WriteJournal, JournalPosition) {
        let journal = WriteJournal {
            collection_id: 1,
            next,
            lease_end: LEASE_WRITES,
        };
        (journal, journal.position().expect("within the lease"))
    }

    /// Whether the journal can list the writes since `since`, given that every slot is filled.
    fn covers(journal: &WriteJournal, since: JournalPosition) -> bool {
        let keys = journal.written_since(&|_| Ok(Some(Slice::from(&b"id"[..]))), since, u64::MAX);
        keys.expect("no fault").is_some()
    }

    #[test]
    fn writes_are_read_across_the_end_of_the_ring() {
        let (mut journal, since) = recording_at(SLOTS - 2);
        let keys = (0..4).map(|id| keyspace::document_key_from_id_part(1, &[id]));
        let keys: BTreeSet<_> = keys.collect();
        let slots: BTreeMap<_, _> = keys.iter().map(|key| journal.append(key)).collect();
        let read: ReadKey<'_> = &|key| Ok(slots.get(key).map(|id| Slice::from(&id[..])));
        let written = |max| journal.written_since(read, since, max).expect("no fault");
        assert_eq!(written(4), Some(keys));
        assert_eq!(written(3), None);
    }

    #[test]
    fn overwritten_slots_are_not_read() {
        let (_, since) = recording_at(0);
        assert!(covers(&recording_at(SLOTS).0, since));
        assert!(!covers(&recording_at(SLOTS + 1).0, since));
    }

    #[test]
    fn a_gap_in_the_recording_invalidates_earlier_positions() {
        let (mut journal, since) = recording_at(LEASE_WRITES - 1);
        let mut renewed_in_time = journal;
        assert!(renewed_in_time.renew() && covers(&renewed_in_time, since));
        journal.append(b"the last write of the lease");
        assert!(!covers(&journal, since));
        assert!(journal.renew() && !journal.renew());
        assert!(!covers(&journal, since));
    }
}
