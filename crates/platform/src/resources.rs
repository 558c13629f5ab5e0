//! Machine resources and limits: disk space, open files, ports and CPUs.

use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

#[cfg(target_os = "macos")]
use crate::macos::sysctl;

/// The limit that [`raise_open_files_max`] requests, for clients, SSTables and other files.
const OPEN_FILES: u64 = 65_536;

/// A file system's size and free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSystemSpace {
    /// The total size.
    pub total_bytes: u64,
    /// The space available to unprivileged processes.
    pub available_bytes: u64,
}

/// The disk space of the file system that holds `path`.
pub fn file_system_space(path: &Path) -> io::Result<FileSystemSpace> {
    let found = rustix::fs::statvfs(path)?;
    Ok(FileSystemSpace {
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        available_bytes: found.f_bavail.saturating_mul(found.f_frsize),
    })
}

/// The open-files limit of this process; `u64::MAX` if unlimited.
pub fn open_files_max() -> u64 {
    within_kernel_limit(getrlimit(Resource::Nofile).current)
}

/// The effective value of an open-files limit. On macOS the hard limit is usually infinite, but the
/// kernel enforces `kern.maxfilesperproc`, and some versions reject a soft limit above it.
fn within_kernel_limit(limit: Option<u64>) -> u64 {
    #[cfg(target_os = "macos")]
    let limit = limit
        .into_iter()
        .chain(sysctl(c"kern.maxfilesperproc"))
        .min();
    limit.unwrap_or(u64::MAX)
}

/// Raises the soft open-files limit to 65,536, or as far as the hard limit allows. The default is
/// often 1,024, and 256 on macOS.
pub fn raise_open_files_max() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let wanted = within_kernel_limit(limit.maximum).min(OPEN_FILES);
    if limit.current.is_some_and(|current| current < wanted) {
        let current = Some(wanted);
        setrlimit(Resource::Nofile, Rlimit { current, ..limit })?;
    }
    Ok(())
}

/// The number of threads on the whole machine that are running or waiting for a CPU now, the caller
/// included. `None` where the system does not report it (Linux does, in `/proc/loadavg`).
pub fn runnable_threads() -> Option<usize> {
    let mut text = [0; 128];
    let count = std::fs::File::open("/proc/loadavg")
        .ok()?
        .read(&mut text)
        .ok()?;
    let threads = str::from_utf8(&text[..count]).ok()?.split(' ').nth(3)?;
    threads.split_once('/')?.0.parse().ok()
}

/// The effective user id.
pub fn user_id() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// A hint for a bind error: a port in the ephemeral range may be in use by any program's outgoing
/// connection. Empty for other ports.
pub fn taken_port_hint(port: u16) -> String {
    ephemeral_ports().map_or_else(String::new, |range| hint(port, &range))
}

#[cfg(target_os = "macos")]
fn ephemeral_ports() -> Option<RangeInclusive<u16>> {
    let port = |name| u16::try_from(sysctl(name)?).ok();
    Some(port(c"net.inet.ip.portrange.first")?..=port(c"net.inet.ip.portrange.last")?)
}

#[cfg(not(target_os = "macos"))]
fn ephemeral_ports() -> Option<RangeInclusive<u16>> {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let mut ends = range.split_whitespace().map(|end| end.parse().ok());
    Some(ends.next()??..=ends.next()??)
}

fn hint(port: u16, range: &RangeInclusive<u16>) -> String {
    if !range.contains(&port) {
        return String::new();
    }
    let (first, last) = (range.start(), range.end());
    format!(
        ". The port is in the ephemeral range {first} to {last}, so an outgoing connection \
         may be using it temporarily; a port below {first} avoids this"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ephemeral_port_gets_a_hint() {
        let said = hint(37017, &(32768..=60999));
        assert!(said.contains("range 32768 to 60999"), "{said}");
        assert_eq!(hint(27017, &(32768..=60999)), "");
        let range = ephemeral_ports().expect("the system reports it");
        assert_ne!(taken_port_hint(*range.end()), "");
    }

    #[test]
    fn available_space_does_not_exceed_total_space() {
        let directory = tempfile::tempdir().unwrap();
        let space = file_system_space(directory.path()).unwrap();
        assert!(space.total_bytes > 0 && space.available_bytes <= space.total_bytes);
        assert!(file_system_space(&directory.path().join("missing")).is_err());
    }

    #[test]
    fn the_limit_of_open_files_is_raised_and_never_lowered() {
        let before = open_files_max();
        raise_open_files_max().unwrap();
        let most = within_kernel_limit(getrlimit(Resource::Nofile).maximum);
        assert_eq!(open_files_max(), before.max(most.min(OPEN_FILES)));
    }
}
