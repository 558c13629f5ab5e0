//! Thread scheduling, huge pages and per-thread I/O accounting.

use std::io;

/// The time slice of a latency-sensitive thread, which runs for microseconds between sleeps.
#[cfg(target_os = "linux")]
const SHORT_TURN_NS: u64 = 300_000;
/// Selects the kernel's default time slice.
#[cfg(target_os = "linux")]
const ORDINARY_TURN_NS: u64 = 0;

/// The block size of the `getrusage` counters.
#[cfg(target_os = "linux")]
const RUSAGE_BLOCK_BYTES: u64 = 512;

/// Requests short time slices for the calling thread and those that it starts later. Since Linux
/// 6.12, such a thread preempts one with a longer slice as soon as it wakes, instead of waiting
/// several milliseconds behind each compaction thread. Its CPU share stays the same.
///
/// Returns the OS error if the call is refused. Older kernels ignore the length, and on other
/// systems this does nothing.
pub fn prefer_short_turns() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    schedule(|attributes| attributes.sched_runtime = SHORT_TURN_NS)?;
    Ok(())
}

/// Sets the calling thread's nice value to `niceness` (0 to 19) and restores the default time
/// slice. Does nothing outside Linux, where the nice value applies to the whole process.
pub fn lower_thread_priority(niceness: i32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        let both = schedule(|attributes| {
            attributes.sched_nice = niceness;
            attributes.sched_runtime = ORDINARY_TURN_NS;
        });
        // A container may forbid `sched_setattr` but allow `setpriority`.
        if both.is_err() {
            rustix::process::setpriority_process(None, niceness)?;
        }
    }
    #[cfg(not(target_os = "linux"))]
    let _ = niceness;
    Ok(())
}

/// Changes the calling thread's scheduling attributes (`sched_setattr(2)`), unless its policy has
/// no nice values or time slices.
#[cfg(target_os = "linux")]
fn schedule(change: impl FnOnce(&mut libc::sched_attr)) -> io::Result<()> {
    let mut attributes = scheduled()?;
    let class = i32::try_from(attributes.sched_policy).unwrap_or(i32::MAX);
    if ![libc::SCHED_OTHER, libc::SCHED_BATCH].contains(&class) {
        return Ok(());
    }
    change(&mut attributes);
    // SAFETY: the kernel reads `attributes.size` bytes, the size of this live structure, and does
    // not retain the pointer. 0 is the calling thread, and there are no flags.
    let outcome = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    match outcome {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The calling thread's scheduling attributes.
#[cfg(target_os = "linux")]
fn scheduled() -> io::Result<libc::sched_attr> {
    let mut attributes = libc::sched_attr {
        size: 0,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    let size = size_of::<libc::sched_attr>();
    // SAFETY: the kernel writes at most `size` bytes to the pointer, which is to a live structure of that size.
    let outcome =
        unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) };
    match outcome {
        0 => Ok(attributes),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Disables transparent huge pages for this process. A huge page is zeroed all at once on first
/// touch, which blocks the CPU for milliseconds if a virtual machine must get it from its host.
pub fn avoid_huge_pages() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::thread::disable_transparent_huge_pages(true)?;
    Ok(())
}

/// Avoids transparent huge pages until it is dropped, and then restores the setting.
pub struct SmallPages {
    #[cfg(target_os = "linux")]
    were_huge: bool,
}

impl SmallPages {
    /// Starts to [avoid](avoid_huge_pages) huge pages, if the system allows that.
    pub fn prefer() -> SmallPages {
        SmallPages {
            #[cfg(target_os = "linux")]
            were_huge: rustix::thread::transparent_huge_pages_are_disabled() == Ok(false)
                && avoid_huge_pages().is_ok(),
        }
    }
}

impl Drop for SmallPages {
    fn drop(&mut self) {
        #[cfg(target_os = "linux")]
        if self.were_huge {
            // If this fails, the process only keeps using small pages.
            let _ = rustix::thread::disable_transparent_huge_pages(false);
        }
    }
}

/// The bytes that the calling thread has read from disk (`getrusage(2)`), not counting page cache
/// hits. Always 0 on systems and file systems without per-thread accounting.
pub fn bytes_from_disk() -> u64 {
    #[cfg(target_os = "linux")]
    if let Some(blocks) = blocks_from_disk() {
        return blocks * RUSAGE_BLOCK_BYTES;
    }
    0
}

#[cfg(target_os = "linux")]
fn blocks_from_disk() -> Option<u64> {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::uninit();
    // SAFETY: the pointer is valid for writing a `rusage`, and the kernel does not retain it.
    let outcome = unsafe { libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr()) };
    // SAFETY: the call succeeded, so the structure is initialized.
    let usage = (outcome == 0).then(|| unsafe { usage.assume_init() })?;
    u64::try_from(usage.ru_inblock).ok()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// The calling thread's nice value and time slice.
    fn now() -> (i32, u64) {
        let attributes = scheduled().expect("a thread may ask about itself");
        (attributes.sched_nice, attributes.sched_runtime)
    }

    #[test]
    fn page_cache_hits_do_not_count_as_disk_reads() {
        let directory = tempfile::tempdir().expect("the disk takes it");
        let path = directory.path().join("file");
        std::fs::write(&path, vec![7; 1 << 20]).expect("the disk takes it");
        let before = bytes_from_disk();
        assert_eq!(std::fs::read(&path).expect("it is there").len(), 1 << 20);
        assert_eq!(bytes_from_disk(), before);
    }

    #[test]
    fn short_time_slices_are_inherited_and_reset_by_lowering_the_priority() {
        let thread = std::thread::spawn(|| {
            let (niceness, ordinary) = now();
            prefer_short_turns().expect("needs no privilege");
            let (kept, short) = now();
            assert_eq!(kept, niceness);
            // Kernels before 6.12 have no per-thread time slice, and report 0.
            assert!(short == SHORT_TURN_NS || short == ordinary);
            let inherited = std::thread::spawn(now).join().expect("it does not panic");
            assert_eq!(inherited, (niceness, short));
            lower_thread_priority(niceness.max(0) + 1).expect("lowering needs no privilege");
            assert_eq!(now(), (niceness.max(0) + 1, ordinary));
        });
        thread.join().expect("what it asserts holds");
    }
}
