//! Latency histograms fine enough for percentiles: four buckets per power of two, so the error is
//! at most one eighth.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use server_messages::activity::Timings;

/// The number of buckets. They cover up to 2^27 µs (over two minutes), and the last bucket also
/// counts longer times.
const CLASSES: usize = 104;

/// Cumulative bucket counts since process start.
#[derive(Debug)]
pub(super) struct Counters([AtomicU64; CLASSES]);

/// A snapshot of the counters, or their increase over an interval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Counts([u64; CLASSES]);

impl Default for Counters {
    fn default() -> Self {
        Counters(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Default for Counts {
    fn default() -> Self {
        Counts([0; CLASSES])
    }
}

impl Counters {
    pub(super) fn add(&self, elapsed: Duration) {
        let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        self.0[class_of(micros)].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> Counts {
        Counts(std::array::from_fn(|class| {
            self.0[class].load(Ordering::Relaxed)
        }))
    }
}

impl Counts {
    /// The increase since `earlier`.
    pub(super) fn since(&self, earlier: &Counts) -> Timings {
        let risen = self.0.iter().zip(&earlier.0).enumerate();
        let risen = risen.map(|(class, (now, then))| (class as u8, now - then));
        Timings(risen.filter(|(_, count)| *count > 0).collect())
    }

    pub(super) fn add(&mut self, timings: &Timings) {
        for (class, count) in &timings.0 {
            // A peer that runs another release may have more buckets.
            let class = usize::from(*class).min(CLASSES - 1);
            self.0[class] += count;
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The latency in milliseconds at the quantile `share`; `None` if the histogram is empty.
    pub(super) fn percentile(&self, share: f64) -> Option<f64> {
        let total = self.total();
        let rank = (share * total as f64).ceil().max(1.0);
        let mut before = 0.0;
        for (class, count) in self.0.iter().enumerate().filter(|(_, count)| **count > 0) {
            let count = *count as f64;
            if before + count >= rank {
                // Interpolate linearly within the bucket.
                let (least, next) = (
                    lower_bound_of(class) as f64,
                    lower_bound_of(class + 1) as f64,
                );
                let place = (rank - before - 0.5) / count;
                return Some((least + (next - least) * place) / 1_000.0);
            }
            before += count;
        }
        None
    }
}

fn class_of(micros: u64) -> usize {
    if micros < 4 {
        return micros as usize;
    }
    let power = micros.ilog2() as usize;
    let quarter = (micros >> (power - 2)) as usize & 3;
    ((power - 1) * 4 + quarter).min(CLASSES - 1)
}

/// The lower bound of a bucket, in microseconds.
fn lower_bound_of(class: usize) -> u64 {
    match class {
        0..4 => class as u64,
        _ => (4 + class as u64 % 4) << (class / 4 - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_buckets_are_contiguous() {
        for class in 1..CLASSES {
            let least = lower_bound_of(class);
            assert_eq!(class_of(least), class, "{least}");
            assert_eq!(class_of(least - 1), class - 1, "{least}");
        }
        assert_eq!(class_of(u64::MAX), CLASSES - 1);
    }

    #[test]
    fn the_percentile_error_is_less_than_one_eighth() {
        let counters = Counters::default();
        for micros in 1..=10_000 {
            counters.add(Duration::from_micros(micros));
        }
        let counts = counters.read();
        for (share, expected) in [(0.5, 5.0), (0.95, 9.5), (0.99, 9.9), (0.001, 0.01)] {
            let found = counts.percentile(share).expect("there are some");
            assert!((found / expected - 1.0).abs() < 0.125, "{share}: {found}");
        }
        assert_eq!(Counts::default().percentile(0.5), None);
    }

    #[test]
    fn histogram_deltas_can_be_summed() {
        let counters = Counters::default();
        counters.add(Duration::from_micros(100));
        let before = counters.read();
        counters.add(Duration::from_micros(100));
        counters.add(Duration::from_secs(9_999));
        let since = counters.read().since(&before);
        assert_eq!(since.total(), 2);
        let mut together = Counts::default();
        together.add(&since);
        together.add(&since);
        // A bucket that only a newer version has.
        together.add(&Timings(vec![(255, 1)]));
        assert_eq!(together.total(), 5);
    }
}
