//! How much memory the process uses, and how much it may use.

#[cfg(target_os = "macos")]
use crate::macos;

/// The memory of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessMemory {
    /// The resident set size.
    pub resident_bytes: u64,
    /// The size of the mapped address space.
    pub virtual_bytes: u64,
}

/// The current memory of this process; `None` if the system does not report it.
pub fn process_memory() -> Option<ProcessMemory> {
    #[cfg(target_os = "macos")]
    return macos::process_memory();
    #[cfg(not(target_os = "macos"))]
    procfs::process_memory()
}

/// The machine's RAM; `None` if the system does not report it.
pub fn ram_bytes() -> Option<u64> {
    #[cfg(target_os = "macos")]
    return macos::sysctl(c"hw.memsize");
    #[cfg(not(target_os = "macos"))]
    procfs::ram_bytes(std::path::Path::new("/"))
}

/// The machine's RAM, or the limit of the process's cgroup (its container or systemd unit) if that
/// is lower; `None` if the system reports neither.
pub fn memory_limit_bytes() -> Option<u64> {
    #[cfg(target_os = "macos")]
    return macos::sysctl(c"hw.memsize");
    #[cfg(not(target_os = "macos"))]
    procfs::memory_limit_bytes(std::path::Path::new("/"))
}

#[cfg(not(target_os = "macos"))]
mod procfs;
