//! How much of what the tables hold nobody can see any more: by how much compaction would shrink
//! them.
//!
//! An estimate: of the keys that a flush writes, every few-th is looked up in the tables, where it
//! supersedes a value. Tombstones are counted in the tables. What compaction drops is known
//! exactly.

use std::io;

use crate::lsm::order::Versioned;
use crate::lsm::tables::Tables;

/// One key of so many is looked up.
const SAMPLED_ONE_IN: u64 = 64;
/// Garbage is worth a compaction of its own when it makes up more than this share (in percent) of
/// the tables.
const GARBAGE_PERCENT_MAX: u64 = 40;

/// Looks up some of the keys that a flush writes.
#[derive(Default)]
pub(crate) struct Sampler {
    keys: u64,
    hits: u64,
}

impl Sampler {
    /// `key` is flushed, with however many versions.
    pub fn flushed(
        &mut self,
        key: &[u8],
        look_up: impl FnOnce(&[u8]) -> io::Result<Option<Versioned>>,
    ) -> io::Result<()> {
        self.keys += 1;
        if self.keys.is_multiple_of(SAMPLED_ONE_IN) {
            self.hits += u64::from(look_up(key)?.is_some_and(|entry| entry.value.is_some()));
        }
        Ok(())
    }

    /// About how many values in tables have been superseded.
    pub fn superseded(self) -> u64 {
        self.hits * SAMPLED_ONE_IN
    }
}

/// What is known since the start.
#[derive(Default)]
pub(crate) struct Garbage {
    /// Values in tables that newer ones hide.
    hidden: u64,
    /// Tombstones that the last major compaction has left.
    kept_tombstones: u64,
}

impl Garbage {
    pub fn superseded(&mut self, values: u64) {
        self.hidden += values;
    }

    /// A compaction wrote so many entries less than it read.
    pub fn dropped(&mut self, entries: u64) {
        self.hidden = self.hidden.saturating_sub(entries);
    }

    /// Whole tables are removed, with their share of the garbage.
    pub fn removed(&mut self, entries: u64, of: u64) {
        let share = entries as f64 / of.max(1) as f64;
        self.dropped((self.hidden as f64 * share) as u64);
    }

    /// A major compaction has dropped all that can be dropped: the estimate was too high.
    pub fn compacted_all(&mut self, tables: &Tables) {
        self.hidden = 0;
        self.kept_tombstones = tables.tombstones;
    }

    /// Entries that could be dropped.
    pub fn entries(&self, tables: &Tables) -> u64 {
        let tombstones = tables.tombstones.saturating_sub(self.kept_tombstones);
        // A tombstone hides a value, which was counted when it was flushed in this life of the
        // process, and goes itself.
        self.hidden.max(tombstones) + tombstones
    }

    pub fn is_high(&self, tables: &Tables) -> bool {
        self.entries(tables) * 100 > tables.entries * GARBAGE_PERCENT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_so_many_th_key_stands_for_the_others() {
        let mut sampler = Sampler::default();
        let mut looked_up = 0;
        for number in 0..640_u64 {
            sampler
                .flushed(&number.to_be_bytes(), |key| {
                    looked_up += 1;
                    let entry = Versioned {
                        version: 1,
                        value: Some(key.into()),
                    };
                    Ok((looked_up > 5).then_some(entry))
                })
                .unwrap();
        }
        assert_eq!(looked_up, 10);
        assert_eq!(sampler.superseded(), 5 * SAMPLED_ONE_IN);
    }
}
