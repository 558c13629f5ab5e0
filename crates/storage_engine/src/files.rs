//! A [`Disk`] as a trait object, so that the engine is compiled once for all disks, and the helpers
//! that its decoders share.
//!
//! Inside this crate, corruption is an [`io::Error`] for which [`is_corruption`] holds.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

pub(crate) use byte_fields::Fields;
use platform::{DirEntry, Disk, DiskFile, OpenOptions};

use crate::Slice;

/// An open file.
pub(crate) type File = Arc<dyn DiskFile>;

/// The operations of [`Disk`] that the engine uses.
pub(crate) trait Files: Send + Sync {
    fn open_file(&self, path: &Path, options: OpenOptions) -> io::Result<File>;
    fn create_directory(&self, path: &Path) -> io::Result<()>;
    fn list_directory(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    fn sync_directory(&self, path: &Path) -> io::Result<()>;
    fn replace(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// The whole contents of a file.
    fn read(&self, path: &Path) -> io::Result<Slice> {
        let file = self.open_file(path, OpenOptions::default())?;
        read_exact(&*file, 0, file.len()?)
    }

    /// Replaces the contents of a file and syncs them, but not its directory entry.
    fn write_synced(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let options = OpenOptions {
            create: true,
            ..OpenOptions::default()
        };
        let file = self.open_file(path, options)?;
        if !file.is_empty()? {
            file.set_len(0)?;
        }
        file.write_all_at(bytes, 0)?;
        file.sync_all()
    }
}

impl<D: Disk> Files for D {
    fn open_file(&self, path: &Path, options: OpenOptions) -> io::Result<File> {
        Ok(Arc::new(self.open(path, options)?))
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.create_dir_all(path)
    }

    fn list_directory(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.list(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.sync_dir(path)
    }

    fn replace(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.remove_file(path)
    }
}

/// Reads a range that the caller has checked against the expected length of the file.
pub(crate) fn read_exact(file: &dyn DiskFile, offset: u64, length: u64) -> io::Result<Slice> {
    let length = u32::try_from(length).map_err(|_| corrupt("a length of 4 GiB or more"))?;
    Slice::read(&mut ExactReader { file, offset }, length as usize)
}

/// Fills each buffer completely, or fails.
struct ExactReader<'a> {
    file: &'a dyn DiskFile,
    offset: u64,
}

impl io::Read for ExactReader<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        platform::prefault(bytes);
        if self.file.read_at(bytes, self.offset)? < bytes.len() {
            return Err(corrupt("the file is truncated"));
        }
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }
}

pub(crate) fn corrupt(what: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what.into())
}

/// Whether the error means that a required file is missing or has the wrong contents.
pub(crate) fn is_corruption(error: &io::Error) -> bool {
    use ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | NotFound | UnexpectedEof)
}

pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    use ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}

/// Adds the file's path to a corruption error. Other errors are returned unchanged, so that they
/// keep their system error code.
pub(crate) fn in_file(path: &Path, error: io::Error) -> io::Error {
    if !is_corruption(&error) {
        return error;
    }
    corrupt(format!("{}: {error}", path.display()))
}

/// The inverse of [`Fields::key`].
pub(crate) fn put_key(out: &mut Vec<u8>, key: &[u8]) {
    let length = u16::try_from(key.len()).expect("the engine accepts no longer key");
    out.extend(length.to_le_bytes());
    out.extend(key);
}
