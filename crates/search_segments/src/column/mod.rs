//! The values of one field by row. The table of columns maps the field and last row of each block to
//!
//! ```text
//! 0, block                                        a small block
//! 1, rows, 8 leading bytes of its least and of its greatest value, address
//! ```

mod block;
mod writer;

use std::ops::Range;

use crate::blocks::Address;
use crate::encoding::{Reader, compare, prefix};
use crate::table::TableCursor;
pub use block::ColumnBlock;
pub(crate) use writer::ColumnWriter;

/// Reads a column. It keeps one block, so it is fastest in ascending order of row.
pub struct Column<'a> {
    directory: TableCursor<'a>,
    field: u32,
    block: ColumnBlock,
    /// The rows for which `block` is the next block; it is empty after the last.
    covered: Range<u32>,
}

/// The values from `start` up to, but excluding, `end`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueRange {
    /// The least value.
    pub start: Vec<u8>,
    /// `None` for no upper bound.
    pub end: Option<Vec<u8>>,
}

/// The entry of a block that is stored outside the table.
struct Summary {
    rows: u32,
    least: u64,
    greatest: u64,
    address: Address,
}

fn directory_key(field: u32, number: u32) -> [u8; 8] {
    (u64::from(field) << 32 | u64::from(number)).to_be_bytes()
}

impl<'a> Column<'a> {
    pub(crate) fn new(directory: TableCursor<'a>, field: u32) -> Column<'a> {
        Column {
            directory,
            field,
            block: ColumnBlock::default(),
            covered: 0..0,
        }
    }

    /// The first block with a row at or after `number`. The next one is at its [`ColumnBlock::end`].
    #[inline(always)]
    pub fn block_from(&mut self, number: u32) -> Option<&ColumnBlock> {
        if !self.covered.contains(&number) {
            let end = self.seek(number);
            self.load(number, end);
        }
        (self.block.rows() > 0).then_some(&self.block)
    }

    /// The values of a row.
    #[inline(always)]
    pub fn values_of(
        &mut self,
        number: u32,
    ) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator + Clone + use<'_> {
        let row = self.block_from(number).and_then(|it| it.row_of(number));
        let block = &self.block;
        let entries = row.map_or(0..0, |row| block.entries(row));
        entries.map(|entry| block.value(block.ordinal(entry)))
    }

    /// The first row at or after `number` that has the field.
    #[inline]
    pub fn next_row(&mut self, number: u32) -> Option<u32> {
        let block = self.block_from(number)?;
        Some(block.number(block.rows_before(number)).max(number))
    }

    /// Visits those of `rows` that have the field, in order, with their block and place in it.
    #[inline]
    pub fn each_row(
        &mut self,
        mut rows: Range<u32>,
        mut visit: impl FnMut(u32, &ColumnBlock, usize),
    ) {
        while !rows.is_empty()
            && let Some(block) = self.block_from(rows.start)
        {
            for row in block.rows_before(rows.start)..block.rows_before(rows.end) {
                let number = block.number(row);
                if rows.contains(&number) {
                    visit(number, block, row);
                    rows.start = number + 1;
                }
            }
            rows.start = block.end();
        }
    }

    /// Visits those of `rows` that have a value in `ranges`, in order. The ranges must be ascending
    /// and disjoint, and the layout [`crate::Layout::Values`]. `poll` receives the work of each block.
    pub fn select<E>(
        &mut self,
        mut rows: Range<u32>,
        ranges: &[ValueRange],
        poll: impl Fn(usize) -> Result<(), E>,
        mut visit: impl FnMut(u32),
    ) -> Result<(), E> {
        while !rows.is_empty()
            && let Some(end) = self.seek(rows.start)
        {
            if self.summary().is_none_or(|it| it.overlaps(ranges)) {
                self.load(rows.start, Some(end));
                poll(self.block.rows() + self.block.distinct())?;
                self.block.select(rows.clone(), ranges, &mut visit);
            }
            rows.start = end;
        }
        Ok(())
    }

