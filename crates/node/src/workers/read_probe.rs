//! Reads one page of the storage engine's files on request, so that the core can time the disk.
//!
//! The clients' reads cannot be compared, because followers may serve none. The pages are spread
//! evenly over the data, so the probe reaches the device only as far as the data exceeds the page
//! cache. It has a thread of its own, because it may hang.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use platform::{Disk, DiskFile, OpenOptions};

use crate::monitoring::status::Gauges;

const PAGE_BYTES: usize = 4_096;
const PROBES_PER_LISTING: u64 = 64;
/// 2^64 divided by the golden ratio, whose multiples spread evenly.
const STRIDE: u64 = 0x9e37_79b9_7f4a_7c15;

pub(crate) struct ReadProbe<D> {
    pub disk: D,
    pub engine_root: PathBuf,
    pub gauges: Arc<Gauges>,
    /// The paths and sizes at the last listing.
    pub files: Vec<(PathBuf, u64)>,
}

impl<D: Disk> ReadProbe<D> {
    pub fn run(&mut self) {
        let number = self.gauges.read_probes.load(Ordering::Relaxed);
        // Usually a compaction has removed the file. Real errors are for the engine to report.
        if self.read(number).is_err() {
            self.files.clear();
        }
        self.gauges.read_probes.fetch_add(1, Ordering::Relaxed);
    }

    fn read(&mut self, number: u64) -> io::Result<()> {
        // This also fails while there are no file descriptors. Waiting for one would make the member
        // decline leadership although its storage needs none.
        let entries = self.disk.try_list(&self.engine_root)?;
        if self.files.is_empty() || number.is_multiple_of(PROBES_PER_LISTING) {
            self.files.clear();
            for entry in entries {
                let path = self.engine_root.join(entry.name);
                // Fails for an entry that is a file instead of a generation's directory.
                for file in self.disk.try_list(&path).unwrap_or_default() {
                    self.files.push((path.join(file.name), file.len));
                }
                self.files.push((path, entry.len));
            }
        }
        let total: u64 = self.files.iter().map(|(_, bytes)| bytes).sum();
        let fraction = u128::from(number.wrapping_mul(STRIDE));
        let mut offset = ((fraction * u128::from(total)) >> u64::BITS) as u64;
        for (path, bytes) in &self.files {
            if offset < *bytes {
                let file = self.disk.open(path, OpenOptions::default())?;
                let start = offset - offset % PAGE_BYTES as u64;
                return file.read_at(&mut [0; PAGE_BYTES], start).map(drop);
            }
            offset -= bytes;
        }
        Ok(())
    }
}
