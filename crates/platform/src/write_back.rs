//! Early write-back of dirty pages.

use std::fs::File;
use std::io;

/// Writes back a range of `file` and waits, so that a later sync has little to do. **Makes nothing
/// durable**: it neither writes the file's length nor flushes the drive's cache. It thus avoids the
/// journal commit that `fdatasync` needs whenever a file has grown. Systems without Linux's
/// `sync_file_range(2)` use a plain `fsync`, which on macOS does not flush the drive's cache
/// either.
pub(crate) fn write_back(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        use std::os::fd::AsRawFd;

        let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
            | libc::SYNC_FILE_RANGE_WRITE
            | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        let length = |bytes: u64| {
            i64::try_from(bytes).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))
        };
        let (offset, bytes) = (length(offset)?, length(bytes)?);
        // SAFETY: the call takes no pointers, and the descriptor is open while `file` is borrowed.
        let outcome = unsafe { libc::sync_file_range(file.as_raw_fd(), offset, bytes, flags) };
        match outcome {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
    #[cfg(not(target_os = "linux"))]
    {
        let _ = (offset, bytes);
        Ok(rustix::fs::fsync(file)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn write_back_accepts_valid_ranges_and_rejects_an_invalid_offset() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[7; 10_000]).unwrap();
        write_back(&file, 0, 10_000).unwrap();
        write_back(&file, 5_000, 1 << 20).unwrap();
        if cfg!(target_os = "linux") {
            assert!(write_back(&file, u64::MAX, 1).is_err());
        }
    }
}
