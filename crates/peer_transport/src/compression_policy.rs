//! Decides which append requests are compressed: those on a high-latency link, as long as their
//! data is compressible.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The minimum round-trip time at which `Compression::Auto` compresses. Links within a data center
/// are faster, and have more bandwidth than one CPU can compress.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(2);
/// The minimum size of a batch to compress, as estimated by [`crate::codec::envelope_bytes`]. A
/// smaller batch is almost all framing.
const BATCH_BYTES_MIN: usize = 256;
/// The amount of input after which the compression ratio is evaluated.
const SAMPLE_BYTES: usize = 64 << 10;
/// The initial length of a compression pause, in bytes sent uncompressed. A pause starts when a
/// sample shrinks by less than an eighth, and doubles with each consecutive such sample. It starts
/// short, so that an occasional image does not disable compression for the documents after it.
const PAUSE_BYTES_MIN: usize = 64 << 10;
const PAUSE_BYTES_MAX: usize = 4 << 20;

/// When a member compresses what it sends. It accepts compressed frames regardless.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// Compresses appends to peers with a round-trip time of 2 ms or more, and large replies.
    #[default]
    Auto,
    /// Compresses appends to all peers, and large replies.
    Always,
    /// Compresses nothing.
    Never,
}

/// The compression policy for one peer. Its two outbound connections share it: pings on the message
/// connection measure the round-trip time, which decides whether the append connection compresses.
pub struct LinkPolicy {
    compression: Compression,
    /// The shortest round-trip time so far. The minimum is used because a busy CPU delays
    /// individual pings even on loopback.
    shortest_round_trip_micros: AtomicU64,
}

impl LinkPolicy {
    const UNMEASURED: u64 = u64::MAX;

    pub fn new(compression: Compression) -> Self {
        LinkPolicy {
            compression,
            shortest_round_trip_micros: AtomicU64::new(Self::UNMEASURED),
        }
    }

    pub fn record_round_trip(&self, round_trip: Duration) {
        let micros = u64::try_from(round_trip.as_micros()).unwrap_or(Self::UNMEASURED);
        self.shortest_round_trip_micros
            .fetch_min(micros, Ordering::Relaxed);
    }

    /// Resets the measurement after a reconnection, because the host name may now resolve to
    /// another machine.
    pub fn forget_round_trips(&self) {
        self.shortest_round_trip_micros
            .store(Self::UNMEASURED, Ordering::Relaxed);
    }

    /// Whether a batch of appends of this size is worth compressing.
    pub fn compresses(&self, batch_bytes: usize) -> bool {
        batch_bytes >= BATCH_BYTES_MIN
            && match self.compression {
                Compression::Auto => self.is_distant(),
                Compression::Always => true,
                Compression::Never => false,
            }
    }

    fn is_distant(&self) -> bool {
        let micros = self.shortest_round_trip_micros.load(Ordering::Relaxed);
        micros != Self::UNMEASURED && Duration::from_micros(micros) >= DISTANT_ROUND_TRIP
    }
}

/// Suspends compression on one connection while its data is incompressible.
#[derive(Default)]
pub struct SavingsMonitor {
    sample_input_bytes: usize,
    sample_output_bytes: usize,
    /// The length of the latest pause; 0 if the last sample compressed well.
    pause_bytes: usize,
    pause_bytes_left: usize,
}

impl SavingsMonitor {
    /// Whether this batch is sent uncompressed; if so, it counts towards the end of the pause.
    pub fn skips(&mut self, batch_bytes: usize) -> bool {
        let is_paused = self.pause_bytes_left > 0;
        self.pause_bytes_left = self.pause_bytes_left.saturating_sub(batch_bytes);
        is_paused
    }

    pub fn record(&mut self, input_bytes: usize, output_bytes: usize) {
        self.sample_input_bytes += input_bytes;
        self.sample_output_bytes += output_bytes;
        if self.sample_input_bytes < SAMPLE_BYTES {
            return;
        }
        let input = std::mem::take(&mut self.sample_input_bytes);
        let output = std::mem::take(&mut self.sample_output_bytes);
        self.pause_bytes = if output > input - input / 8 {
            (2 * self.pause_bytes).clamp(PAUSE_BYTES_MIN, PAUSE_BYTES_MAX)
        } else {
            0
        };
        self.pause_bytes_left = self.pause_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_follows_the_shortest_round_trip_of_the_connection() {
        let policy = LinkPolicy::new(Compression::Auto);
        assert!(!policy.compresses(4096), "not measured yet");
        policy.record_round_trip(Duration::from_millis(80));
        assert!(policy.compresses(4096) && !policy.compresses(BATCH_BYTES_MIN - 1));
        policy.record_round_trip(Duration::from_micros(100));
        policy.record_round_trip(Duration::from_millis(80));
        assert!(!policy.compresses(4096), "one slow ping is not distance");
        policy.forget_round_trips();
        policy.record_round_trip(DISTANT_ROUND_TRIP);
        assert!(policy.compresses(4096));
    }

    #[test]
    fn always_and_never_ignore_the_round_trip() {
        for (compression, millis) in [(Compression::Always, 0), (Compression::Never, 300)] {
            let policy = LinkPolicy::new(compression);
            policy.record_round_trip(Duration::from_millis(millis));
            assert_eq!(policy.compresses(4096), compression == Compression::Always);
        }
    }

    #[test]
    fn incompressible_data_is_only_sampled_until_it_shrinks_again() {
        let mut monitor = SavingsMonitor::default();
        let mut compressed_of = |batches: usize, output_bytes: usize| {
            let mut compressed = 0;
            for _ in 0..batches {
                if !monitor.skips(4096) {
                    monitor.record(4096, output_bytes);
                    compressed += 1;
                }
            }
            compressed
        };
        let sample = SAMPLE_BYTES / 4096;
        let pauses = [1, 2, 4, 8, 16, 32, 64, 64];
        for pause in pauses {
            assert_eq!(compressed_of((1 + pause) * sample, 4000), sample);
        }
        assert_eq!(compressed_of(10 * sample, 3500), 10 * sample);
        assert_eq!(compressed_of(sample, 4000), sample);
        assert_eq!(
            compressed_of(10 * sample, 3500),
            9 * sample,
            "a short pause"
        );
    }
}
