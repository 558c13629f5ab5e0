//! The crate's tests, in one binary.

#![allow(
    clippy::unwrap_used,
    reason = "a failure is a panic in test helpers too"
)]

mod analyzers;
mod embedded;
mod errors;
mod fixture;
mod limits;
mod manual;
mod model;
mod properties;
mod synonyms;
mod tables;
