//! Files and directories.
//!
//! Data is durable after `sync_data`, and a file's creation, rename or removal after `sync_dir` of
//! its directory. After a failed sync the data may be lost even if a later sync succeeds, so the
//! caller must stop, restart and recover.
//!
//! A write never changes a file's other hard links, so `cp -al` of a data directory is a stable copy.
//!
//! On macOS, `fsync` leaves the data in the drive's cache. Every sync therefore goes through the standard
//! library, which uses `F_FULLFSYNC` there, for files and directories alike.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::FlockOperation;

use crate::resources::{FileSystemSpace, file_system_space};

mod descriptor_wait;
mod hard_links;
mod pool;

pub use descriptor_wait::{
    is_waiting_for_descriptors, start_waiting_for_descriptors, stop_waiting_for_descriptors,
};
pub use pool::FilePool;
use pool::{Handle, OnShortage};

/// How to open a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// Create the file if it is missing.
    pub create: bool,
    /// Create the file, or fail with `AlreadyExists`.
    pub create_new: bool,
    /// Open for writing as well as reading.
    pub write: bool,
}

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The last component of the path.
    pub name: String,
    /// Length in bytes; 0 for directories.
    pub len: u64,
}

/// Whether a file system, file server or file browser puts this name into directories on its own.
/// A directory that holds only such names counts as empty.
pub fn is_system_file(name: &str) -> bool {
    const NAMES: [&str; 8] = [
        "lost+found",
        ".DS_Store",
        ".directory",
        ".snapshot",
        ".zfs",
        "@eaDir",
        "Thumbs.db",
        "desktop.ini",
    ];
    const PREFIXES: [&str; 4] = [".nfs", ".fuse_hidden", "._", ".Trash"];
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// A file system.
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;
    /// An exclusive lock on a path, released when dropped or when the process ends.
    type Lock: Send + Sync + 'static;

    /// Durably creates the directory and its missing ancestors. If the directory exists, its entry
    /// in the parent is still synced, because the process that created it may have been killed
    /// before syncing.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Opens a file for reading and, if asked, writing.
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Self::File>;
    /// Opens one of an unbounded number of files, which may give up its descriptor between
    /// operations. It must keep its path while it is in use; see [`DiskFile::keep_open`].
    fn open_pooled(
        &self,
        path: &Path,
        options: OpenOptions,
        _pool: FilePool,
    ) -> io::Result<Self::File> {
        self.open(path, options)
    }
    /// Files and directories directly within `path`, sorted by name. An entry that is removed
    /// concurrently may or may not be listed.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Like [`Disk::list`], but never waits for a file descriptor.
    fn try_list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.list(path)
    }
    /// Renames within one file system, replacing the target.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and everything in it.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals within the directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Whether the path exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// The size and free space of the file system that holds `path`.
    fn space(&self, path: &Path) -> io::Result<FileSystemSpace>;
    /// Takes an exclusive lock on the file at `path`, creating it if needed. `ErrorKind::WouldBlock` means
    /// that another holder (in this or another process) has it.
    fn lock(&self, path: &Path) -> io::Result<Self::Lock>;
}

/// An open file with positioned reads and writes.
pub trait DiskFile: Send + Sync + 'static {
    /// Reads up to `buffer.len()` bytes; fewer only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all the bytes.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes written bytes durable (and the length, where it changed).
    fn sync_data(&self) -> io::Result<()>;
    /// Makes bytes and all metadata durable.
    fn sync_all(&self) -> io::Result<()>;
    /// Extends the file to `len` bytes by writing zeros, so that later writes within it change no
    /// metadata. Existing bytes are kept.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Like [`DiskFile::allocate`] for bytes that are about to be written: it may skip the zeros.
    fn reserve(&self, len: u64) -> io::Result<()> {
        self.allocate(len)
    }
    /// Sets the length, truncating or extending with a hole.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Writes back a range of dirty pages and waits, so that a later sync is short. Makes nothing
    /// durable. The caller must handle an error here, because the later sync may not report it
    /// again.
    fn write_back(&self, _offset: u64, _bytes: u64) -> io::Result<()> {
        Ok(())
    }
    /// Takes the file out of its [`FilePool`], so that it stays usable after it is removed.
    fn keep_open(&self) -> io::Result<()> {
        Ok(())
    }
    /// Whether the file is known to have no name left, in any directory.
    fn is_unlinked(&self) -> bool {
        false
    }
    /// Whether the file holds no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

