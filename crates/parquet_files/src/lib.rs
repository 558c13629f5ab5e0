//! Converts between BSON documents and Parquet files.
//!
//! [`Writer`] infers one schema from all of its documents and stores every value; values without a
//! Parquet type become Extended JSON text. [`Reader`] accepts the files of other programs too.
//! Nested values are split into columns and reassembled by definition and repetition levels (Melnik
//! et al., "Dremel", section 4); the `parquet` crate encodes the pages and the footer.
//!
//! A round trip does not keep the order of fields, the type of a number that shares its column
//! with a wider type, the trailing zeros of a decimal, or a null in a field that other documents
//! lack. A document that is used as `_id` is kept exactly.
#![forbid(unsafe_code)]

mod checksum;
mod decimal;
mod error;
mod extended_json;
mod hints;
mod read;
mod write;

#[cfg(test)]
mod tests;

pub use error::Error;
pub use read::{Nulls, Reader};
pub use write::Writer;
