//! The random source of a schedule, and the configurations that it chooses from.

use consensus::Config;

pub struct Dice(pub u64);

impl Dice {
    pub fn roll(&mut self, sides: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from((self.0 >> 11) % (sides as u64)).unwrap()
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        if from.is_empty() {
            None
        } else {
            Some(from[self.roll(from.len())])
        }
    }
}

/// Shortens the timeouts, so that a schedule has more elections.
pub fn short_timeouts(config: &mut Config) {
    config.election_ticks_min = 5;
    config.election_ticks_max = 10;
    config.heartbeat_ticks = 2;
}

/// Lowers the limits, so that flow control windows fill up, and entries are evicted from the cache
/// and fetched from disk.
pub fn small_limits(config: &mut Config) {
    short_timeouts(config);
    config.append_bytes_max = 100;
    config.inflight_messages_max = 2;
    config.uncommitted_bytes_max = 1_000;
    config.cache_bytes_max = 120;
}

/// Enables leases. They depend on clocks, so in these schedules all replicas tick together. The
/// wide timeout range lets a partitioned leader be replaced long before it steps down.
pub fn leases(config: &mut Config) {
    short_timeouts(config);
    config.election_ticks_max = 25;
    config.lease_ticks = Some(3);
}

pub fn leases_and_small_limits(config: &mut Config) {
    small_limits(config);
    leases(config);
}
