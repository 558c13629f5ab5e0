//! The `cstore` binary: the command line and the server process.
//!
//! This crate handles flags, files, terminals and signals. `server` implements the client and admin
//! interfaces, and `node` the replication. Subcommands connect to a cluster as ordinary clients,
//! through `client`.
#![forbid(unsafe_code)]

mod cli;
mod container;
mod mongod;
mod serve;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cli::main()
}
