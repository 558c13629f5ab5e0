//! Estimates which bytes of the tables are live, retained for readers, or reclaimable.
//!
//! Each table is sampled at even distances in its file, so an entry is chosen in proportion to its
//! size on disk. A sample records the version that supersedes it, and is reclaimable once no reader
//! lies between the two. So a tombstone weighs what it hides, and a restart forgets nothing.
//!
//! A table is sampled once. After that, its live samples are looked up in each new flushed table, which
//! mostly costs one probe of a Bloom filter.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use crate::engine::{SpaceUse, Version};
use crate::lsm::list::{Run, TableList, Tier};
use crate::lsm::memtable;
use crate::lsm::table::{Allowance, Table, TableId};
use crate::lsm::view::View;
use crate::{Readers, Slice};

const SAMPLES_PER_TABLE: u64 = 32;
/// The number of tables that one update samples, so that a restart does not delay compaction.
const TABLES_PER_UPDATE_MAX: usize = 16;

/// The samples of the listed tables.
#[derive(Default)]
pub(crate) struct Survey {
    samples: BTreeMap<TableId, Vec<Sample>>,
    /// The tables of level 0 that all samples have been looked up in.
    probed: BTreeSet<TableId>,
}

struct Sample {
    key: Slice,
    hash: u64,
    version: Version,
    fate: Fate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Live,
    Tombstone,
    /// Superseded by this version in the same table.
    SupersededWithin(Version),
    /// Superseded in a newer run, by this version or an earlier one.
    SupersededAbove(Version),
}

/// What the samples show for one set of readers.
#[derive(Default)]
pub(crate) struct Garbage {
    pub space: SpaceUse,
    /// The superseded entries and tombstones, whether or not a reader needs them.
    pub entries: u64,
    /// What only a merge into the last level frees.
    pub merged_bytes: u64,
    pub merged_entries: u64,
    /// The tables that shrink when they are rewritten alone, with the share that this frees.
    pub rewritable: BTreeMap<TableId, f64>,
}

impl Survey {
    /// Catches up with `list`; false if tables remain to be sampled. Must be called before the tables
    /// of level 0 in `list` are compacted.
    pub fn update(&mut self, list: &TableList) -> io::Result<bool> {
        let listed: BTreeSet<TableId> = list.tables().map(Table::id).collect();
        self.samples.retain(|id, _| listed.contains(id));
        let level_0 = list.tier(Tier::Level0);
        let id_of = |run: &Run| run.tables[0].id();
        let unprobed = level_0
            .iter()
            .rposition(|it| !self.probed.contains(&id_of(it)));
        let unprobed = unprobed.map_or(0, |oldest| oldest + 1);
        let mut sampled = 0;
        for (number, run) in list.runs.iter().enumerate() {
            for table in run.tables.iter() {
                if let Some(samples) = self.samples.get_mut(&table.id()) {
                    probe(samples, &list.runs[..number.min(unprobed)])?;
                } else if sampled < TABLES_PER_UPDATE_MAX {
                    let mut samples = sample(table)?;
                    probe(&mut samples, &list.runs[..number])?;
                    self.samples.insert(table.id(), samples);
                    sampled += 1;
                }
            }
        }
        self.probed = level_0.iter().map(id_of).collect();
        Ok(self.samples.len() == listed.len())
    }

    /// Classifies the bytes of `list`. A table that is not sampled yet counts as live.
    pub fn garbage(&self, list: &TableList, readers: &Readers) -> Garbage {
        let mut garbage = Garbage::default();
        for run in &list.runs {
            for table in run.tables.iter() {
                for sample in self.samples_of(table) {
                    garbage.add(sample, (list, run.tier, table), readers);
                }
            }
        }
        garbage
    }

    /// The bytes of the tables that are superseded only by entries that are not flushed yet.
    pub fn superseded_in_memory(&self, list: &TableList, view: &View) -> u64 {
        let is_superseded = |it: &&Sample| {
            it.fate == Fate::Live && view.active.get(&it.key, it.hash, Version::MAX).is_some()
        };
        let bytes = |table: &Table| {
            let count = self.samples_of(table).iter().filter(is_superseded).count();
            count as u64 * table.summary.file_bytes / SAMPLES_PER_TABLE
        };
        list.tables().map(bytes).sum()
    }

