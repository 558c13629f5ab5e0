//! A member's disk usage by purpose, and the old versions that it retains for readers.
//!
//! The directory is scanned on each request, without caching. Files that are created or deleted
//! during the scan may be missed or miscounted.

use std::path::Path;

use platform::Disk;
use state_machine::Reader;

use crate::directory::engine_dirs;
use crate::directory::layout::{self, engine_root, log_dir};

/// Disk usage, in bytes unless stated otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// WAL segments in use, including the preallocated next one.
    pub log_bytes: u64,
    /// Segments freed and kept for reuse.
    pub log_spare_bytes: u64,
    /// The engine's files.
    pub engine_bytes: u64,
    /// An incoming snapshot, or an engine generation that a snapshot has replaced.
    pub staging_bytes: u64,
    /// Quarantined files.
    pub damaged_bytes: u64,
    /// How many quarantined directories hold a state that had diverged.
    pub diverged_copies: u64,
    /// All other files of the data directory.
    pub other_bytes: u64,
    /// The number of snapshots that cursors, outgoing transfers and backups hold.
    pub snapshots_held: u64,
    /// The age of the oldest readable version, in log entries.
    pub oldest_version_age: u64,
}

impl Space {
    /// Measures the files in `data_dir`.
    pub(crate) fn of_directory<D: Disk>(disk: &D, data_dir: &Path) -> Space {
        let mut space = Space::default();
        let (log, engine) = (log_dir(data_dir), engine_root(data_dir));
        let engine_generation = engine_dirs::current(disk, &engine).ok().flatten();
        let engine_generation = engine_generation.map(|generation| generation.to_string());
        for (path, name, bytes) in entries(disk, data_dir) {
            if path == log {
                space.add_log(disk, &log);
            } else if path == engine {
                for (_, name, bytes) in entries(disk, &engine) {
                    if engine_generation.as_ref() == Some(&name) {
                        space.engine_bytes += bytes;
                    } else if name.parse::<u64>().is_ok() || name.starts_with("incoming") {
                        space.staging_bytes += bytes;
                    } else {
                        space.other_bytes += bytes;
                    }
                }
            } else if name.starts_with(layout::ASIDE_PREFIX) {
                space.damaged_bytes += bytes;
                let marked = disk.exists(&path.join(layout::DIVERGED));
                space.diverged_copies += u64::from(marked.unwrap_or(false));
            } else {
                space.other_bytes += bytes;
            }
        }
        space
    }

    fn add_log<D: Disk>(&mut self, disk: &D, log: &Path) {
        for (_, name, bytes) in entries(disk, log) {
            if name.starts_with("damaged-") {
                self.damaged_bytes += bytes;
            } else if name.starts_with("spare-") {
                self.log_spare_bytes += bytes;
            } else {
                self.log_bytes += bytes;
            }
        }
    }

    /// Adds the snapshots and versions that readers hold.
    pub(crate) fn and_held(mut self, reader: &Reader) -> Space {
        let (snapshots, oldest) = reader.readable_since();
        self.snapshots_held = snapshots as u64;
        self.oldest_version_age = reader.applied_index().saturating_sub(oldest);
        self
    }
}

/// The direct entries of a directory, each with its recursive size. Monitoring calls this, and must
/// still answer while the member is out of file descriptors.
fn entries<D: Disk>(
    disk: &D,
    directory: &Path,
) -> impl Iterator<Item = (std::path::PathBuf, String, u64)> {
    let listed = disk.try_list(directory).unwrap_or_default();
    listed.into_iter().map(|entry| {
        let path = directory.join(&entry.name);
        let bytes = entry.len
            + if entry.len == 0 {
                below(disk, &path)
            } else {
                0
            };
        (path, entry.name, bytes)
    })
}

/// The recursive size of a directory; 0 for a file.
fn below<D: Disk>(disk: &D, path: &Path) -> u64 {
    let listed = disk.try_list(path).unwrap_or_default();
    let sizes = listed.into_iter().map(|entry| match entry.len {
        0 => below(disk, &path.join(&entry.name)),
        bytes => bytes,
    });
    sizes.sum()
}

#[cfg(test)]
mod tests {
    use platform::{DiskFile, OpenOptions, SimulatedDisk};

    use super::*;

    #[test]
    fn disk_usage_is_broken_down_by_purpose() {
        let disk = SimulatedDisk::new(1);
        let dir = Path::new("/data");
        let create = OpenOptions {
            create: true,
            write: true,
            ..OpenOptions::default()
        };
        for (name, bytes) in [
            ("wal/0000000000000001.wal", 1_000_000),
            ("wal/0000000000000002.wal", 100_000),
            ("wal/spare-0000000000000000.wal", 10_000),
            ("wal/damaged-0000000000000000.wal", 1_000),
            ("engine/2/tables/7", 20),
            ("engine/2/manifest", 1),
            ("engine/3/tables/1", 300),
            ("engine/incoming-tables/partial", 4_000),
            ("engine/CURRENT", 2),
            ("identity", 40),
            ("damaged-1/engine/1/tables/3", 5_000),
        ] {
            let path = dir.join(name);
            disk.create_dir_all(path.parent().expect("it has one"))
                .expect("the disk is sound");
            let file = disk.open(&path, create).expect("the disk is sound");
            let content = match name {
                "engine/CURRENT" => b"2\n".to_vec(),
                _ => vec![7; bytes],
            };
            file.write_all_at(&content, 0).expect("the disk is sound");
        }
        let expected = Space {
            log_bytes: 1_100_000,
            log_spare_bytes: 10_000,
            engine_bytes: 21,
            staging_bytes: 4_300,
            damaged_bytes: 6_000,
            other_bytes: 42,
            ..Space::default()
        };
        assert_eq!(Space::of_directory(&disk, dir), expected);
        assert_eq!(
            Space::of_directory(&disk, Path::new("/nothing")),
            Space::default()
        );
    }
}
