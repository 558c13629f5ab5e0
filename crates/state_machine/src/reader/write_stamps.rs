//! When each block of record ids was last written, and which of its records were written recently,
//! so that readers can cache what they derive from documents and keep it up to date.
//!
//! Apply stamps a block before it publishes the entry. If a snapshot at index `R` then reads a stamp
//! `S <= R`, no entry in `(S, R]` has written the block. So all snapshots at or after `S` that read
//! the same stamp see the same documents. Blocks that share a slot only invalidate each other.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use storage_engine::Batch;

use crate::keyspace;

/// The number of consecutive record ids that share a stamp.
pub const STAMPED_RECORDS: u64 = 1024;
/// Enough for 16 million documents before slots are shared.
const SLOTS: usize = 1 << 14;
/// Spreads the first blocks of consecutive collections: `SLOTS` divided by the golden ratio.
const COLLECTION_STRIDE: u64 = 10_125;
/// The writes that are remembered, in 1 MiB.
const RECENT_WRITES_MAX: usize = (1 << 20) / size_of::<Write>();
/// The writes of one slot that a reader follows. Apply waits for it meanwhile.
const FOLLOWED_WRITES_MAX: usize = 2 * STAMPED_RECORDS as usize;

pub(crate) struct WriteStamps {
    /// Stored only while `recent` is locked.
    stamps: Box<[AtomicU64]>,
    recent: Mutex<RecentWrites>,
}

/// The latest writes, numbered from 1. Those of one slot form a chain from the newest to the oldest.
struct RecentWrites {
    writes: VecDeque<Write>,
    last_number: u64,
    /// The number of each slot's newest write; 0 if it has none.
    newest: Vec<u64>,
}

/// The write of one record. Its own log index is the stamp that the next write of the slot replaced.
struct Write {
    replaced_stamp: u64,
    /// The difference to the number of the slot's previous write.
    distance: u32,
    /// The record id, relative to its block.
    offset: u16,
}

impl WriteStamps {
    /// Anything may have been written up to `applied`.
    pub fn new(applied: u64) -> WriteStamps {
        WriteStamps {
            stamps: (0..SLOTS).map(|_| AtomicU64::new(applied)).collect(),
            recent: Mutex::new(RecentWrites {
                writes: VecDeque::new(),
                last_number: 0,
                newest: vec![0; SLOTS],
            }),
        }
    }

    /// Notes the writes of the entry `index`, which must not be published yet.
    pub fn stamp(&self, index: u64, batch: &Batch) {
        self.stamp_records(
            index,
            batch.iter().filter_map(|it| keyspace::record_of(&it.0)),
        );
    }

    fn stamp_records(&self, index: u64, records: impl Iterator<Item = (u32, u64)>) {
        let mut recent = self.recent.lock();
        for (collection_id, record_id) in records {
            let slot = slot_of(collection_id, record_id);
            recent.push(slot, self.stamps[slot].load(Ordering::Relaxed), record_id);
            // Publishing the entry orders this store before the loads of its readers.
            self.stamps[slot].store(index, Ordering::Relaxed);
        }
    }

    pub fn get(&self, collection_id: u32, record_id: u64) -> u64 {
        self.stamps[slot_of(collection_id, record_id)].load(Ordering::Relaxed)
    }

    /// See [`crate::ReadableState::records_differing`]. Both log indexes must be published.
    pub fn written_between(
        &self,
        collection_id: u32,
        records: Range<u64>,
        indexes: [u64; 2],
    ) -> Option<Vec<u64>> {
        let (after, through) = (indexes[0].min(indexes[1]), indexes[0].max(indexes[1]));
        let block = records.start - records.start % STAMPED_RECORDS;
        assert!(records.end - block <= STAMPED_RECORDS, "within one block");
        let mut written = Vec::new();
        if after == through || self.get(collection_id, block) <= after {
            return Some(written);
        }
        let recent = self.recent.lock();
        let mut stamp = self.get(collection_id, block);
        let mut number = recent.newest[slot_of(collection_id, block)];
        for _ in 0..FOLLOWED_WRITES_MAX {
            let write = recent.get(number)?;
            let record_id = block + u64::from(write.offset);
            if stamp <= through && records.contains(&record_id) {
                written.push(record_id);
            }
            stamp = write.replaced_stamp;
            number -= u64::from(write.distance);
            if stamp <= after {
                drop(recent);
                written.sort_unstable();
                written.dedup();
                return Some(written);
            }
        }
        None
    }
}

