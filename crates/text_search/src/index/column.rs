//! Column storage for a field that is not analyzed, with access by document and by value.
//!
//! Values are byte strings, stored in document order for sorting, facets and scores. For searches
//! by value, each full block of values also has a sorted permutation. A number thus takes 10 bytes,
//! less than in a BSON array, and an insert only sorts the blocks that it fills.

use std::ops::Range;

use fixedbitset::FixedBitSet;

use super::memory::{heap_bytes, push, reserve};
use super::row_of;

const BLOCK_VALUES: usize = 4096;
/// The maximum number of ranges for which a block is binary-searched. With more, testing each value
/// of the block is cheaper.
const SEARCHED_RANGES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Column {
    /// The document number of each row, ascending.
    numbers: Vec<u32>,
    /// For each row, its range of indexes into `values`. Values ascend within a row.
    rows: Extents,
    /// For each value, its range in `bytes`.
    values: Extents,
    bytes: Vec<u8>,
    /// For each full block, the offsets of its values in ascending order of value.
    order: Vec<u16>,
}

/// The encoded values from `start` up to, but excluding, `end`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ValueRange {
    pub start: Vec<u8>,
    pub end: Option<Vec<u8>>,
}

/// A list of adjacent ranges that starts at 0. It needs no heap memory while all ranges have the
/// same length.
enum Extents {
    Uniform { length: usize, count: usize },
    Ends(Vec<usize>),
}

impl Column {
    pub fn numbers(&self) -> &[u32] {
        &self.numbers
    }

    /// The distinct values of a document, ascending.
    pub fn values_of(
        &self,
        number: u32,
    ) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator {
        let values = row_of(&self.numbers, number).map_or(0..0, |row| self.rows.get(row));
        values.map(|value| self.value(value))
    }

    /// An upper bound of the number of documents that [`Column::select`] finds.
    pub fn estimate(&self, ranges: &[ValueRange]) -> usize {
        if ranges.len() > SEARCHED_RANGES_MAX {
            return self.numbers.len();
        }
        let found = (0..self.order.len())
            .step_by(BLOCK_VALUES)
            .flat_map(|block| {
                ranges
                    .iter()
                    .map(move |range| self.search_block(block, range).len())
            });
        found.sum::<usize>() + self.values.len() - self.order.len()
    }

    /// The documents with a value in one of `ranges`, which must be ascending and disjoint.
    pub fn select<E>(
        &self,
        ranges: &[ValueRange],
        poll: impl Fn(usize) -> Result<(), E>,
    ) -> Result<Vec<u32>, E> {
        let mut found = Vec::new();
        let mut offsets = FixedBitSet::with_capacity(BLOCK_VALUES);
        // The first value after the last matched document, so that each document is reported once.
        let mut unseen = 0;
        for block in (0..self.values.len()).step_by(BLOCK_VALUES) {
            poll(BLOCK_VALUES)?;
            offsets.clear();
            if block < self.order.len() && ranges.len() <= SEARCHED_RANGES_MAX {
                let matching = ranges
                    .iter()
                    .flat_map(|range| self.search_block(block, range));
                matching.for_each(|offset| offsets.insert(usize::from(*offset)));
            } else {
                let values = block..self.values.len().min(block + BLOCK_VALUES);
                let matching =
                    values.filter(|value| ValueRange::any_contains(ranges, self.value(*value)));
                matching.for_each(|value| offsets.insert(value - block));
            }
            for value in offsets.ones().map(|offset| block + offset) {
                if value >= unseen {
                    let row = self.rows.containing(value);
                    found.push(self.numbers[row]);
                    unseen = self.rows.get(row).end;
                }
            }
        }
        Ok(found)
    }

    pub(super) fn row(&self, row: usize) -> impl ExactSizeIterator<Item = &[u8]> {
        self.rows.get(row).map(|value| self.value(value))
    }

