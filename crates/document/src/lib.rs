//! BSON values as pure functions: their total order, keys whose bytes compare as the values do,
//! dotted paths, numbers, collations, texts, and what a stored document must look like.
//!
//! Works on raw BSON slices; nothing on a hot path is parsed into a tree. Every function is
//! deterministic: no clock, no randomness, no I/O. Documents handed in are expected to have passed
//! [`validate::document`] or [`validate::well_formed`]; on malformed bytes the functions here treat
//! the rest of the damaged document as absent, they never panic.
//!
//! What is in here knows nothing of queries, collections, log positions or wire error numbers other
//! than the names in [`error::ErrorKind`].
#![forbid(unsafe_code)]

pub use bson;

pub mod collation;
pub mod difference;
pub mod display;
mod edition;
mod elements;
pub mod error;
pub mod hashing;
pub mod key_encoding;
pub mod number;
pub mod order;
pub mod path;
pub mod raw;
pub mod steps;
#[cfg(test)]
mod testing;
pub mod text;
pub mod types;
pub mod validate;
pub mod value_order;
pub mod work;
mod writer;

pub use collation::Collation;
pub use edition::Edition;
pub use error::{DocumentError, ErrorKind};
