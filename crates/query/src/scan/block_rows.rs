//! The measurements of one column block that a scan needs, decoded straight from its columns.
//!
//! A range read would expand every field of every row. Here the bounds on times and values select
//! rows first, and only the fields that the query reads are decoded.

use state_machine::{ColumnBlock, Slice};

use super::range::Entry;
use crate::plan::series_scan::SeriesScan;

/// The output buffer is preallocated from the size of the first row; this caps that per-row
/// estimate.
const USUAL_ROW_BYTES_MAX: usize = 256;

/// Decoded entries that have not been returned.
pub(super) struct BlockRows {
    /// Keys and values, alternating.
    bytes: Slice,
    /// The end offsets in `bytes` of each entry's key and value.
    ends: std::vec::IntoIter<(usize, usize)>,
    position: usize,
    /// The number of rows in the time range that the scan's value bounds excluded; 0 if they
    /// excluded all, so that the block was skipped.
    pub excluded: u64,
}

impl BlockRows {
    /// Decodes the rows from the key `from` to `to` (exclusive). `None` if the block is malformed;
    /// the caller then falls back to a range read, which reports the error.
    pub fn new(
        block: &ColumnBlock,
        from: &[u8],
        to: &[u8],
        scan: &SeriesScan,
    ) -> Option<BlockRows> {
        let mut rows = scan.rows_in_time(block, &block.times()?, from)?;
        if *to <= *block.last_key() {
            rows.end = rows.end.min(block.rows_before(to)?);
        }
        let may_match = scan.rows_with_values(block);
        let is_read = |name: &[u8]| {
            let fields = scan.fields.as_ref();
            fields.is_none_or(|fields| fields.iter().any(|it| it.as_bytes() == name))
        };
        let (mut bytes, mut ends) = (Vec::new(), Vec::with_capacity(rows.len()));
        let selected = rows.clone().filter(|row| may_match[*row]);
        let count = selected.clone().count();
        if count > 0 {
            block.visit_rows(selected, is_read, |key, _, value| {
                if bytes.is_empty() {
                    bytes.reserve(count * (key.len() + value.len()).min(USUAL_ROW_BYTES_MAX));
                }
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(value);
                ends.push((bytes.len() - value.len(), bytes.len()));
            })?;
        }
        Some(BlockRows {
            bytes: Slice::from(bytes),
            ends: ends.into_iter(),
            position: 0,
            excluded: if count > 0 {
                (rows.len() - count) as u64
            } else {
                0
            },
        })
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.ends.as_slice())
    }
}

impl Iterator for BlockRows {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let (key_end, end) = self.ends.next()?;
        let start = std::mem::replace(&mut self.position, end);
        Some((
            self.bytes.share(start..key_end),
            self.bytes.share(key_end..end),
        ))
    }
}
