//! Traits for the clock, disk and entropy, and their OS implementations, and the memory allocator.
//!
//! Higher layers reach the machine through these traits, so that tests and the simulator can
//! replace it. This crate holds no policy: no caching of data or file naming, and no retries unless
//! the program calls [`start_waiting_for_descriptors`].
//!
//! [`SimulatedDisk`] is a deterministic in-memory disk that loses unsynced data. Only tests and the
//! simulator use it.

#![deny(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

// Calls mimalloc.
#[allow(unsafe_code)]
mod allocator;
mod clock;
mod descriptors;
mod disk;
mod entropy;
mod host;
mod idle_cores;
#[cfg(target_os = "macos")]
#[allow(unsafe_code)]
mod macos;
mod memory;
pub mod panics;
// Calls `madvise`.
#[allow(unsafe_code)]
mod prefault;
// Calls `getrusage`.
#[allow(unsafe_code)]
mod process_usage;
mod resources;
mod simulated_disk;
// Calls `sched_setattr`, `sched_getattr` and `getrusage`, which no library wraps safely.
#[allow(unsafe_code)]
mod thread;
// Calls `sync_file_range`.
#[allow(unsafe_code)]
mod write_back;

pub use allocator::Allocator;
pub use clock::{Clock, OsClock, ProcessorWait};
pub use descriptors::{DescriptorBudget, is_descriptor_shortage, mentions_descriptor_shortage};
pub use disk::{
    DirEntry, Disk, DiskFile, FilePool, OpenOptions, OsDisk, OsFile, OsLock, is_system_file,
    is_waiting_for_descriptors, start_waiting_for_descriptors, stop_waiting_for_descriptors,
};
pub use entropy::{Entropy, OsEntropy};
pub use host::Host;
pub use idle_cores::IdleCores;
pub use memory::{ProcessMemory, memory_limit_bytes, process_memory, ram_bytes};
pub use prefault::prefault;
pub use process_usage::{ProcessUsage, process_usage};
pub use resources::{
    FileSystemSpace, file_system_space, open_files_max, raise_open_files_max, runnable_threads,
    taken_port_hint, user_id,
};
pub use simulated_disk::{DiskCosts, FlippedByte, SimulatedDisk, SimulatedFile, SimulatedLock};
pub use splitmix::{Random, mix64, splitmix64};
pub use thread::{
    SmallPages, avoid_huge_pages, bytes_from_disk, lower_thread_priority, prefer_short_turns,
};
