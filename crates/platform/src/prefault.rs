//! Maps the pages of a new buffer in one system call, instead of one page fault for each.

/// For a smaller buffer, the call would too often find all pages mapped.
#[cfg(target_os = "linux")]
const BYTES_MIN: usize = 128 << 10;

/// Prepares a buffer that is about to be filled completely. Its contents do not change. Does nothing
/// before Linux 5.14, or on other systems.
#[inline]
pub fn prefault(buffer: &mut [u8]) {
    #[cfg(target_os = "linux")]
    if buffer.len() >= BYTES_MIN {
        // SAFETY: `sysconf` has no preconditions.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let start = buffer.as_ptr().align_offset(page_bytes).min(buffer.len());
        let pages = &mut buffer[start..];
        // SAFETY: each page holds part of a live, writable buffer, and this advice changes no byte.
        // After a failure, the pages are mapped at their first use.
        unsafe {
            libc::madvise(
                pages.as_mut_ptr().cast(),
                pages.len(),
                libc::MADV_POPULATE_WRITE,
            )
        };
    }
    #[cfg(not(target_os = "linux"))]
    let _ = buffer;
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_unaligned_buffer_and_its_neighbors_keep_their_contents() {
        let mut bytes = vec![7; 1 << 20];
        super::prefault(&mut bytes[13..900_001]);
        assert!(bytes.iter().all(|byte| *byte == 7));
    }
}
