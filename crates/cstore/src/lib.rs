//! The `cstore` program: the command line and the server process.
//!
//! This crate handles flags, files, terminals and signals. `server` implements the client and admin
//! interfaces, and `node` the replication. Subcommands connect to a cluster as ordinary clients,
//! through `client`.
#![forbid(unsafe_code)]
// These macros panic on a closed pipe. Use `cli::print` and `stderr::line`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod cli;
mod container;
mod mongod;
mod serve;
mod stderr;

pub use cli::main;
