//! The program `cstore`: its command line, and the process of one node.
//!
//! Knows flags, files, terminals and signals. What clients and operators see of a node is
//! `server`'s, what a member does `node`'s. Subcommands that talk to a cluster do so as any client
//! does, through `client`.
#![forbid(unsafe_code)]

mod cli;
mod mongod;
mod serve;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cli::main()
}
