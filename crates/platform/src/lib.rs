//! Clock, disk and entropy, and their operating-system versions.
//!
//! Everything above reaches the machine through these traits, so that tests and the simulator can stand in
//! for it. This crate holds no policy: no retries, no caching, no naming of files.
//!
//! [`SimulatedDisk`] is a deterministic in-memory disk that loses what was not synced; it is for tests and
//! for the simulator, and production code never names it.

#![deny(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod clock;
mod descriptors;
mod disk;
mod entropy;
mod idle_cores;
#[cfg(target_os = "macos")]
#[allow(unsafe_code)]
mod macos;
mod memory;
pub mod panics;
// Another: what the process has taken of the machine.
#[allow(unsafe_code)]
mod process_usage;
mod resources;
mod simulated_disk;
// System calls that no library gives: how long a thread's turns are, what it had read from a disk.
#[allow(unsafe_code)]
mod thread;
// Another: to write a file's pages without a sync.
#[allow(unsafe_code)]
mod write_back;

pub use clock::{Clock, OsClock, ProcessorWait};
pub use descriptors::{DescriptorBudget, is_descriptor_shortage, mentions_descriptor_shortage};
pub use disk::{DirEntry, Disk, DiskFile, OpenOptions, OsDisk, OsFile, OsLock, is_system_file};
pub use entropy::{Entropy, OsEntropy};
pub use idle_cores::IdleCores;
pub use memory::{ProcessMemory, memory_limit_bytes, process_memory};
pub use process_usage::{ProcessUsage, process_usage};
pub use resources::{
    FileSystemSpace, file_system_space, open_files_max, raise_open_files_max, runnable_threads,
    taken_port_hint, user_id,
};
pub use simulated_disk::{DiskCosts, FlippedByte, SimulatedDisk, SimulatedFile, SimulatedLock};
pub use splitmix::{Random, mix64, splitmix64};
pub use thread::{avoid_huge_pages, bytes_from_disk, lower_thread_priority, prefer_short_turns};
