//! The inverted index of one filter field: its keys in order, each with the rows that have it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;

use fixedbitset::FixedBitSet;
use roaring::RoaringBitmap;

use super::{Renumbering, encoding};
use crate::filter::{Condition, Key, RowKeys};

#[derive(Default)]
pub struct FilterIndex {
    /// The rows that have the field, with a value of any type.
    present: RoaringBitmap,
    postings: BTreeMap<Box<[u8]>, Postings>,
    postings_bytes: usize,
}

/// The rows that have a given key. The single-row case is stored inline, because most keys of a
/// field such as a date or an id occur only once.
enum Postings {
    One(u32),
    Many(Box<RoaringBitmap>),
}

impl FilterIndex {
    pub fn insert(&mut self, row: u32, keys: RowKeys) {
        self.present.insert(row);
        for key in keys.0 {
            // Copy the key to drop its spare capacity; shrinking it in place might not release that
            // memory.
            match self.postings.entry(key.as_slice().into()) {
                Entry::Vacant(entry) => {
                    self.postings_bytes += entry_bytes(&key);
                    entry.insert(Postings::One(row));
                }
                Entry::Occupied(entry) => {
                    let postings = entry.into_mut();
                    self.postings_bytes -= postings.heap_bytes();
                    postings.insert(row);
                    self.postings_bytes += postings.heap_bytes();
                }
            }
        }
    }

    /// Adds the rows that satisfy `condition` to `rows`, which must have a bit for every row.
    pub fn mark(&self, condition: &Condition, rows: &mut FixedBitSet) {
        let mut mark = |row: u32| rows.insert(row as usize);
        match condition {
            Condition::Exists => self.present.iter().for_each(mark),
            Condition::In(keys) => {
                for postings in keys.iter().filter_map(|key| self.postings.get(&key[..])) {
                    postings.for_each(&mut mark);
                }
            }
            Condition::Range((start, end)) => {
                let range = (
                    start.as_ref().map(Key::as_slice),
                    end.as_ref().map(Key::as_slice),
                );
                for (_, postings) in self.postings.range::<[u8], _>(range) {
                    postings.for_each(&mut mark);
                }
            }
        }
    }

    pub fn compacted(&self, renumbering: &Renumbering, stop: &dyn Fn() -> bool) -> Option<Self> {
        const KEYS_PER_POLL: usize = 256;
        let renumbered = |row: u32| renumbering[row as usize];
        let mut compacted = FilterIndex {
            present: self.present.iter().filter_map(renumbered).collect(),
            ..FilterIndex::default()
        };
        let mut rows = Vec::new();
        for (position, (key, postings)) in self.postings.iter().enumerate() {
            if position % KEYS_PER_POLL == 0 && stop() {
                return None;
            }
            rows.clear();
            postings.for_each(|row| rows.extend(renumbered(row)));
            compacted.add_key(key, &rows);
        }
        Some(compacted)
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<FilterIndex>() + bitmap_bytes(&self.present) + self.postings_bytes
    }

    /// Writes rows as plain lists, so that the format does not depend on the bitmap library.
    pub fn write(&self, out: &mut dyn io::Write) -> io::Result<()> {
        let mut rows: Vec<u32> = self.present.iter().collect();
        encoding::write_numbers(out, &rows)?;
        encoding::write_length(out, self.postings.len())?;
        for (key, postings) in &self.postings {
            rows.clear();
            postings.for_each(|row| rows.push(row));
            encoding::write_bytes(out, key)?;
            encoding::write_numbers(out, &rows)?;
        }
        Ok(())
    }

    pub fn read(row_count: u32, input: &mut dyn io::Read) -> io::Result<FilterIndex> {
        let mut index = FilterIndex {
            present: encoding::read_rows(input, row_count)?.into_iter().collect(),
            ..FilterIndex::default()
        };
        for _ in 0..encoding::read_number(input)? {
            let key = encoding::read_bytes(input)?;
            index.add_key(&key, &encoding::read_rows(input, row_count)?);
        }
        Ok(index)
    }

    fn add_key(&mut self, key: &[u8], rows: &[u32]) {
        let postings = match rows {
            [] => return,
            [row] => Postings::One(*row),
            _ => Postings::Many(Box::new(rows.iter().collect())),
        };
        self.postings_bytes += entry_bytes(key) + postings.heap_bytes();
        self.postings.insert(key.into(), postings);
    }
}

impl Postings {
    fn insert(&mut self, row: u32) {
        match self {
            Postings::One(first) => *self = Postings::Many(Box::new([*first, row].into())),
            Postings::Many(rows) => {
                rows.insert(row);
            }
        }
    }

    fn for_each(&self, mut visit: impl FnMut(u32)) {
        match self {
            Postings::One(row) => visit(*row),
            Postings::Many(rows) => rows.iter().for_each(visit),
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Postings::One(_) => 0,
            Postings::Many(rows) => size_of::<RoaringBitmap>() + bitmap_bytes(rows),
        }
    }
}

/// The memory for a key and its slot in the B-tree, whose nodes are a little more than half full.
pub(super) fn entry_bytes(key: &[u8]) -> usize {
    key.len() + size_of::<(Box<[u8]>, Postings)>() * 15 / 8
}

/// The memory of a bitmap, with an allowance for the spare capacity of its vectors.
fn bitmap_bytes(bitmap: &RoaringBitmap) -> usize {
    /// The size of a container. A roaring bitmap has one per 2^16 rows, and initially allocates
    /// room for four.
    const CONTAINER_BYTES: usize = 40;
    let span = bitmap.max().unwrap_or(0) - bitmap.min().unwrap_or(0);
    let containers = ((span >> 16) as usize).min(bitmap.len() as usize).max(4);
    containers * CONTAINER_BYTES + bitmap.serialized_size() * 5 / 4
}