impl RecentWrites {
    fn push(&mut self, slot: usize, replaced_stamp: u64, record_id: u64) {
        if self.writes.len() == RECENT_WRITES_MAX {
            self.writes.pop_front();
        }
        self.last_number += 1;
        let previous = std::mem::replace(&mut self.newest[slot], self.last_number);
        self.writes.push_back(Write {
            replaced_stamp,
            // A write at the maximum distance is forgotten too.
            distance: u32::try_from(self.last_number - previous).unwrap_or(u32::MAX),
            offset: (record_id % STAMPED_RECORDS) as u16,
        });
    }

    /// `None` if the write is forgotten, or the number is 0.
    fn get(&self, number: u64) -> Option<&Write> {
        let first_number = self.last_number + 1 - self.writes.len() as u64;
        self.writes.get(number.checked_sub(first_number)? as usize)
    }
}

fn slot_of(collection_id: u32, record_id: u64) -> usize {
    let block = u64::from(collection_id) * COLLECTION_STRIDE + record_id / STAMPED_RECORDS;
    (block % SLOTS as u64) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use splitmix::Random;

    use super::*;

    const START: u64 = 10;

    #[test]
    fn the_records_between_two_indexes_are_those_written() {
        let (stamps, mut random) = (WriteStamps::new(START), Random::new(1));
        let mut history: Vec<(u64, u32, u64)> = Vec::new();
        for index in START + 1..START + 300 {
            let records =
                (0..random.index(6)).map(|_| (random.index(2) as u32, random.index(3_000) as u64));
            let records = Vec::from_iter(records);
            stamps.stamp_records(index, records.iter().copied());
            history.extend(records.iter().map(|it| (index, it.0, it.1)));

            let indexes = [0; 2].map(|_| START + random.index((index - START) as usize + 1) as u64);
            let span = indexes[0].min(indexes[1]) + 1..=indexes[0].max(indexes[1]);
            let first = 256 * random.index(12) as u64;
            let is_asked = |it: &&(u64, u32, u64)| {
                span.contains(&it.0) && it.1 == 1 && (first..first + 256).contains(&it.2)
            };
            let expected = BTreeSet::from_iter(history.iter().filter(is_asked).map(|it| it.2));
            let found = stamps.written_between(1, first..first + 256, indexes);
            assert_eq!(found, Some(Vec::from_iter(expected)), "{indexes:?}");
        }
    }

    #[test]
    fn writes_before_the_start_are_unknown() {
        let stamps = WriteStamps::new(START);
        assert_eq!(stamps.written_between(1, 0..8, [START - 1, START]), None);
        stamps.stamp_records(START + 1, [(1, 3)].into_iter());
        assert_eq!(
            stamps.written_between(1, 0..8, [START - 1, START + 1]),
            None
        );
        assert_eq!(
            stamps.written_between(1, 0..8, [START, START + 1]),
            Some(vec![3])
        );
    }

    #[test]
    fn forgotten_and_too_many_writes_are_unknown() {
        let stamps = WriteStamps::new(START);
        stamps.stamp_records(START + 1, [(1, 3)].into_iter());
        stamps.stamp_records(START + 2, std::iter::repeat_n((2, 5), RECENT_WRITES_MAX));
        stamps.stamp_records(START + 3, [(1, 4), (2, 6)].into_iter());
        let since =
            |collection_id, index| stamps.written_between(collection_id, 0..8, [index, START + 3]);
        assert_eq!(
            (since(1, START), since(1, START + 1)),
            (None, Some(vec![4]))
        );
        assert_eq!(
            (since(2, START + 1), since(2, START + 2)),
            (None, Some(vec![6]))
        );
    }

    #[test]
    fn a_block_that_shares_its_slot_adds_records_but_hides_none() {
        let stamps = WriteStamps::new(START);
        let far = SLOTS as u64 * STAMPED_RECORDS;
        stamps.stamp_records(START + 1, [(1, 3)].into_iter());
        stamps.stamp_records(START + 2, [(1, far + 5)].into_iter());
        assert_eq!(
            stamps.written_between(1, 0..8, [START, START + 2]),
            Some(vec![3, 5])
        );
    }
}
