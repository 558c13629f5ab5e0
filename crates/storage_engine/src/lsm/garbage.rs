//! Estimates how many table entries are no longer visible to any reader, and thus reclaimable.
//!
//! Superseded values are estimated by looking up a sample of each flush's keys in the tables. The
//! counts of tombstones and of entries dropped by compaction are exact.

use std::io;

use crate::lsm::order::Versioned;
use crate::lsm::tables::Tables;

/// The sampling interval, in keys.
const SAMPLED_ONE_IN: u64 = 64;
/// A major compaction is due when garbage exceeds this percentage of the tables' entries.
const GARBAGE_PERCENT_MAX: u64 = 40;

/// Samples the keys that a flush writes.
#[derive(Default)]
pub(crate) struct Sampler {
    keys: u64,
    hits: u64,
}

impl Sampler {
    /// Called once per flushed key, regardless of its number of versions.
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

    /// The estimated number of values in tables that the flush supersedes.
    pub fn superseded(self) -> u64 {
        self.hits * SAMPLED_ONE_IN
    }
}

/// The garbage estimate. It is not persisted across restarts.
#[derive(Default)]
pub(crate) struct Garbage {
    /// The estimated number of values in tables that newer entries supersede.
    hidden: u64,
    /// The number of tombstones that the last major compaction could not drop, which do not count
    /// as garbage.
    kept_tombstones: u64,
}

impl Garbage {
    pub fn superseded(&mut self, values: u64) {
        self.hidden += values;
    }

    /// Records the entries that a compaction dropped.
    pub fn dropped(&mut self, entries: u64) {
        self.hidden = self.hidden.saturating_sub(entries);
    }

    /// Records the removal of whole tables, which are assumed to hold a proportional share of
    /// garbage.
    pub fn removed(&mut self, entries: u64, of: u64) {
        let share = entries as f64 / of.max(1) as f64;
        self.dropped((self.hidden as f64 * share) as u64);
    }

    /// Resets the estimate after a major compaction has dropped all reclaimable entries.
    pub fn compacted_all(&mut self, tables: &Tables) {
        self.hidden = 0;
        self.kept_tombstones = tables.tombstones;
    }

    /// The estimated number of reclaimable entries.
    pub fn entries(&self, tables: &Tables) -> u64 {
        let tombstones = tables.tombstones.saturating_sub(self.kept_tombstones);
        // Each tombstone is garbage itself and hides a value. `hidden` includes that value only if
        // the tombstone was flushed since the last restart.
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
    fn superseded_values_are_extrapolated_from_sampled_keys() {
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
