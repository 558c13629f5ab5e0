//! Fault injection and operation latencies for the simulated disk.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::inode::{Inode, SECTOR_BYTES};
use super::{SimulatedDisk, State};

/// Operation latencies, in simulated time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCosts {
    /// The latency of a read.
    pub read: Duration,
    /// The latency of a write.
    pub write: Duration,
    /// The latency of a sync of a file or directory.
    pub sync: Duration,
}

/// A byte that was silently corrupted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlippedByte {
    /// The file.
    pub path: PathBuf,
    /// The byte's offset in the file.
    pub offset: u64,
    /// The bits that changed.
    pub mask: u8,
}

/// Armed faults that have not fired yet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Armed {
    /// For each fault, the number of operations that will still succeed before it fires.
    pub sync_failure_in: Option<u64>,
    pub write_failure_in: Option<u64>,
    pub write_on_full_disk_in: Option<u64>,
    pub read_failure_in: Option<u64>,
    /// The power fails during the next file sync.
    pub crash_in_sync: bool,
    /// The next sync takes this much longer.
    pub stall: Duration,
}

impl SimulatedDisk {
    /// Lets `successes` more file syncs succeed, then fails one.
    pub fn fail_sync_after(&self, successes: u64) {
        self.state().armed.sync_failure_in = Some(successes);
    }

    /// Lets `successes` more writes succeed, then fails one after writing part of its data.
    pub fn fail_write_after(&self, successes: u64) {
        self.state().armed.write_failure_in = Some(successes);
    }

    /// Lets `successes` more writes succeed, then fails one with a full disk after writing part of
    /// its data. This models a copy-on-write file system, where even an overwrite needs space.
    pub fn fill_in_write_after(&self, successes: u64) {
        self.state().armed.write_on_full_disk_in = Some(successes);
    }

    /// Lets `successes` more reads succeed, then fails one.
    pub fn fail_read_after(&self, successes: u64) {
        self.state().armed.read_failure_in = Some(successes);
    }

    /// Simulates a power failure during the next sync of a file.
    pub fn crash_in_sync(&self) {
        self.state().armed.crash_in_sync = true;
    }

    /// Adds `longer` to the latency of the next sync of a file.
    pub fn stall_next_sync(&self, longer: Duration) {
        self.state().armed.stall = longer;
    }

    /// Cancels all armed faults.
    pub fn disarm(&self) {
        self.state().armed = Armed::default();
    }

    /// Sets the operation latencies.
    pub fn set_costs(&self, costs: DiskCosts) {
        self.state().costs = costs;
    }

    /// The total latency of the operations since the last call. No time passes here; the caller
    /// applies the delay.
    pub fn take_delay(&self) -> Duration {
        std::mem::take(&mut self.state().delay)
    }

    /// Limits the capacity: a write that exceeds it stores what fits and fails with `StorageFull`.
    /// `None` lifts the limit.
    pub fn limit_capacity(&self, bytes: Option<u64>) {
        self.state().capacity_bytes = bytes;
    }

    /// Whether files may grow by this much.
    pub fn has_space_for(&self, bytes: u64) -> bool {
        self.state().has_space_for(bytes)
    }

    /// Makes the disk read-only, like a file system remounted after an error, or writable again.
    pub fn set_read_only(&self, read_only: bool) {
        self.state().read_only = read_only;
    }

    /// The total size of all files that are not unlinked.
    pub fn used_bytes(&self) -> u64 {
        self.state().used_bytes()
    }

