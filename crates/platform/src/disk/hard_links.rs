//! Copy-on-write for files that have other hard links.
//!
//! The WAL, the change history and the archive are appended to, truncated and recycled in place.
//! Without this, a hard-linked copy would follow those writes, and a server started on the copy
//! would overwrite the original's WAL.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

/// Whether the file has more than one name. Called before every write.
pub(super) fn is_shared(file: &File) -> io::Result<bool> {
    // `metadata` asks for the timestamps too, after which Linux updates them at the next write.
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

/// Replaces `file`, and the name `path` that it was opened by, with a durable copy. After a crash,
/// the name has one of the two, with the same contents.
pub(super) fn unshare(file: &mut File, path: &Path) -> io::Result<()> {
    let shared = file.metadata()?;
    // Another thread may have been first.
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
    // A crash may have left one, which may have been linked since.
    let _ = fs::remove_file(&temporary);
    let renamed = copy(file, &temporary, shared.mode())
        .and_then(|copy| fs::rename(&temporary, &path).map(|()| copy));
    *file = renamed.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    // Loses the error's kind: callers repeat a write that found the disk full, but the repetition
    // would not sync the name.
    directory.sync_all().map_err(io::Error::other)
}

fn copy(mut from: &File, to: &Path, mode: u32) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(mode);
    let mut copy = options.open(to)?;
    // Every other access is positioned, so the file's cursor is free to use.
    from.rewind()?;
    io::copy(&mut from, &mut copy)?;
    copy.sync_all()?;
    Ok(copy)
}
