//! The system calls through which macOS reports what Linux keeps in `/proc`.

use std::ffi::CStr;
use std::mem::MaybeUninit;

use crate::ProcessMemory;

/// Reads an unsigned kernel setting of 32 or 64 bits (`sysctlbyname(3)`).
pub(crate) fn sysctl(name: &CStr) -> Option<u64> {
    let mut bytes = [0_u8; 8];
    let mut len = bytes.len();
    // SAFETY: `name` is NUL-terminated, the kernel writes at most `len` bytes to `bytes`, and the
    // null pointer means that no new value is set.
    let outcome = unsafe {
        libc::sysctlbyname(
            name.as_ptr(),
            bytes.as_mut_ptr().cast(),
            &raw mut len,
            std::ptr::null_mut(),
            0,
        )
    };
    // Every Mac is little-endian, so a 32-bit value fills the low half.
    (outcome == 0).then(|| u64::from_le_bytes(bytes))
}

pub(crate) fn process_memory() -> Option<ProcessMemory> {
    let mut task = MaybeUninit::<libc::proc_taskinfo>::uninit();
    let size = i32::try_from(size_of::<libc::proc_taskinfo>()).ok()?;
    let pid = i32::try_from(std::process::id()).ok()?;
    let buffer = task.as_mut_ptr().cast();
    // SAFETY: the kernel writes at most `size` bytes to the buffer, which has that size.
    let written = unsafe { libc::proc_pidinfo(pid, libc::PROC_PIDTASKINFO, 0, buffer, size) };
    // SAFETY: the kernel has filled the whole structure.
    let task = (written == size).then(|| unsafe { task.assume_init() })?;
    Some(ProcessMemory {
        resident_bytes: task.pti_resident_size,
        virtual_bytes: task.pti_virtual_size,
    })
}
