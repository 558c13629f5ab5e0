//! When each block of record ids was last written, so that readers can cache what they derive from
//! its documents.
//!
//! Apply stamps a block before it publishes the entry. If a snapshot at index `R` then reads a stamp
//! `S <= R`, no entry in `(S, R]` has written the block. So all snapshots at or after `S` that read
//! the same stamp see the same documents. Blocks that share a slot only invalidate each other.

use std::sync::atomic::{AtomicU64, Ordering};

use storage_engine::Batch;

use crate::keyspace;

/// The number of consecutive record ids that share a stamp.
pub const STAMPED_RECORDS: u64 = 1024;
/// Enough for 16 million documents before slots are shared.
const SLOTS: usize = 1 << 14;
/// Spreads the first blocks of consecutive collections: `SLOTS` divided by the golden ratio.
const COLLECTION_STRIDE: u64 = 10_125;

pub(crate) struct WriteStamps(Box<[AtomicU64]>);

impl WriteStamps {
    /// Anything may have been written up to `applied`.
    pub fn new(applied: u64) -> WriteStamps {
        WriteStamps((0..SLOTS).map(|_| AtomicU64::new(applied)).collect())
    }

    /// Notes the writes of the entry `index`, which must not be published yet.
    pub fn stamp(&self, index: u64, batch: &Batch) {
        for (collection_id, record_id) in batch.iter().filter_map(|it| keyspace::record_of(&it.0)) {
            // Publishing the entry orders this store before the loads of its readers.
            self.slot(collection_id, record_id)
                .store(index, Ordering::Relaxed);
        }
    }

    pub fn get(&self, collection_id: u32, record_id: u64) -> u64 {
        self.slot(collection_id, record_id).load(Ordering::Relaxed)
    }

    fn slot(&self, collection_id: u32, record_id: u64) -> &AtomicU64 {
        let block = u64::from(collection_id) * COLLECTION_STRIDE + record_id / STAMPED_RECORDS;
        &self.0[(block % SLOTS as u64) as usize]
    }
}
