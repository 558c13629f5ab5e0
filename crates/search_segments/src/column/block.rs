//! One block of a column, read in place.
//!
//! ```text
//! block = rows, entries, values, number of each row, first entry of each row and the end,
//!         ordinal of each entry, offset of each value and the end, bytes of the values
//! ```
//!
//! An *entry* is one value of one row, and its *ordinal* selects from the block's values. With
//! [`crate::Layout::Values`], those are distinct and ascending, so a search compares ordinals.

use std::ops::Range;

use bytes::Bytes;
use fixedbitset::FixedBitSet;

use super::ValueRange;
use super::writer::ENTRIES_MAX;
use crate::encoding::{Integers, Reader, partition_point};

/// The number of entries from which a selectivity is estimated.
const SAMPLE: usize = 64;

/// Consecutive rows that have a field, with their values. A `row` argument counts from 0 within the block.
#[derive(Default)]
pub struct ColumnBlock {
    bytes: Bytes,
    end: u32,
    rows: usize,
    entries: usize,
    distinct: usize,
    numbers: Integers,
    first_entries: Integers,
    ordinals: Integers,
    offsets: Integers,
    values_start: usize,
}

impl ColumnBlock {
    pub(super) fn read(bytes: Bytes, end: u32) -> Option<ColumnBlock> {
        let mut reader = Reader::new(&bytes, 0);
        let [rows, entries, distinct] = [(); 3].map(|()| reader.u32() as usize);
        let counts = [rows, rows + 1, entries, distinct + 1];
        let [numbers, first_entries, ordinals, offsets] =
            counts.map(|count| Integers::read(&mut reader, count));
        let is_valid = (1..=ENTRIES_MAX).contains(&rows)
            && distinct <= entries
            && entries <= ENTRIES_MAX + bytes.len();
        is_valid.then_some(ColumnBlock {
            values_start: reader.at,
            bytes,
            end,
            rows,
            entries,
            distinct,
            numbers,
            first_entries,
            ordinals,
            offsets,
        })
    }

    /// The number of rows.
    #[inline(always)]
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The number after that of the last row.
    #[inline(always)]
    pub fn end(&self) -> u32 {
        self.end
    }

    /// The number of a row in its segment.
    #[inline(always)]
    pub fn number(&self, row: usize) -> u32 {
        self.numbers.get(&self.bytes, row).min(self.end - 1)
    }

    /// The row with this number.
    #[inline(always)]
    pub fn row_of(&self, number: u32) -> Option<usize> {
        if self.numbers.step == 1 {
            return Some(number.wrapping_sub(self.numbers.base) as usize)
                .filter(|row| *row < self.rows);
        }
        Some(self.rows_before(number)).filter(|row| *row < self.rows && self.number(*row) == number)
    }

    /// The values of a row.
    #[inline(always)]
    pub fn values(&self, row: usize) -> impl ExactSizeIterator<Item = &[u8]> {
        self.ordinals(row).map(|ordinal| self.value(ordinal))
    }

    /// The ordinals of a row's values, each below [`ColumnBlock::distinct`].
    #[inline(always)]
    pub fn ordinals(&self, row: usize) -> impl ExactSizeIterator<Item = usize> {
        self.entries(row).map(|entry| self.ordinal(entry))
    }

    /// The number of ordinals.
    #[inline(always)]
    pub fn distinct(&self) -> usize {
        self.distinct.max(1)
    }

    /// The value with this ordinal.
    #[inline(always)]
    pub fn value(&self, ordinal: usize) -> &[u8] {
        let offset = |at| self.values_start + self.offsets.get(&self.bytes, at) as usize;
        let value = self.bytes.get(offset(ordinal)..offset(ordinal + 1));
        value.unwrap_or_default()
    }

    #[inline(always)]
    pub(super) fn rows_before(&self, number: u32) -> usize {
        self.numbers.count_below(&self.bytes, self.rows, number)
    }

    #[inline(always)]
    pub(super) fn entries(&self, row: usize) -> Range<usize> {
        if self.first_entries.step == 1 {
            return row..row + 1;
        }
        self.first_entry(row)..self.first_entry(row + 1)
    }

    #[inline(always)]
    pub(super) fn ordinal(&self, entry: usize) -> usize {
        (self.ordinals.get(&self.bytes, entry) as usize).min(self.distinct() - 1)
    }

