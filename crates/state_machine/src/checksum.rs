//! The running checksum of everything that apply has written, by which members detect divergence.
//!
//! The checksum starts with the first entry of command format 7, which is the same entry on every
//! member and one that every member can read. It depends only on the log and on apply's writes: not
//! on the engine, and not on counters or the applied position, which are written when a memtable
//! rotates. Each value seeds the next, so a difference persists in all later values.
//! From format 8 on, it also covers data at rest (`apply/compare_data.rs`).
//!
//! The algorithm is part of the log format: members with different algorithms would falsely report
//! divergence.

use storage_engine::{Batch, SortedEntries};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::reply::Reply;

/// The checksum of all writes up to one log index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Checksum(pub u64);

impl Checksum {
    /// The checksum after the entry at `index` has written `batch` and `built`. Their keys are
    /// hashed in ascending order; `batch` has none within the range of `built`.
    pub fn after(self, index: u64, batch: &Batch, built: &SortedEntries) -> Checksum {
        let add = |sum, key: &[u8], value: Option<&[u8]>| {
            let sum = xxh3_64_with_seed(key, sum);
            value.map_or(!sum, |value| xxh3_64_with_seed(value, sum))
        };
        let add_all = |sum, writes: &Batch| {
            let writes = writes.iter();
            writes.fold(sum, |sum, (key, value)| add(sum, key, value.as_deref()))
        };
        let place = |first: &[u8]| batch.partition_point(|(key, _)| key[..] < *first);
        let (before, after) = batch.split_at(built.key(0).map_or(0, place));
        let sum = add_all(xxh3_64_with_seed(&index.to_le_bytes(), self.0), before);
        let built = built.iter();
        let sum = built.fold(sum, |sum, (key, value)| add(sum, key, Some(value)));
        Checksum(add_all(sum, after))
    }

    /// Adds what an entry of format 8 has found out about the stored data.
    pub(crate) fn with_findings(self, reply: &Reply) -> Checksum {
        let finding = match reply {
            Reply::DataCompared(slice) => slice.hash,
            Reply::Results(reply) if reply.differences > 0 => reply.differences,
            _ => return self,
        };
        Checksum(xxh3_64_with_seed(&finding.to_le_bytes(), self.0))
    }
}

impl std::fmt::Display for Checksum {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:016x}", self.0)
    }
}