    fn samples_of(&self, table: &Table) -> &[Sample] {
        self.samples.get(&table.id()).map_or(&[], Vec::as_slice)
    }
}

impl Garbage {
    fn add(&mut self, sample: &Sample, place: (&TableList, Tier, &Table), readers: &Readers) {
        let (list, tier, table) = place;
        let bytes = table.summary.file_bytes / SAMPLES_PER_TABLE;
        let entries = (table.summary.entries + SAMPLES_PER_TABLE / 2) / SAMPLES_PER_TABLE;
        let dropped_at = list.deleted.deleted_at(&sample.key);
        if sample.key < *table.first() || dropped_at.is_some_and(|it| it <= readers.oldest()) {
            // The purge, or the compaction that has truncated the table, frees these.
            self.space.reclaimable_bytes += bytes;
            return;
        }
        let fate = match dropped_at {
            // Any compaction of the table sees the deletion of the prefix.
            Some(at) if sample.fate == Fate::Live || at <= readers.first_from(sample.version) => {
                Fate::SupersededWithin(at)
            }
            _ => sample.fate,
        };
        // Whether no reader needs the entry, and whether the window of recent versions does not.
        let (is_free, has_left_window) = match fate {
            Fate::Live => return,
            Fate::Tombstone => (
                sample.version <= readers.oldest(),
                sample.version <= readers.since(),
            ),
            Fate::SupersededWithin(next) | Fate::SupersededAbove(next) => (
                next <= readers.first_from(sample.version),
                next <= readers.since(),
            ),
        };
        self.entries += entries;
        if !is_free {
            if has_left_window {
                self.space.snapshot_bytes += bytes;
            } else {
                self.space.window_bytes += bytes;
            }
            return;
        }
        self.space.reclaimable_bytes += bytes;
        match (fate, tier) {
            (Fate::SupersededWithin(_), Tier::Upper | Tier::Last)
            | (Fate::Tombstone, Tier::Last) => {
                *self.rewritable.entry(table.id()).or_default() += 1.0 / SAMPLES_PER_TABLE as f64;
            }
            _ => {
                self.merged_bytes += bytes;
                self.merged_entries += entries;
            }
        }
    }
}

fn sample(table: &Table) -> io::Result<Vec<Sample>> {
    let (mut cursor, mut key) = (table.cursor()?, Vec::new());
    let take = |number: u64| {
        // The offset within each interval varies, or a periodic pattern of writes could evade it.
        let draw = memtable::hash(&(table.id() * SAMPLES_PER_TABLE + number).to_le_bytes());
        let position = number as f64 + draw as f64 / u64::MAX as f64;
        cursor.seek_fraction(table, position / SAMPLES_PER_TABLE as f64)?;
        cursor.entry.copy_key(&mut key);
        let (version, is_tombstone) = (cursor.entry.version(), cursor.entry.value().is_none());
        let fate = match cursor.newer_version(table, &key)? {
            Some(newer) => Fate::SupersededWithin(newer),
            None if is_tombstone => Fate::Tombstone,
            None => Fate::Live,
        };
        let (hash, key) = (memtable::hash(&key), Slice::from(&key));
        Ok(Sample {
            key,
            hash,
            version,
            fate,
        })
    };
    (0..SAMPLES_PER_TABLE).map(take).collect()
}

/// Looks the live samples up in newer runs, from the oldest of them.
fn probe(samples: &mut [Sample], newer: &[Run]) -> io::Result<()> {
    for run in newer.iter().rev() {
        // A large value has several samples.
        for same in samples.chunk_by_mut(|a, b| a.fate == b.fate && a.key == b.key) {
            let Sample {
                key, hash, fate, ..
            } = &same[0];
            if *fate == Fate::Live
                && let Some(table) = run.table_for(key)
                && table.may_contain(key, *hash)?
                && let Some(version) = newest_version(table, key)?
            {
                same.iter_mut()
                    .for_each(|it| it.fate = Fate::SupersededAbove(version));
            }
        }
    }
    Ok(())
}

fn newest_version(table: &Table, key: &[u8]) -> io::Result<Option<Version>> {
    // Unlike a seek, this does not decode a whole column block, whose filter knows only the series.
    let found = table
        .cursor()?
        .look_up(table, key, Version::MAX, &mut Allowance::bypass())?;
    Ok(found.map(|it| it.version))
}
