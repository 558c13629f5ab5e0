//! The entry point. The code is in `subcommands`, which Cargo compiles in parallel with its
//! dependencies; a binary waits until all of them are complete. The allocator is declared here
//! because this crate is optimized, and a binary has the fastest access to thread-local storage.
#![forbid(unsafe_code)]

#[global_allocator]
static ALLOCATOR: platform::Allocator = platform::Allocator;

fn main() -> std::process::ExitCode {
    subcommands::main()
}