    pub(super) fn push<'v>(&mut self, number: u32, values: impl Iterator<Item = &'v [u8]>) {
        let before = self.values.len();
        for value in values {
            reserve(&mut self.bytes, value.len());
            self.bytes.extend_from_slice(value);
            self.values.push(value.len());
        }
        push(&mut self.numbers, number);
        self.rows.push(self.values.len() - before);
        while self.values.len() - self.order.len() >= BLOCK_VALUES {
            self.sort_block();
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let extents = self.rows.memory_bytes() + self.values.memory_bytes();
        extents + heap_bytes(&self.numbers) + heap_bytes(&self.bytes) + heap_bytes(&self.order)
    }

    #[inline]
    fn value(&self, value: usize) -> &[u8] {
        &self.bytes[self.values.get(value)]
    }

    fn sort_block(&mut self) {
        let block = self.order.len();
        let value = |offset: u16| self.value(block + usize::from(offset));
        let offsets = 0..BLOCK_VALUES as u16;
        let mut sorted: Vec<_> = offsets
            .map(|offset| (prefix(value(offset)), offset))
            .collect();
        sorted.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| value(a.1).cmp(value(b.1))));
        reserve(&mut self.order, BLOCK_VALUES);
        self.order.extend(sorted.iter().map(|(_, offset)| offset));
    }

    fn search_block(&self, block: usize, range: &ValueRange) -> &[u16] {
        let below = |order: &[u16], bound: &[u8]| {
            order.partition_point(|offset| self.value(block + usize::from(*offset)) < bound)
        };
        let order = &self.order[block..block + BLOCK_VALUES];
        let order = &order[below(order, &range.start)..];
        range
            .end
            .as_ref()
            .map_or(order, |end| &order[..below(order, end)])
    }
}

/// The first eight bytes as an integer, padded with zeros. Comparing these prefixes first avoids
/// most calls of `memcmp`.
#[inline]
pub(super) fn prefix(bytes: &[u8]) -> u64 {
    if let Some(first) = bytes.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    let mut padded = [0; 8];
    padded[..bytes.len()].copy_from_slice(bytes);
    u64::from_be_bytes(padded)
}

impl ValueRange {
    pub const ALL: ValueRange = ValueRange {
        start: Vec::new(),
        end: None,
    };

    /// The least byte string above `value`.
    pub fn after(value: &[u8]) -> Vec<u8> {
        [value, &[0]].concat()
    }

    pub fn only(value: Vec<u8>) -> ValueRange {
        ValueRange {
            end: Some(ValueRange::after(&value)),
            start: value,
        }
    }

    pub fn contains(&self, value: &[u8]) -> bool {
        *self.start <= *value && self.end.as_deref().is_none_or(|end| value < end)
    }

    /// Whether any of `ranges` contains `value`. The ranges must be ascending and disjoint.
    pub fn any_contains(ranges: &[ValueRange], value: &[u8]) -> bool {
        let started = ranges.partition_point(|range| *range.start <= *value);
        started > 0
            && ranges[started - 1]
                .end
                .as_deref()
                .is_none_or(|end| value < end)
    }
}

impl Default for Extents {
    fn default() -> Extents {
        Extents::Uniform {
            length: 0,
            count: 0,
        }
    }
}

impl Extents {
    fn len(&self) -> usize {
        match self {
            Extents::Uniform { count, .. } => *count,
            Extents::Ends(ends) => ends.len(),
        }
    }

    #[inline]
    fn get(&self, at: usize) -> Range<usize> {
        match self {
            Extents::Uniform { length, .. } => at * length..(at + 1) * length,
            Extents::Ends(ends) => at.checked_sub(1).map_or(0, |before| ends[before])..ends[at],
        }
    }

    /// The index of the range that contains `item`. Such a range must exist.
    fn containing(&self, item: usize) -> usize {
        match self {
            Extents::Uniform { length, .. } => item / length,
            Extents::Ends(ends) => ends.partition_point(|end| *end <= item),
        }
    }

    fn push(&mut self, new_length: usize) {
        match self {
            Extents::Uniform { length, count } if *count == 0 || *length == new_length => {
                (*length, *count) = (new_length, *count + 1);
            }
            Extents::Uniform { length, count } => {
                *self = Extents::Ends((1..=*count).map(|at| at * *length).collect());
                self.push(new_length);
            }
            Extents::Ends(ends) => {
                let end = ends[ends.len() - 1] + new_length;
                push(ends, end);
            }
        }
    }

    fn memory_bytes(&self) -> usize {
        match self {
            Extents::Uniform { .. } => 0,
            Extents::Ends(ends) => heap_bytes(ends),
        }
    }
}
