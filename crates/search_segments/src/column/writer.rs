//! Encodes columns, one after the other.

use super::directory_key;
use crate::blocks::BlockWriter;
use crate::encoding::{Integers, prefix, put_varint};
use crate::strings::Strings;
use crate::table::TableWriter;

/// A block ends with the row that takes its rows or entries to this number.
pub(super) const ENTRIES_MAX: usize = 4096;
/// A search by value visits every block, so those blocks are larger than the ones that are read by row.
const SORTED_BYTES: usize = 64 << 10;
const UNSORTED_BYTES: usize = 7 << 10;
const INLINE_BYTES_MAX: usize = 96;

#[derive(Default)]
pub(crate) struct ColumnWriter {
    pub table: TableWriter,
    pub field: u32,
    pub sorts: bool,
    numbers: Vec<u32>,
    /// The end of each row in `values`.
    ends: Vec<u32>,
    values: Strings,
}

impl ColumnWriter {
    /// Numbers must ascend.
    pub fn push<'v>(
        &mut self,
        out: &mut BlockWriter<'_>,
        number: u32,
        values: impl IntoIterator<Item = &'v [u8]>,
    ) {
        values.into_iter().for_each(|it| self.values.push(it));
        self.numbers.push(number);
        self.ends.push(self.values.len());
        let bytes_max = if self.sorts {
            SORTED_BYTES
        } else {
            UNSORTED_BYTES
        };
        if self.numbers.len().max(self.values.ends.len()) >= ENTRIES_MAX
            || self.values.bytes.len() >= bytes_max
        {
            self.flush(out);
        }
    }

    pub fn flush(&mut self, out: &mut BlockWriter<'_>) {
        let Some(&last) = self.numbers.last() else {
            return;
        };
        let ordinals = if self.sorts {
            self.sort()
        } else {
            (0..self.values.len()).collect()
        };
        let (values, rows) = (&mut self.values, self.numbers.len() as u32);
        let prefixes = (0..values.len()).map(|at| prefix(values.get(at)));
        let extremes = prefixes.fold([u64::MAX, 0], |all, it| [all[0].min(it), all[1].max(it)]);
        let mut entry = vec![0];
        for count in [rows, ordinals.len() as u32, values.len()] {
            put_varint(&mut entry, count);
        }
        self.ends.insert(0, 0);
        values.ends.insert(0, 0);
        for integers in [&self.numbers, &self.ends, &ordinals, &values.ends] {
            Integers::write(&mut entry, integers);
        }
        entry.extend_from_slice(&values.bytes);
        if entry.len() > INLINE_BYTES_MAX {
            let address = out.write(&entry[1..]);
            entry = vec![1];
            put_varint(&mut entry, rows);
            entry.extend(extremes.into_iter().flat_map(u64::to_be_bytes));
            address.write(&mut entry);
        }
        (self.table).push(out, &directory_key(self.field, last), &entry);
        self.numbers.clear();
        self.ends.clear();
        values.clear();
    }

    /// Makes the values of the block, and those of each row, distinct and ascending. Returns the
    /// ordinals of the entries.
    fn sort(&mut self) -> Vec<u32> {
        let (mut sorted, mut ordinals) = (Strings::default(), vec![0; self.values.ends.len()]);
        let mut previous = None;
        for entry in self.values.order() {
            let value = self.values.get(entry);
            if previous.replace(value) != Some(value) {
                sorted.push(value);
            }
            ordinals[entry as usize] = sorted.len() - 1;
        }
        self.values = sorted;
        let (mut distinct, mut start) = (Vec::with_capacity(ordinals.len()), 0);
        for end in &mut self.ends {
            let row = &mut ordinals[start..*end as usize];
            row.sort_unstable();
            distinct.extend(row.chunk_by(u32::eq).map(|equal| equal[0]));
            start = std::mem::replace(end, distinct.len() as u32) as usize;
        }
        distinct
    }
}
