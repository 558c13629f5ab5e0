//! The crate's tests, in one binary.

#![allow(
    clippy::unwrap_used,
    reason = "a failure is a panic in test helpers too"
)]

mod limits;
mod lucene;
mod properties;
