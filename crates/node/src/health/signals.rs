//! Measures this member's own waits, and discounts the part that its load explains.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{Membership, NodeId, Term};
use platform::ProcessUsage;

use super::report::{HealthCause, Local, Waits};
use super::window::{Progress, QueueTimer, Window};

/// A process that uses this much of one core is loaded, not starved: a successor would be the same.
const BUSY_CORES: f64 = 0.25;
/// The same for a follower's apply. One that catches up works while the others are idle, perhaps
/// with a small share of a loaded machine.
const CATCHING_UP_CORES: f64 = 0.05;
/// A process that reads or writes this much may saturate a healthy disk, as a scan or a spilling
/// sort does. Random reads do so at a low rate.
const BUSY_READ_BYTES_PER_SECOND: f64 = 8e6;
const BUSY_WRITE_BYTES_PER_SECOND: f64 = 50e6;
/// The longest wait that a saturated disk explains.
const BUSY_DISK_WAIT: Duration = Duration::from_secs(1);
/// The unit of the block counts in `ProcessUsage`.
const BLOCK_BYTES: f64 = 512.0;
/// Spans several periods of a CPU quota.
const USAGE_INTERVAL: Duration = Duration::from_millis(300);
/// A healthy disk writes at least 50 MB/s.
const WAL_BYTES_PER_MICROSECOND: u64 = 50;
/// The rate expected of a leader until a quorum has synced more than it has. Before that, the
/// followers' short waits may be those of earlier, smaller entries.
const UNCOMPARED_WAL_BYTES_PER_MICROSECOND: u64 = 5;
/// A long apply is reported for this multiple of its duration, because another member may still be
/// applying the same entry.
const APPLY_MEMORY_FACTOR: u32 = 4;
const APPLY_MEMORY_MAX: Duration = Duration::from_secs(10);

/// The state of the member at a tick.
pub(crate) struct Observation<'a> {
    pub now: Duration,
    pub membership: &'a Membership,
    pub leadership: Option<Leadership>,
    pub knows_leader: bool,
    /// Whether nothing but its priority or health keeps this member from leading.
    pub can_lead: bool,
    /// Set while another state accounts for all waits, such as a full disk or the replay at startup.
    pub is_exempt: bool,
    pub wal: Progress,
    pub unsynced_bytes: u64,
    pub read_probes: Progress,
    pub apply: Progress,
    /// The resource usage of the process so far. It is called only a few times a second.
    pub usage: &'a dyn Fn() -> ProcessUsage,
}

pub(crate) struct Leadership {
    pub term: Term,
    pub is_transferring: bool,
    /// The recently active followers.
    pub followers: BTreeMap<NodeId, Follower>,
}

pub(crate) struct Follower {
    pub appends: Progress,
    pub is_caught_up: bool,
}

#[derive(Default)]
pub(super) struct Signals {
    windows: Local<Window>,
    wal: QueueTimer,
    read_probes: QueueTimer,
    apply: QueueTimer,
    long_apply: Duration,
    long_apply_until: Duration,
    usage: ProcessUsage,
    usage_measured_at: Duration,
    cores_used: f64,
    is_disk_busy: bool,
}

impl Signals {
    /// The tick came `late`, and the process has run for `elapsed` since the previous one.
    pub fn tick(&mut self, seen: &Observation<'_>, elapsed: Duration, late: Duration) {
        let now = seen.now;
        self.measure_usage(seen);
        let wal = self.wal.tick(seen.wal, elapsed);
        let reads = self.read_probes.tick(seen.read_probes, elapsed);
        let apply = self.apply.tick(seen.apply, elapsed);
        let apply_wait = apply.unwrap_or_default();
        if apply_wait >= self.long_apply || now >= self.long_apply_until {
            self.long_apply = apply_wait;
            self.long_apply_until = now + (apply_wait * APPLY_MEMORY_FACTOR).min(APPLY_MEMORY_MAX);
        }

        let all_if = |holds| if holds { Duration::MAX } else { Duration::ZERO };
        let is_busy = self.cores_used >= BUSY_CORES;
        let may_catch_up = seen.leadership.is_none() && self.cores_used >= CATCHING_UP_CORES;
        let write_time = expected_write_time(seen);
        for (cause, wait, explained) in [
            (HealthCause::Cpu, Some(late), all_if(is_busy)),
            (HealthCause::Wal, wal, write_time),
            (HealthCause::Reads, reads, Duration::ZERO),
            (HealthCause::Apply, apply, all_if(is_busy || may_catch_up)),
        ] {
            if let Some(wait) = wait {
                let mut explained = explained.max(all_if(seen.is_exempt));
                if self.is_disk_busy && cause != HealthCause::Cpu {
                    explained = explained.max(BUSY_DISK_WAIT);
                }
                self.windows[cause as usize].record(now, wait, explained);
            }
        }
    }

    pub fn is_suspicious(&self, now: Duration) -> bool {
        self.windows.iter().any(|window| window.is_suspicious(now))
    }

    pub fn has_slow_read(&self, now: Duration) -> bool {
        self.windows[HealthCause::Reads as usize].is_slow(now)
    }

    pub fn waits(&self, now: Duration) -> Local<Waits> {
        self.windows.each_ref().map(|window| Waits {
            sustained: window.sustained(now),
            high: window.high(now),
        })
    }

    /// The waits against which the other members are judged.
    pub fn reported(&self, now: Duration) -> Local<Duration> {
        let mut waits = self.windows.each_ref().map(|window| window.high(now));
        let apply = &mut waits[HealthCause::Apply as usize];
        *apply = self.long_apply.max(*apply);
        waits
    }

    fn measure_usage(&mut self, seen: &Observation<'_>) {
        let interval = seen.now.saturating_sub(self.usage_measured_at);
        if interval < USAGE_INTERVAL {
            return;
        }
        self.usage_measured_at = seen.now;
        let after = (seen.usage)();
        let before = std::mem::replace(&mut self.usage, after);
        let cpu_time = |usage: ProcessUsage| usage.user_time + usage.system_time;
        let used = cpu_time(after).saturating_sub(cpu_time(before));
        self.cores_used = used.div_duration_f64(interval);

        let rate = |blocks: u64| blocks as f64 * BLOCK_BYTES / interval.as_secs_f64();
        let read = rate(after.blocks_read.saturating_sub(before.blocks_read));
        let written = rate(after.blocks_written.saturating_sub(before.blocks_written));
        self.is_disk_busy =
            read >= BUSY_READ_BYTES_PER_SECOND || written >= BUSY_WRITE_BYTES_PER_SECOND;
    }
}

/// The wait for the WAL that the size of the queued entries explains.
fn expected_write_time(seen: &Observation<'_>) -> Duration {
    let is_compared = seen.leadership.as_ref().is_none_or(|leadership| {
        seen.membership.has_quorum(|id| {
            let follower = leadership.followers.get(&id);
            follower.is_some_and(|it| it.appends.done > seen.wal.done)
        })
    });
    let rate = if is_compared {
        WAL_BYTES_PER_MICROSECOND
    } else {
        UNCOMPARED_WAL_BYTES_PER_MICROSECOND
    };
    Duration::from_micros(seen.unsynced_bytes / rate)
}
