//! The postings list of one term: the rows that contain it, and its positions in each.
//!
//! ```text
//! list  = count << 1, tail, positions                  a short list, within the term's entry
//!       | count << 1 | 1, (rows spanned, count, address, length of positions)*     one per chunk
//! chunk = pack*, tail                                  a block; the next block has its positions
//! pack  = rows spanned, length of positions, 4 bit widths, 4 least norms, gaps, frequencies, norms
//! tail  = (gap << 1 | (frequency == 1), frequency unless 1, norm)*
//! ```
//!
//! Positions are gaps. Those of a pack have its fourth bit width, unless that is 0; others are varints.
//! A *norm* is the field's encoded length. Storing it in each posting saves a search the reads from an
//! array over all rows.

mod cursor;
mod writer;

use bytes::Bytes;

use crate::blocks::Blocks;
use crate::encoding::Reader;
use crate::table::TableCursor;
pub use cursor::Cursor;
pub(crate) use writer::PostingsWriter;

/// The number of postings that are bit-packed, and so decoded, together.
pub const PACK: usize = 128;
/// A pack records the least norm among its postings with at least each of these frequencies.
const IMPACT_FREQUENCIES: [u32; 4] = [1, 2, 3, 5];
/// Field lengths below this value are encoded exactly.
const EXACT_LENGTHS: u32 = 24;

/// Pairs of frequency and norm, one of which scores at least as high as any posting of a pack.
pub type Impacts = [(u32, u8); IMPACT_FREQUENCIES.len()];

/// The postings of one term in one segment.
#[derive(Clone)]
pub struct Postings<'a> {
    blocks: Blocks<'a>,
    count: u32,
    has_chunks: bool,
    bytes: Bytes,
}

impl<'a> Postings<'a> {
    pub(crate) fn at(entry: &TableCursor<'a>) -> Postings<'a> {
        let mut reader = Reader::new(entry.value(), 0);
        let head = reader.varint();
        Postings {
            blocks: entry.blocks,
            count: entry.blocks.rows.min((head >> 1) as u32),
            has_chunks: head & 1 == 1,
            bytes: entry.shared_value(reader.at),
        }
    }

    /// A copy that does not keep the block of its term in memory.
    pub fn detached(mut self) -> Postings<'a> {
        self.bytes = Bytes::copy_from_slice(&self.bytes);
        self
    }

    /// The number of postings, including those of removed rows.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// A cursor before the first posting.
    #[inline]
    pub fn cursor(&self) -> Cursor<'a> {
        Cursor::new(self.clone())
    }
}

/// Lucene's one-byte field length: a floating-point number with four significant bits.
pub(crate) fn encode_length(length: u32) -> u8 {
    let Some(excess @ 8..) = length.min(i32::MAX as u32).checked_sub(EXACT_LENGTHS) else {
        return length as u8;
    };
    let shift = excess.ilog2() - 3;
    (EXACT_LENGTHS + ((shift + 1) << 3 | (excess >> shift) & 7)) as u8
}

/// The field length that a norm stands for.
#[inline]
pub fn decode_length(norm: u8) -> u32 {
    match u32::from(norm).checked_sub(EXACT_LENGTHS) {
        Some(code @ 8..) => EXACT_LENGTHS + ((code & 7 | 8) << ((code >> 3) - 1)),
        _ => norm.into(),
    }
}
