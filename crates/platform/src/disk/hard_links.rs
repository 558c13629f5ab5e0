//! Copy-on-write for files that have other hard links.
//!
//! The WAL, the change history and the archive are appended to, truncated and recycled in place.
//! Without copy-on-write, those writes would also change a hard-linked copy of the data directory,
//! and a server started on the copy would overwrite the original's WAL.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

/// Whether the file has more than one name. Called before every write.
pub(super) fn is_shared(file: &File) -> io::Result<bool> {
    // Request only the link count. `metadata` also reads the timestamps, which makes Linux update
    // them at the next write.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, StatxFlags, statx};
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        if let Ok(found) = statx(file, c"", flags, StatxFlags::NLINK) {
            return Ok(found.stx_nlink > 1);
        }
    }
    Ok(file.metadata()?.nlink() > 1)
}

/// Replaces `file`, and its directory entry `path`, with a durable copy. After a crash, `path`
/// refers to either the original or the copy, which have the same contents.
pub(super) fn unshare(file: &mut File, path: &Path) -> io::Result<()> {
    let shared = file.metadata()?;
    // Another thread may have already replaced the file.
    if shared.nlink() <= 1 {
        return Ok(());
    }
    let path = fs::canonicalize(path)?;
    let named = fs::metadata(&path)?;
    if (named.dev(), named.ino()) != (shared.dev(), shared.ino()) {
        return Err(io::Error::other("the file was replaced while it was open"));
    }
    let directory = File::open(super::parent(&path))?;
    let temporary = path.with_added_extension("unshared");
    // A crash may have left a temporary file behind. Remove it instead of reusing it, because it
    // may have been hard-linked since.
    let _ = fs::remove_file(&temporary);
    let renamed = copy(file, &temporary, shared.mode())
        .and_then(|copy| fs::rename(&temporary, &path).map(|()| copy));
    *file = renamed.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    // Hide the error's kind on purpose. Callers retry a write that failed with a full disk, but the
    // retry would find the file unshared and skip this directory sync.
    directory.sync_all().map_err(io::Error::other)
}

fn copy(mut from: &File, to: &Path, mode: u32) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(mode);
    let mut copy = options.open(to)?;
    // All other reads and writes specify an offset, so moving the file's cursor is harmless.
    from.rewind()?;
    io::copy(&mut from, &mut copy)?;
    copy.sync_all()?;
    Ok(copy)
}
