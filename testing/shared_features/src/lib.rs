//! Makes `cargo test -p CRATE` reuse what `cargo test --workspace` has built.
//!
//! Cargo unifies the features of dependencies only over the selected packages, and a different
//! feature set recompiles a dependency and everything above it. This empty crate depends on the
//! libraries that enable features of shared dependencies. It is only ever a development
//! dependency, so it does not affect the program. `.ci/check_features` reports what is missing.
//!
//! Low-level crates do not use it: compiling their few dependencies again is faster than compiling
//! the driver, Parquet and QuickJS.
#![forbid(unsafe_code)]