    #[inline(always)]
    fn first_entry(&self, row: usize) -> usize {
        (self.first_entries.get(&self.bytes, row) as usize).min(self.entries)
    }

    pub(super) fn selectivity(&self, ranges: &[ValueRange]) -> f64 {
        // An odd step avoids the commonest periods in the data.
        let sample = (0..self.entries).step_by((self.entries / SAMPLE) | 1);
        let matches = |it: &usize| ValueRange::any_contains(ranges, self.value(self.ordinal(*it)));
        let share = match sample.clone().filter(matches).count() {
            0 => (ranges.len() as f64 / self.distinct() as f64).min(0.5 / SAMPLE as f64),
            found => found as f64 / sample.len() as f64,
        };
        (share * self.entries as f64 / self.rows.max(1) as f64).min(1.0)
    }

    pub(super) fn select(
        &self,
        mut rows: Range<u32>,
        ranges: &[ValueRange],
        visit: &mut impl FnMut(u32),
    ) {
        let mut row = self.rows_before(rows.start);
        let entries = self.first_entry(row)..self.first_entry(self.rows_before(rows.end));
        let report = |entry: usize| {
            if self.first_entries.step == 1 {
                row = entry;
            } else if self.first_entry(row + 1) <= entry {
                row += 1;
                if self.first_entry(row + 1) <= entry {
                    row = partition_point(row..self.rows, |it| self.first_entry(it + 1) <= entry);
                }
            }
            let number = self.number(row);
            if rows.contains(&number) {
                visit(number);
                rows.start = number + 1;
            }
        };
        if let [only] = ranges {
            return self.scan(entries, self.ordinals_in(only), report);
        }
        let mut selected = FixedBitSet::with_capacity(self.distinct);
        if ranges.len() <= self.distinct {
            (ranges.iter()).for_each(|range| selected.insert_range(self.ordinals_in(range)));
        } else {
            let ordinals = 0..self.distinct;
            selected
                .extend(ordinals.filter(|it| ValueRange::any_contains(ranges, self.value(*it))));
        }
        if let Some((least, greatest)) = selected.minimum().zip(selected.maximum()) {
            let mut report = report;
            self.scan(entries, least..greatest + 1, |entry| {
                if selected.contains(self.ordinal(entry)) {
                    report(entry);
                }
            });
        }
    }

    fn ordinals_in(&self, range: &ValueRange) -> Range<usize> {
        let start = partition_point(0..self.distinct, |it| *self.value(it) < *range.start);
        if start == self.distinct || !range.ends_after(self.value(start)) {
            return 0..0;
        }
        start..partition_point(start..self.distinct, |it| range.ends_after(self.value(it)))
    }

    /// Visits those of `entries` that have one of `ordinals`.
    fn scan(
        &self,
        mut entries: Range<usize>,
        ordinals: Range<usize>,
        mut visit: impl FnMut(usize),
    ) {
        const LANES: usize = 64;
        let Some(span) = ordinals.len().checked_sub(1) else {
            return;
        };
        let (Integers { start, width, .. }, first) = (self.ordinals, ordinals.start);
        if self.ordinals.step == 1 {
            entries = entries.start.max(first)..entries.end.min(ordinals.end);
        }
        let width = usize::from(width);
        while entries.len() >= LANES
            && matches!(width, 1 | 2)
            && let Some(bytes) = self.bytes.get(start + entries.start * width..)
            && let Some(bytes) = bytes.first_chunk::<{ 2 * LANES }>()
        {
            // The compiler vectorizes the comparisons, and a multiplication gathers eight results.
            let flags: [u8; LANES] = match width {
                1 => std::array::from_fn(|at| {
                    u8::from(bytes[at].wrapping_sub(first as u8) <= span as u8)
                }),
                _ => std::array::from_fn(|at| {
                    let ordinal = u16::from_le_bytes([bytes[2 * at], bytes[2 * at + 1]]);
                    u8::from(ordinal.wrapping_sub(first as u16) <= span as u16)
                }),
            };
            let mut mask = flags.as_chunks().0.iter().rfold(0, |mask, word| {
                mask << 8 | u64::from_le_bytes(*word).wrapping_mul(0x0102_0408_1020_4080) >> 56
            });
            while mask != 0 {
                visit(entries.start + mask.trailing_zeros() as usize);
                mask &= mask - 1;
            }
            entries.start += LANES;
        }
        (entries.filter(|it| ordinals.contains(&self.ordinal(*it)))).for_each(visit);
    }
}
