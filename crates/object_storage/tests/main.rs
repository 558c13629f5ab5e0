//! The crate's integration tests, in one executable.

mod conformance;
mod directory;
mod location;
mod proxy;
mod s3;
