//! Reads a pooled file, and waits out a brief shortage of file descriptors.
//!
//! A segment's readers cannot repeat a failed read, so any error causes the segment to be built
//! again. The wait is bounded, because it cannot be interrupted.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use platform::{Disk, DiskFile, FilePool, OpenOptions};

const PAUSE: Duration = Duration::from_millis(10);
const PAUSES_MAX: u32 = 200;

pub(crate) struct ReadOnlyFile<F> {
    file: F,
    retries: Retries,
}

/// The longest wait since the last success, in pauses. Later operations continue from there, so a
/// search does not wait again for each block.
#[derive(Default)]
struct Retries(AtomicU32);

impl<F: DiskFile> ReadOnlyFile<F> {
    pub fn open(disk: &impl Disk<File = F>, path: &Path) -> io::Result<Self> {
        let retries = Retries::default();
        let file =
            retries.run(|| disk.open_pooled(path, OpenOptions::default(), FilePool::Search))?;
        Ok(ReadOnlyFile { file, retries })
    }

    pub fn bytes(&self) -> io::Result<u64> {
        self.retries.run(|| self.file.len())
    }

    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.retries.run(|| self.file.read_at(buffer, offset))
    }

    pub fn sync_all(&self) -> io::Result<()> {
        self.retries.run(|| self.file.sync_all())
    }
}

impl Retries {
    fn run<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut pauses = self.0.load(Relaxed);
        loop {
            match operation() {
                Ok(value) => {
                    self.0.store(0, Relaxed);
                    return Ok(value);
                }
                Err(error) if platform::is_descriptor_shortage(&error) && pauses < PAUSES_MAX => {
                    pauses += 1;
                    self.0.fetch_max(pauses, Relaxed);
                    std::thread::sleep(PAUSE);
                }
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shortage_is_retried_and_only_until_the_limit() {
        const EIO: i32 = 5;
        const ENFILE: i32 = 23;
        const EMFILE: i32 = 24;
        let retries = Retries(AtomicU32::new(PAUSES_MAX - 1));
        let survives = |codes: &[i32]| {
            let mut errors = codes.iter().copied().map(io::Error::from_raw_os_error);
            retries.run(|| errors.next().map_or(Ok(()), Err)).is_ok()
        };
        assert!(!survives(&[EMFILE, EMFILE]));
        assert!(!survives(&[EMFILE]));
        assert!(survives(&[]));
        assert!(survives(&[EMFILE, ENFILE]));
        assert!(!survives(&[EIO]));
    }
}