/// A file of [`OsDisk`].
#[derive(Debug)]
pub struct OsFile(Handle);

/// A lock of [`OsDisk`]: `flock` on the open file.
#[derive(Debug)]
pub struct OsLock {
    _file: File,
}

impl Disk for OsDisk {
    type File = OsFile;
    type Lock = OsLock;

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut missing = Vec::new();
        for ancestor in path.ancestors().filter(|it| !it.as_os_str().is_empty()) {
            if ancestor.try_exists()? {
                break;
            }
            missing.push(ancestor);
        }
        fs::create_dir_all(path)?;
        for made in &missing {
            self.sync_dir(parent(made))?;
        }
        if missing.is_empty() {
            match self.sync_dir(parent(path)) {
                // If the parent is unreadable, syncing it is up to the directory's creator.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                done => done?,
            }
        }
        Ok(())
    }

    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<OsFile> {
        Handle::open(path, options, None, OnShortage::Wait).map(OsFile)
    }

    fn open_pooled(&self, path: &Path, options: OpenOptions, pool: FilePool) -> io::Result<OsFile> {
        Handle::open(path, options, Some(pool.of_process()), pool.on_shortage()).map(OsFile)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        descriptor_wait::retry(path, || self.try_list(path))
    }

    fn try_list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                found => found?,
            };
            entries.push(DirEntry {
                name: entry.file_name().to_string_lossy().into_owned(),
                len: if metadata.is_dir() { 0 } else { metadata.len() },
            });
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        descriptor_wait::retry(path, || fs::remove_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        descriptor_wait::retry(path, || File::open(path))?.sync_all()
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn space(&self, path: &Path) -> io::Result<FileSystemSpace> {
        file_system_space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<OsLock> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let file = descriptor_wait::retry(path, || options.open(path))?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(OsLock { _file: file })
    }
}

/// The parent directory; `.` for a bare relative name.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => path,
    }
}

impl DiskFile for OsFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let file = self.0.file()?;
        let mut filled = 0;
        while filled < buffer.len() {
            match file.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.file_to_change()?.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync(File::sync_data)
    }

    fn sync_all(&self) -> io::Result<()> {
        self.0.sync(File::sync_all)
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, len: u64) -> io::Result<()> {
        let flags = rustix::fs::FallocateFlags::empty();
        let reserved = rustix::fs::fallocate(&*self.0.file_to_change()?, flags, 0, len);
        reserved.or_else(|_| self.allocate(len))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        // Linux sizes a folio of the page cache by the write that creates it, and ext4 visits all
        // blocks of a folio in each later write and sync.
        const ZEROS: &[u8] = &[0; 64 << 10];
        let old = self.len()?;
        if len <= old {
            return Ok(());
        }
        let file = self.0.file_to_change()?;
        // `fallocate` keeps the blocks contiguous and detects a full disk early, but not every file
        // system supports it. macOS relies on the writes below: its call counts from the end of the
        // file, and APFS is copy-on-write.
        #[cfg(target_os = "linux")]
        match rustix::fs::fallocate(&*file, rustix::fs::FallocateFlags::empty(), 0, len) {
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {}
            Err(error) => return Err(error.into()),
        }
        // Blocks that `fallocate` reserved are still marked "unwritten", so the first write to each
        // would change metadata. Write zeros now to avoid that later.
        let mut offset = old;
        while offset < len {
            let count = (len - offset).min(ZEROS.len() as u64);
            file.write_all_at(&ZEROS[..count as usize], offset)?;
            offset += count;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.file_to_change()?.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.file()?.metadata()?.len())
    }

    fn write_back(&self, offset: u64, bytes: u64) -> io::Result<()> {
        use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
        match crate::write_back::write_back(&*self.0.file()?, offset, bytes) {
            // Some kernels and sandboxes lack the call; the sync then does all the work.
            Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn keep_open(&self) -> io::Result<()> {
        self.0.leave_pool()
    }

    fn is_unlinked(&self) -> bool {
        let metadata = self.0.file().and_then(|file| file.metadata());
        metadata.is_ok_and(|file| file.nlink() == 0)
    }
}

#[cfg(test)]
mod tests;
