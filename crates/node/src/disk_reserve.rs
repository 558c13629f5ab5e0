//! The size of the *reserve*: the disk space that is kept for deletes, drops and compaction.

use platform::FileSystemSpace;

/// The reserve is this much, and a share of the tables, whose size grows with the tree.
const RESERVE_BYTES: u64 = 128 << 20;
const RESERVE_TABLES_DIVISOR: u64 = 256;
/// It takes at most the file system's size divided by this.
const RESERVE_DISK_DIVISOR: u64 = 4;

/// The free space that expendable files must leave, so that they cause no shortage.
pub fn protected_space(space: FileSystemSpace) -> u64 {
    2 * reserved_space(space)
}

/// The reserve, if all used space is taken to be tables.
pub fn reserved_space(space: FileSystemSpace) -> u64 {
    reserve_for(
        space,
        space.total_bytes.saturating_sub(space.available_bytes),
    )
}

pub(crate) fn reserve_for(space: FileSystemSpace, table_bytes: u64) -> u64 {
    let wanted = RESERVE_BYTES + table_bytes / RESERVE_TABLES_DIVISOR;
    wanted.min(space.total_bytes / RESERVE_DISK_DIVISOR)
}
