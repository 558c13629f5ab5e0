//! Pure functions on BSON values: total order, order-preserving key encoding, dotted paths,
//! arithmetic, collations, text search, and validation of stored documents.
//!
//! Works on raw BSON slices; nothing on a hot path is parsed into a tree. Every function is
//! deterministic: no clock, no randomness, no I/O. Input documents are expected to have passed
//! [`validate::document`] or [`validate::well_formed`]. On malformed bytes, functions treat the
//! rest of the document as absent and never panic.
//!
//! This crate knows nothing of queries, collections, log positions or wire error codes other than
//! those in [`error::ErrorKind`].
#![forbid(unsafe_code)]

pub use bson;

pub mod collation;
pub mod difference;
pub mod display;
mod edition;
mod elements;
pub mod encoded;
pub mod error;
pub mod extended_json;
pub mod hashing;
pub mod key_encoding;
pub mod number;
pub mod order;
pub mod path;
pub mod raw;
pub mod steps;
pub mod text;
pub mod types;
pub mod validate;
pub mod value_order;
pub mod work;
mod writer;

pub use collation::Collation;
pub use edition::Edition;
pub use error::{DocumentError, ErrorKind};

#[cfg(test)]
use test_values as testing;