    /// Estimates the number of rows that [`Column::select`] visits, from the first block it would read.
    pub fn estimate(&mut self, mut rows: Range<u32>, ranges: &[ValueRange]) -> usize {
        let (mut share, mut candidates) = (None, 0);
        while !rows.is_empty()
            && let Some(end) = self.seek(rows.start)
        {
            let summary = self.summary();
            if summary.as_ref().is_none_or(|it| it.overlaps(ranges)) {
                share.get_or_insert_with(|| {
                    self.load(rows.start, Some(end));
                    self.block.selectivity(ranges)
                });
                candidates += summary
                    .map_or(u32::MAX, |it| it.rows)
                    .min(end.min(rows.end) - rows.start);
            }
            rows.start = end;
        }
        (f64::from(candidates) * share.unwrap_or(0.0)) as usize
    }

    /// A row up to which no row from `number` on has a value below `bound`; perhaps `number` itself.
    /// Reads no block of values.
    pub fn skip_above(&mut self, number: u32, bound: &[u8]) -> u32 {
        if !self.covered.contains(&number)
            && let Some(next) = self.seek(number)
            && self.summary().is_some_and(|it| it.least > prefix(bound))
        {
            return next;
        }
        number
    }

    /// Finds the entry of the next block, and returns the row after that block.
    fn seek(&mut self, number: u32) -> Option<u32> {
        self.directory.seek(&directory_key(self.field, number));
        let key = u64::from_be_bytes(*self.directory.key()?.as_array()?);
        let (blocks, last) = (self.directory.blocks, key as u32);
        (key >> 32 == self.field.into() && blocks.check(last < blocks.rows, "column"))
            .then(|| last + 1)
    }

    fn summary(&self) -> Option<Summary> {
        let mut reader = Reader::new(self.directory.value(), 0);
        (reader.take(1) != [0]).then(|| Summary {
            rows: reader.u32(),
            least: prefix(reader.take(8)),
            greatest: prefix(reader.take(8)),
            address: Address::read(&mut reader),
        })
    }

    fn load(&mut self, number: u32, end: Option<u32>) {
        let blocks = self.directory.blocks;
        let block = end.and_then(|end| {
            let bytes = match self.summary() {
                Some(summary) => blocks.read(summary.address),
                None => self.directory.shared_value(1),
            };
            let block = ColumnBlock::read(bytes, end);
            blocks.check(block.is_some(), "column");
            block
        });
        self.covered = match &block {
            Some(block) => number.min(block.number(0))..block.end(),
            None => number..u32::MAX,
        };
        self.block = block.unwrap_or_default();
    }
}

impl Summary {
    fn overlaps(&self, ranges: &[ValueRange]) -> bool {
        let started = ranges.partition_point(|it| prefix(&it.start) <= self.greatest);
        let last = ranges[..started].last();
        last.is_some_and(|it| it.end.as_ref().is_none_or(|end| prefix(end) >= self.least))
    }
}

impl ValueRange {
    /// Every value.
    pub const ALL: ValueRange = ValueRange {
        start: Vec::new(),
        end: None,
    };

    /// The least byte string above `value`.
    pub fn after(value: &[u8]) -> Vec<u8> {
        [value, &[0]].concat()
    }

    /// One value.
    pub fn only(value: Vec<u8>) -> ValueRange {
        ValueRange {
            end: Some(ValueRange::after(&value)),
            start: value,
        }
    }

    /// Whether `value` is in the range.
    #[inline]
    pub fn contains(&self, value: &[u8]) -> bool {
        *self.start <= *value && self.ends_after(value)
    }

    /// Whether any of `ranges` contains `value`. The ranges must be ascending and disjoint.
    #[inline]
    pub fn any_contains(ranges: &[ValueRange], value: &[u8]) -> bool {
        let started = ranges.partition_point(|range| compare(&range.start, value).is_le());
        started > 0 && ranges[started - 1].ends_after(value)
    }

    #[inline]
    fn ends_after(&self, value: &[u8]) -> bool {
        self.end
            .as_deref()
            .is_none_or(|end| compare(value, end).is_lt())
    }
}
