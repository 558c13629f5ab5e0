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
/// Writes are counted when they enter the page cache, and can occupy the disk for this long.
const WRITEBACK_MAX: Duration = Duration::from_secs(3);
/// The longest wait that a saturated disk explains.
const BUSY_DISK_WAIT: Duration = Duration::from_secs(1);
/// The unit of the block counts in `ProcessUsage`.
const BLOCK_BYTES: f64 = 512.0;
/// Spans several periods of a CPU quota.
const USAGE_INTERVAL: Duration = Duration::from_millis(300);
/// A healthy disk writes at least 50 MB/s.
const WAL_BYTES_PER_MICROSECOND: u64 = 50;
/// The rate expected of a leader until a quorum has synced all of its entries. Before that, the
/// followers' short waits may be those of earlier, smaller entries.
const UNCOMPARED_WAL_BYTES_PER_MICROSECOND: u64 = 5;
/// Entries within this rate and burst size do not overflow the queue of an uplink of 100 Mbit/s.
const QUIET_LINK_BYTES_PER_SECOND: f64 = 2e6;
const QUIET_LINK_BURST_BYTES: f64 = 128e3;
/// The links count as busy for up to a second after a large burst.
const BURST_BYTES_MAX: f64 = QUIET_LINK_BURST_BYTES + QUIET_LINK_BYTES_PER_SECOND;
/// A long WAL write or apply is reported for this multiple of its duration, because another member
/// may still be working on the same entry.
const MEMORY_FACTOR: u32 = 4;
const MEMORY_MAX: Duration = Duration::from_secs(10);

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
    /// The size of all entries that this member has appended so far.
    pub appended_bytes: u64,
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
    long_wal: LongWait,
    long_apply: LongWait,
    /// The expected time of the WAL write at the previous tick.
    write_time: Duration,
    usage: ProcessUsage,
    usage_measured_at: Duration,
    cores_used: f64,
    writeback_until: Duration,
    is_disk_busy: bool,
    appended_bytes: u64,
    /// A leaky bucket of the appended bytes.
    burst_bytes: f64,
}

/// The longest recent wait for one entry or batch.
#[derive(Default)]
struct LongWait {
    wait: Duration,
    until: Duration,
}

impl Signals {
    /// The tick came `late`, and the process has run for `elapsed` since the previous one.
    pub fn tick(&mut self, seen: &Observation<'_>, elapsed: Duration, late: Duration) {
        let now = seen.now;
        self.measure_usage(seen);
        self.measure_burst(seen, elapsed);
        let wal = self.wal.tick(seen.wal, elapsed);
        let reads = self.read_probes.tick(seen.read_probes, elapsed);
        let apply = self.apply.tick(seen.apply, elapsed);
        self.long_wal.record(now, wal.unwrap_or_default());
        self.long_apply.record(now, apply.unwrap_or_default());

        let all_if = |holds| if holds { Duration::MAX } else { Duration::ZERO };
        let is_busy = self.cores_used >= BUSY_CORES;
        let may_catch_up = seen.leadership.is_none() && self.cores_used >= CATCHING_UP_CORES;
        // The bytes of a write that has just ended are no longer queued.
        let write_time = std::mem::replace(&mut self.write_time, expected_write_time(seen));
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

    /// Whether replication may fill a queue in the network, which then drops probes too.
    pub fn are_links_busy(&self) -> bool {
        self.burst_bytes > QUIET_LINK_BURST_BYTES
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
        for (cause, long) in [
            (HealthCause::Wal, &self.long_wal),
            (HealthCause::Apply, &self.long_apply),
        ] {
            waits[cause as usize] = long.wait.max(waits[cause as usize]);
        }
        waits
    }

    fn measure_burst(&mut self, seen: &Observation<'_>, elapsed: Duration) {
        let before = std::mem::replace(&mut self.appended_bytes, seen.appended_bytes);
        let added = seen.appended_bytes.saturating_sub(before) as f64;
        let drained = QUIET_LINK_BYTES_PER_SECOND * elapsed.as_secs_f64();
        self.burst_bytes = (self.burst_bytes + added - drained).clamp(0.0, BURST_BYTES_MAX);
    }

    fn measure_usage(&mut self, seen: &Observation<'_>) {
        let interval = seen.now.saturating_sub(self.usage_measured_at);
        if interval < USAGE_INTERVAL {
            return;
        }
        let began = std::mem::replace(&mut self.usage_measured_at, seen.now);
        let after = (seen.usage)();
        let before = std::mem::replace(&mut self.usage, after);
        let cpu_time = |usage: ProcessUsage| usage.user_time + usage.system_time;
        let used = cpu_time(after).saturating_sub(cpu_time(before));
        self.cores_used = used.div_duration_f64(interval);

        let rate = |blocks: u64| blocks as f64 * BLOCK_BYTES / interval.as_secs_f64();
        let read = rate(after.blocks_read.saturating_sub(before.blocks_read));
        let written = rate(after.blocks_written.saturating_sub(before.blocks_written));
        let writeback = interval.mul_f64(written / BUSY_WRITE_BYTES_PER_SECOND);
        let until = (began + writeback).min(seen.now + WRITEBACK_MAX);
        self.writeback_until = self.writeback_until.max(until);
        self.is_disk_busy = read >= BUSY_READ_BYTES_PER_SECOND || seen.now <= self.writeback_until;
    }
}

impl LongWait {
    fn record(&mut self, now: Duration, wait: Duration) {
        if wait >= self.wait || now >= self.until {
            self.wait = wait;
            self.until = now + (wait * MEMORY_FACTOR).min(MEMORY_MAX);
        }
    }
}

/// The wait for the WAL that the size of the queued entries explains.
fn expected_write_time(seen: &Observation<'_>) -> Duration {
    let is_compared = seen.leadership.as_ref().is_none_or(|leadership| {
        seen.membership.has_quorum(|id| {
            let follower = leadership.followers.get(&id);
            follower.is_some_and(|it| !it.appends.is_pending)
        })
    });
    let rate = if is_compared {
        WAL_BYTES_PER_MICROSECOND
    } else {
        UNCOMPARED_WAL_BYTES_PER_MICROSECOND
    };
    Duration::from_micros(seen.unsynced_bytes / rate)
}
