//! The entry point. The code is in the library, which Cargo compiles in parallel with its
//! dependencies; a binary waits until all of them are complete.
#![forbid(unsafe_code)]

#[global_allocator]
static ALLOCATOR: platform::Allocator = platform::Allocator;

fn main() -> std::process::ExitCode {
    cstore::main()
}
