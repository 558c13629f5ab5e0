//! Cluster time: log indexes as BSON timestamps.

use bson::Timestamp;

/// A log index as the timestamp drivers compare. `time` is never 0, which drivers read as "none".
pub fn timestamp_of(index: u64) -> Timestamp {
    Timestamp {
        time: u32::try_from(index >> 32).unwrap_or(u32::MAX - 1) + 1,
        increment: index as u32,
    }
}

/// The log index a timestamp from [`timestamp_of`] stands for.
pub fn index_of(timestamp: Timestamp) -> u64 {
    (u64::from(timestamp.time.saturating_sub(1)) << 32) | u64::from(timestamp.increment)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_follows_the_log_index() {
        for index in [0, 1, u64::from(u32::MAX), 1 << 32, (7 << 32) + 5] {
            assert_eq!(index_of(timestamp_of(index)), index);
            assert!(timestamp_of(index).time > 0);
        }
        let (low, high) = (timestamp_of(u64::from(u32::MAX)), timestamp_of(1 << 32));
        assert!((low.time, low.increment) < (high.time, high.increment));
    }
}
