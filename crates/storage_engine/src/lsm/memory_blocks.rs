//! Column blocks of the measurements in a memtable, which scans encode for later scans.
//!
//! Invariant: a block has the newest entry of every key that the memtable had in its range at
//! [`Blocks::mark`]. A reader first discards the blocks into whose ranges anything was written
//! since. Measurements mostly arrive in time order, after the last block of their series, so each
//! is usually encoded once.
//!
//! The blocks count towards the memtable's size, and are freed with it.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use columns::{Builder, series_of};
use parking_lot::Mutex;

use crate::Slice;
use crate::engine::{ColumnBlock, Piece, Version};
use crate::lsm::memtable::{Mark, Memtable, Position};
use crate::lsm::order::{Direction, successor};

/// A shorter stretch of measurements is left as rows, until more have arrived.
const ROWS_MIN: usize = 64;
/// A scan stops encoding once it has passed this many entries in a row without finding a block.
const FRUITLESS_ENTRIES_MAX: usize = 1_024;

/// The blocks of one memtable.
#[derive(Default)]
pub(crate) struct MemoryBlocks(Mutex<Blocks>);

#[derive(Default)]
struct Blocks {
    mark: Option<Mark>,
    by_last_key: BTreeMap<Vec<u8>, Encoded>,
    rows: usize,
}

struct Encoded {
    first_key: Vec<u8>,
    bytes: Slice,
    rows: usize,
}

/// The access of one scan to the blocks of memtables.
pub(super) struct BlockReader {
    as_of: Version,
    /// A memtable of this size gets no further blocks.
    memtable_bytes_max: u64,
    /// How many entries the scan may still pass in search of a block to encode.
    patience: usize,
}

impl BlockReader {
    pub fn new(as_of: Version, memtable_bytes_max: u64) -> BlockReader {
        BlockReader {
            as_of,
            memtable_bytes_max,
            patience: FRUITLESS_ENTRIES_MAX,
        }
    }

    /// The piece that begins with the entry at `start`. No other source may have a key from there
    /// to `end` (exclusive), which must be above the entry's key.
    pub fn piece(&mut self, memtable: &Memtable, start: Position, end: &[u8]) -> Piece {
        // Held while encoding, so that concurrent scans do not encode the same rows.
        let mut blocks = memtable.blocks().0.lock();
        blocks.discard_changed(memtable);
        let key = memtable.key(start);
        let (mut end, next) = (end, blocks.ending_at_or_after(key));
        match next {
            Some((last, block)) if *block.first_key <= *key => {
                let block = ColumnBlock::parse(block.bytes.clone());
                return match block.filter(|it| **last < *end && it.newest_version() <= self.as_of) {
                    Some(block) => Piece::Columns(block),
                    None => Piece::RowsUntil(end.min(&successor(last)).to_vec()),
                };
            }
            Some((_, block)) => end = end.min(&block.first_key),
            None => {}
        }
        let end = end.to_vec();
        if memtable.size() >= self.memtable_bytes_max {
            return Piece::RowsUntil(end);
        }
        let Some(first) = self.find_stretch(memtable, start, &end) else {
            return Piece::RowsUntil(end);
        };
        if first != start {
            return Piece::RowsUntil(memtable.key(first).to_vec());
        }
        let Some(block) = self
            .encode(memtable, start, &end)
            .and_then(|it| blocks.add(memtable, it))
        else {
            self.patience = 0;
            return Piece::RowsUntil(end);
        };
        self.patience = FRUITLESS_ENTRIES_MAX;
        Piece::Columns(block)
    }

    /// The first of [`ROWS_MIN`] consecutive measurements of one series.
    fn find_stretch(
        &mut self,
        memtable: &Memtable,
        start: Position,
        end: &[u8],
    ) -> Option<Position> {
        let (mut first, mut rows) = (start, 0);
        for at in positions(memtable, start, end) {
            self.patience = self.patience.checked_sub(1)?;
            if self.measurement(memtable, at).is_none() {
                rows = 0;
                continue;
            }
            if rows == 0 || series_of(memtable.key(at)) != series_of(memtable.key(first)) {
                (first, rows) = (at, 0);
            }
            rows += 1;
            if rows == ROWS_MIN {
                return Some(first);
            }
        }
        None
    }

    fn encode(&self, memtable: &Memtable, start: Position, end: &[u8]) -> Option<Slice> {
        let mut rows = Builder::default();
        for at in positions(memtable, start, end) {
            let key = memtable.key(at);
            match self.measurement(memtable, at) {
                Some((version, value)) if rows.accepts(key, value) => {
                    rows.push(key, version, value)
                }
                _ => break,
            }
        }
        rows.encode().map(Slice::from)
    }

    /// The newest entry at `at`, if it is a measurement that this scan sees.
    fn measurement<'m>(&self, memtable: &'m Memtable, at: Position) -> Option<(Version, &'m [u8])> {
        let entry = memtable.visible(at, Version::MAX).0?;
        let value = entry.value.as_deref()?;
        let is_usable =
            entry.version <= self.as_of && Builder::is_measurement(memtable.key(at), value);
        is_usable.then_some((entry.version, value))
    }
}

fn positions<'a>(
    memtable: &'a Memtable,
    start: Position,
    end: &'a [u8],
) -> impl Iterator<Item = Position> + 'a {
    std::iter::successors(Some(start), |at| memtable.step(*at, Direction::Forward))
        .take_while(move |at| memtable.key(*at) < end)
}

impl Blocks {
    fn ending_at_or_after(&self, key: &[u8]) -> Option<(&Vec<u8>, &Encoded)> {
        self.by_last_key
            .range::<[u8], _>((Included(key), Unbounded))
            .next()
    }

    fn discard_changed(&mut self, memtable: &Memtable) {
        let now = memtable.mark();
        let Some(before) = self.mark.replace(now) else {
            return;
        };
        // After so many writes, encoding again costs about as much as looking them up.
        if memtable.entries_since(before) > 2 * self.rows {
            (self.by_last_key, self.rows) = (BTreeMap::new(), 0);
            return;
        }
        for key in memtable.keys_between(before, now) {
            let around = self.ending_at_or_after(key);
            if let Some((last, block)) = around.filter(|(_, it)| *it.first_key <= *key) {
                let last = last.clone();
                self.rows -= block.rows;
                self.by_last_key.remove(&last);
            }
        }
    }

    fn add(&mut self, memtable: &Memtable, bytes: Slice) -> Option<ColumnBlock> {
        let block = ColumnBlock::parse(bytes.clone())?;
        let (first_key, rows) = (block.first_key(), block.rows());
        // A discarded block stays charged, so blocks that keep changing lead to an earlier flush.
        memtable.charge(bytes.len() + 2 * first_key.len() + size_of::<Encoded>());
        self.rows += rows;
        let encoded = Encoded {
            first_key,
            bytes,
            rows,
        };
        self.by_last_key.insert(block.last_key(), encoded);
        Some(block)
    }
}
