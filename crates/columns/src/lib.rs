//! A column encoding of consecutive measurements of one time series
//! (`docs/internals/file_format.md`, "Column blocks").
//!
//! A *measurement* is an entry whose key ends with a time and a record id, and whose value is a
//! BSON document that begins with the same time. Its *series* is the rest of the key. The encoding
//! is lossless, so it does no harm if some other entry happens to look like a measurement.
//!
//! The decoder accepts any bytes, and returns `None` if they are not a valid block.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod block;
mod builder;
mod cells;
mod integers;
#[cfg(test)]
mod tests;

pub use block::{Block, Number};
pub use builder::Builder;

/// The size of the time and the record id at the end of a key.
const POSITION_BYTES: usize = 16;
const ROWS_MAX: usize = 1024;
/// The limit on a block's unencoded keys and values, all of which a point read may have to decode.
const PLAIN_BYTES_MAX: usize = 192 << 10;
const COLUMNS_MAX: usize = 256;

/// The series of a measurement: its key without the time and the record id.
#[inline]
pub fn series_of(key: &[u8]) -> Option<&[u8]> {
    key.split_last_chunk::<POSITION_BYTES>().map(|it| it.0)
}

/// Decodes the end of a key into the time and the record id.
fn split_position(position: &[u8; POSITION_BYTES]) -> (i64, i64) {
    let both = i128::from_be_bytes(*position);
    ((both >> 64) as i64 ^ i64::MIN, both as i64)
}

fn position(time: i64, record_id: i64) -> [u8; POSITION_BYTES] {
    (i128::from(time ^ i64::MIN) << 64 | i128::from(record_id.cast_unsigned())).to_be_bytes()
}
