//! A member's recent sync latency and the growth of its disks, from one sample a minute. The samples
//! are in memory, so a restart discards them.

use std::collections::VecDeque;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use database::containment::blocking;
use parking_lot::Mutex;
use server_messages::checkup::Disk;

use crate::diagnostics::Diagnostics;

const SAMPLE_PERIOD: Duration = Duration::from_secs(60);
const SAMPLES_MAX: usize = 6 * 60;
/// Over less time, a single compaction or import would look like a trend.
const GROWTH_SAMPLES_MIN: usize = 30;
const SYNC_SAMPLES: usize = 10;

/// The samples, oldest first.
#[derive(Default)]
pub(crate) struct DiskTrend(Mutex<VecDeque<Sample>>);

#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    uptime: Duration,
    pub syncs: u64,
    pub sync_micros: u64,
    /// The data directory's file system, and the WAL's if that is another one.
    pub disks: [Option<Disk>; 2],
}

/// Takes samples until the task is dropped.
pub(crate) async fn run(diagnostics: Arc<Diagnostics>) {
    loop {
        tokio::time::sleep(SAMPLE_PERIOD).await;
        let shared = diagnostics.clone();
        let taken = blocking(&diagnostics.database, "a disk sample", move || {
            sample(&shared)
        });
        if let Ok(taken) = taken.await {
            diagnostics.disk_trend.add(taken);
        }
    }
}

/// The recent syncs, and the disks with their growth. Blocks while it asks the file systems.
pub(super) fn current(diagnostics: &Diagnostics) -> Sample {
    diagnostics.disk_trend.compare(sample(diagnostics))
}

fn sample(diagnostics: &Diagnostics) -> Sample {
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    let disk = |path: &Path| {
        let space = platform::file_system_space(path).ok()?;
        (space.total_bytes > 0).then_some(Disk {
            // Network file systems report sizes that BSON's signed integers cannot hold.
            bytes: space.total_bytes.min(i64::MAX.cast_unsigned()),
            free_bytes: space.available_bytes.min(i64::MAX.cast_unsigned()),
            growth_bytes_per_hour: None,
        })
    };
    let data = &diagnostics.settings.data_dir;
    let wal = data.join("wal");
    let log = diagnostics.node.metrics().log;
    Sample {
        uptime: diagnostics.started.elapsed(),
        syncs: log.syncs,
        sync_micros: log.sync_micros,
        disks: [
            disk(data),
            disk(&wal).filter(|_| device(&wal) != device(data)),
        ],
    }
}

impl DiskTrend {
    fn add(&self, sample: Sample) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    fn compare(&self, mut now: Sample) -> Sample {
        let samples = self.0.lock();
        if let Some(earlier) = samples.iter().nth_back(SYNC_SAMPLES) {
            now.syncs = now.syncs.saturating_sub(earlier.syncs);
            now.sync_micros = now.sync_micros.saturating_sub(earlier.sync_micros);
        }
        for (number, disk) in now.disks.iter_mut().enumerate() {
            let Some(disk) = disk else { continue };
            // The used space, unlike the free space, does not jump when the volume is grown.
            let point = |sample: &Sample| {
                let used = sample.disks[number].map(|it| it.bytes.saturating_sub(it.free_bytes))?;
                Some((sample.uptime.as_secs_f64() / 3_600.0, used as f64))
            };
            let points: Vec<_> = samples.iter().filter_map(point).collect();
            disk.growth_bytes_per_hour =
                (points.len() >= GROWTH_SAMPLES_MIN).then(|| slope(&points).round() as i64);
        }
        now
    }
}

/// The slope of the least-squares line, which evens out the sawtooth of compaction.
fn slope(points: &[(f64, f64)]) -> f64 {
    let count = points.len() as f64;
    let mean_x = points.iter().map(|(x, _)| x).sum::<f64>() / count;
    let mean_y = points.iter().map(|(_, y)| y).sum::<f64>() / count;
    let covariance: f64 = points
        .iter()
        .map(|(x, y)| (x - mean_x) * (y - mean_y))
        .sum();
    let variance: f64 = points.iter().map(|(x, _)| (x - mean_x).powi(2)).sum();
    covariance / variance
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The trend after `minutes`, of a disk that doubles in size after 20.
    fn after(minutes: u64, used: fn(u64) -> u64) -> Sample {
        let at = |minute: u64| {
            let bytes = if minute < 20 { 1 << 30 } else { 2 << 30 };
            let disk = Disk {
                bytes,
                free_bytes: bytes - used(minute),
                ..Disk::default()
            };
            Sample {
                uptime: Duration::from_secs(60 * minute),
                syncs: minute,
                sync_micros: 7 * minute,
                disks: [Some(disk), None],
            }
        };
        let trend = DiskTrend::default();
        (1..=minutes).for_each(|minute| trend.add(at(minute)));
        trend.compare(at(minutes))
    }

    #[test]
    fn growth_needs_half_an_hour_and_ignores_a_sawtooth_and_the_distant_past() {
        let growth = |minutes, used| after(minutes, used).disks[0]?.growth_bytes_per_hour;
        assert_eq!(growth(29, |minute| 1_000 * minute), None);
        assert_eq!(growth(30, |minute| 1_000 * minute), Some(60_000));
        assert_eq!(growth(500, |minute| 1_000 * minute.min(100)), Some(0));
        assert!(growth(500, |minute| minute % 10 * 1_000).is_some_and(|it| it.abs() < 600));
    }

    #[test]
    fn syncs_count_for_ten_minutes() {
        let syncs = [4, 100].map(|minutes| after(minutes, |_| 0));
        assert_eq!(
            syncs.map(|it| (it.syncs, it.sync_micros)),
            [(4, 28), (10, 70)]
        );
    }
}