    /// Flips bits of one byte, both on the medium and in the cache.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn corrupt(&self, path: &Path, offset: u64, mask: u8) {
        let mut state = self.state();
        let inode = *state.names.get(path).expect("the file exists");
        let inode = state.inodes.get_mut(&inode).expect("a name has a file");
        let at = usize::try_from(offset).expect("fits memory");
        inode.seen.flip(at, mask);
        inode.durable.flip(at, mask);
    }

    /// Flips one random bit of a synced byte in the files under `directory` that `accept` selects.
    /// `spare_last_sync` excludes the data of each file's last sync, where corruption looks like a
    /// torn write. `None` if no byte qualifies.
    pub fn flip_synced_bit(
        &self,
        directory: &Path,
        spare_last_sync: bool,
        accept: impl Fn(&Path) -> bool,
    ) -> Option<FlippedByte> {
        let mut state = self.state();
        let files: Vec<(PathBuf, usize, usize)> = state
            .files_under(directory)
            .filter(|(path, _)| accept(path))
            .map(|(path, inode)| {
                let range = inode.damageable(spare_last_sync);
                (path.clone(), range.start, range.len())
            })
            .filter(|(_, _, len)| *len > 0)
            .collect();
        let total: usize = files.iter().map(|(_, _, len)| len).sum();
        if total == 0 {
            return None;
        }
        let mut drawn = state.choose(total);
        let mask = 1 << state.choose(8);
        drop(state);
        for (path, start, len) in files {
            if drawn < len {
                let offset = (start + drawn) as u64;
                self.corrupt(&path, offset, mask);
                return Some(FlippedByte { path, offset, mask });
            }
            drawn -= len;
        }
        None
    }

    /// Makes the sector that contains `offset` unreadable until it is written again.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn spoil_sector(&self, path: &Path, offset: u64) {
        let mut state = self.state();
        let inode = *state.names.get(path).expect("the file exists");
        let inode = state.inodes.get_mut(&inode).expect("a name has a file");
        inode.unreadable.insert(offset as usize / SECTOR_BYTES);
    }

    /// Files under a directory with their length, in order of name.
    pub fn files(&self, directory: &Path) -> Vec<(PathBuf, u64)> {
        let state = self.state();
        let files = state.files_under(directory);
        files
            .map(|(path, inode)| (path.clone(), inode.seen.len() as u64))
            .collect()
    }
}

impl State {
    pub(super) fn check_writable(&self) -> io::Result<()> {
        match self.read_only {
            true => Err(io::ErrorKind::ReadOnlyFilesystem.into()),
            false => Ok(()),
        }
    }

    pub(super) fn used_bytes(&self) -> u64 {
        let named = self
            .names
            .values()
            .filter_map(|inode| self.inodes.get(inode));
        named.map(|inode| inode.seen.len() as u64).sum()
    }

    fn files_under(&self, directory: &Path) -> impl Iterator<Item = (&PathBuf, &Inode)> {
        self.names
            .iter()
            .filter(move |(path, _)| path.starts_with(directory))
            .filter_map(|(path, inode)| Some((path, self.inodes.get(inode)?)))
    }

    /// How many bytes of a write succeed, given the armed faults.
    pub(super) fn part_of_write_that_succeeds(&mut self, len: usize) -> usize {
        match due(&mut self.armed.write_failure_in) {
            true => self.choose(len.max(1)),
            false => len,
        }
    }

    /// Whether files may grow by this much.
    pub(super) fn has_space_for(&self, bytes: u64) -> bool {
        self.capacity_bytes
            .is_none_or(|limit| self.used_bytes() + bytes <= limit)
    }

    /// How many bytes of a write fit on a nearly full disk.
    pub(super) fn part_of_write_that_fits(
        &mut self,
        offset: usize,
        len: usize,
        old: usize,
    ) -> usize {
        if due(&mut self.armed.write_on_full_disk_in) {
            return self.choose(len.max(1));
        }
        let Some(limit) = self.capacity_bytes else {
            return len;
        };
        let free = limit.saturating_sub(self.used_bytes());
        let reach = old as u64 + free;
        let end = (offset + len) as u64;
        if end <= (old as u64).max(reach) {
            return len;
        }
        usize::try_from(reach.saturating_sub(offset as u64)).map_or(len, |fits| fits.min(len))
    }
}

/// Decrements the countdown, and returns true once, when it expires.
pub(super) fn due(countdown: &mut Option<u64>) -> bool {
    match countdown {
        Some(0) => {
            *countdown = None;
            true
        }
        Some(left) => {
            *left -= 1;
            false
        }
        None => false,
    }
}
