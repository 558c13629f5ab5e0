//! The process's resource usage since it started.

use std::time::Duration;

/// macOS reports `ru_maxrss` in bytes, Linux in KiB.
const MAXRSS_UNITS_PER_KIB: u64 = if cfg!(target_os = "macos") { 1024 } else { 1 };

/// The counters of `getrusage(2)`; 0 where the system does not maintain them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    /// User CPU time.
    pub user_time: Duration,
    /// System CPU time.
    pub system_time: Duration,
    /// The peak resident set size, in KiB.
    pub resident_kib_max: u64,
    /// Blocks of 512 bytes read from disk.
    pub blocks_read: u64,
    /// Blocks of 512 bytes written.
    pub blocks_written: u64,
    /// Minor page faults, served without I/O.
    pub page_reclaims: u64,
    /// Major page faults, which read from disk.
    pub page_faults: u64,
    /// Context switches because a thread blocked.
    pub voluntary_switches: u64,
    /// Context switches because a thread was preempted.
    pub involuntary_switches: u64,
}

/// The usage of this process; `None` if the call fails.
pub fn process_usage() -> Option<ProcessUsage> {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::uninit();
    // SAFETY: the pointer is valid for writing a `rusage`, and the kernel does not retain it.
    let outcome = unsafe { libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr()) };
    // SAFETY: the call succeeded, so the structure is initialized.
    let usage = (outcome == 0).then(|| unsafe { usage.assume_init() })?;
    let count = |value: libc::c_long| u64::try_from(value).unwrap_or_default();
    let time = |value: libc::timeval| {
        let micros = u64::try_from(value.tv_usec).unwrap_or_default();
        let seconds = u64::try_from(value.tv_sec).unwrap_or_default();
        Duration::from_secs(seconds) + Duration::from_micros(micros)
    };
    Some(ProcessUsage {
        user_time: time(usage.ru_utime),
        system_time: time(usage.ru_stime),
        resident_kib_max: count(usage.ru_maxrss) / MAXRSS_UNITS_PER_KIB,
        blocks_read: count(usage.ru_inblock),
        blocks_written: count(usage.ru_oublock),
        page_reclaims: count(usage.ru_minflt),
        page_faults: count(usage.ru_majflt),
        voluntary_switches: count(usage.ru_nvcsw),
        involuntary_switches: count(usage.ru_nivcsw),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_takes_processor_time_and_memory() {
        let before = process_usage().expect("the system counts");
        let mut numbers = vec![1_u64; 1 << 20];
        while process_usage().expect("it still does").user_time <= before.user_time {
            numbers.iter_mut().for_each(|it| *it = it.wrapping_mul(3));
        }
        let after = process_usage().expect("it still does");
        assert!(after.resident_kib_max >= 8 << 10, "{after:?}");
        let memory = crate::process_memory().expect("the system counts");
        assert!(memory.resident_bytes >= 8 << 20, "{memory:?}");
        assert!(Some(after.resident_kib_max << 10) < crate::memory_limit_bytes());
        assert!(after.page_reclaims > before.page_reclaims);
    }
}
