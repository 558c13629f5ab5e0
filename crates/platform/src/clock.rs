//! Time: a monotonic clock for timeouts and a wall clock for dates in documents.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A source of time.
pub trait Clock: Clone + Send + Sync + 'static {
    /// Time since an arbitrary start. Never decreases, and advances while the machine is suspended.
    fn monotonic(&self) -> Duration;
    /// Milliseconds since 1970-01-01 UTC; may jump either way.
    fn wall_ms(&self) -> i64;
    /// The calling thread's total run-queue wait; zero if the system does not report it.
    fn processor_wait(&self) -> ProcessorWait {
        ProcessorWait::default()
    }
}

/// The time that a thread was runnable but waiting for a CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessorWait {
    /// The total wait.
    pub time: Duration,
    /// The number of time slices that the thread has run.
    pub turns: u64,
}

impl ProcessorWait {
    /// The mean wait per time slice since `before`; `None` for fewer than `turns_min` slices.
    pub fn mean_since(&self, before: &Self, turns_min: u64) -> Option<Duration> {
        let turns = self.turns.saturating_sub(before.turns);
        let time = self.time.saturating_sub(before.time);
        (turns >= turns_min.max(1)).then(|| time / u32::try_from(turns).unwrap_or(u32::MAX))
    }
}

/// The operating system's clocks.
#[derive(Clone, Copy, Debug)]
pub struct OsClock {
    start: Duration,
}

impl OsClock {
    /// A clock whose monotonic time starts now.
    pub fn new() -> Self {
        Self {
            start: since_boot(),
        }
    }
}

impl Default for OsClock {
    fn default() -> Self {
        Self::new()
    }
}

/// Time since boot, including suspend.
fn since_boot() -> Duration {
    // On Linux, `CLOCK_MONOTONIC` stops during suspend, which would extend a lease.
    #[cfg(target_os = "linux")]
    const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
    // On macOS, `CLOCK_MONOTONIC` continues during sleep, unlike the clock behind `Instant`.
    #[cfg(not(target_os = "linux"))]
    const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;
    let time = rustix::time::clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or_default())
}

impl Clock for OsClock {
    fn monotonic(&self) -> Duration {
        since_boot().saturating_sub(self.start)
    }

    fn wall_ms(&self) -> i64 {
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(after) => millis(after),
            Err(before) => -millis(before.duration()),
        }
    }

    fn processor_wait(&self) -> ProcessorWait {
        SCHEDULED.with(|file| {
            let read = |file| read_processor_wait(file).ok();
            file.as_ref().and_then(read).unwrap_or_default()
        })
    }
}

thread_local! {
    /// The current thread's scheduler statistics, on Linux.
    static SCHEDULED: Option<File> = File::open("/proc/thread-self/schedstat").ok();
}

/// Parses a `schedstat` file, whose fields are CPU time (ns), run-queue wait (ns) and time slices;
/// see Linux's `Documentation/scheduler/sched-stats.rst`.
fn read_processor_wait(file: &File) -> io::Result<ProcessorWait> {
    let mut text = [0; 80];
    let count = file.read_at(&mut text, 0)?;
    let text = String::from_utf8_lossy(&text[..count]);
    let mut numbers = text.split_whitespace().skip(1).map(str::parse);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(waited)), Some(Ok(turns))) => Ok(ProcessorWait {
            time: Duration::from_nanos(waited),
            turns,
        }),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn time_slices_are_counted() {
        let clock = OsClock::new();
        let before = clock.processor_wait();
        if before == ProcessorWait::default() {
            test_support::skip("the kernel keeps no scheduler statistics");
            return;
        }
        while clock.processor_wait().turns < before.turns + 3 {
            // Blocking on another thread ends the current time slice.
            std::thread::spawn(|| {}).join().unwrap();
        }
        let now = clock.processor_wait();
        assert!(now.time >= before.time);
        assert!(now.mean_since(&before, 3).is_some());
    }

    #[test]
    fn the_mean_wait_needs_a_minimum_number_of_time_slices() {
        let wait = |ms, turns| ProcessorWait {
            time: Duration::from_millis(ms),
            turns,
        };
        let mean = |turns_min| wait(30, 14).mean_since(&wait(10, 10), turns_min);
        assert_eq!(mean(4), Some(Duration::from_millis(5)));
        assert_eq!(mean(5), None);
        assert_eq!(wait(10, 10).mean_since(&wait(10, 10), 0), None);
    }
}
