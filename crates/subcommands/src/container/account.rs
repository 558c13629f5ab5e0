//! The unprivileged user that runs the server in the Containerfile's `mongo` target, and the
//! ownership of that user's files.

use std::fs::{self, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, fchown, lchown};
use std::path::Path;

/// The uid and gid that MongoDB's image runs as, and that therefore own the volumes and keyfiles of
/// existing deployments.
pub(super) const USER: u32 = 999;

/// Makes [`USER`] the owner of `path` and everything below it, except directories with MongoDB's
/// data files. Follows no symbolic link below `path`.
pub(super) fn take(path: &Path) -> io::Result<()> {
    let mut pending = vec![path.canonicalize()?];
    while let Some(path) = pending.pop() {
        let metadata = path.symlink_metadata()?;
        if metadata.is_dir() {
            let names = names_in(&path)?;
            if (names.iter()).any(|name| node::is_mongodb(std::iter::once(name.as_str()))) {
                continue;
            }
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
        if metadata.uid() != USER {
            lchown(&path, Some(USER), None)?;
        }
    }
    Ok(())
}

pub(super) fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    fs::read_dir(directory)?.map(|it| it.map(name)).collect()
}

/// Makes [`USER`] the owner of the stdout and stderr pipes, so that the server can reopen them, as
/// `--logpath /dev/stdout` does.
pub(super) fn take_output_pipes() {
    for output in [io::stdout().as_fd(), io::stderr().as_fd()] {
        let file = output.try_clone_to_owned().map(fs::File::from);
        let metadata = file.and_then(|file| file.metadata());
        if metadata.is_ok_and(|metadata| metadata.file_type().is_fifo()) {
            // Best effort: only reopening the pipe needs ownership, and a failed reopen is
            // reported.
            let _ = fchown(output, Some(USER), None);
        }
    }
}

pub(super) fn can_read(file: &Metadata) -> bool {
    let bit = if file.uid() == USER {
        0o400
    } else if file.gid() == USER {
        0o040
    } else {
        0o004
    };
    file.mode() & bit != 0
}
