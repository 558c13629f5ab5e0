//! The unprivileged accounts that the entry point switches to, and the ownership of their files.

use std::fs::{self, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, fchown, lchown};
use std::path::Path;

use rustix::process::{getegid, geteuid};

/// A user id, and the group id of the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Account(pub u32);

impl Account {
    /// Owns the volumes and keyfiles of setups made for the `mongo` image.
    pub const MONGODB: Account = Account(999);
    /// Owns the volumes of `cstore serve`.
    pub const NONROOT: Account = Account(65532);

    /// The account that has written `data_dir`, or the default for a new one.
    pub fn of(data_dir: &Path) -> Account {
        match data_dir.metadata() {
            Ok(metadata) if metadata.uid() == Account::MONGODB.0 => Account::MONGODB,
            _ => Account::NONROOT,
        }
    }

    /// Makes this account the owner of `path` and everything below it. Follows no symbolic link
    /// below `path`.
    pub fn take(self, path: &Path) -> io::Result<()> {
        let mut pending = vec![path.canonicalize()?];
        while let Some(path) = pending.pop() {
            let metadata = path.symlink_metadata()?;
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    pending.push(entry?.path());
                }
            }
            if metadata.uid() != self.0 {
                lchown(&path, Some(self.0), None)?;
            }
        }
        Ok(())
    }

    /// Lets this account reopen the container's output, as `--logpath /dev/stdout` does.
    pub fn take_output_pipes(self) {
        for output in [io::stdout().as_fd(), io::stderr().as_fd()] {
            let file = output.try_clone_to_owned().map(fs::File::from);
            let metadata = file.and_then(|file| file.metadata());
            if metadata.is_ok_and(|metadata| metadata.file_type().is_fifo()) {
                // Only reopening depends on it, and reports its own error.
                let _ = fchown(output, Some(self.0), None);
            }
        }
    }

    pub fn can_read(self, file: &Metadata) -> bool {
        let bit = if file.uid() == self.0 {
            0o400
        } else if file.gid() == self.0 {
            0o040
        } else {
            0o004
        };
        file.mode() & bit != 0
    }
}

/// Whether the container runs as the image's `USER 0:65532`. An explicit `--user 0` has group 0.
pub(super) fn is_image_default() -> bool {
    geteuid().is_root() && getegid().as_raw() == Account::NONROOT.0
}
