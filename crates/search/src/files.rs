//! The directory of checkpoints and segments. A checkpoint is replaced atomically and ends in a
//! CRC-32C of its other bytes.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use platform::{Disk, DiskFile, FilePool, FileSystemSpace, OpenOptions};
use search_segments::ReadAt;

use crate::encoding::invalid;
use crate::read_only_file::ReadOnlyFile;

/// The extension of checkpoint files. When this module or `node` cleans up the directory, it
/// deletes only files whose names contain this extension.
pub(crate) const EXTENSION: &str = ".csindex";
/// The start of the names of segments that belong to one search.
pub(crate) const TEMPORARY_NAME: &str = "temporary.csindex";
/// The chunk size for reads, writes and write-back. Syncing a large file all at once would delay
/// the WAL's syncs.
const BUFFER_BYTES: usize = 1 << 20;
const CHECKSUM_BYTES: u64 = 4;

/// The checkpoint directory, on any [`Disk`]. It is created when the first file is written.
pub struct Directory(pub(crate) Box<dyn Files>);

impl Directory {
    /// Creates the handle without accessing the disk. Its files leave `protected_space` free.
    pub fn new(
        disk: impl Disk,
        path: PathBuf,
        protected_space: fn(FileSystemSpace) -> u64,
    ) -> Directory {
        Directory(Box::new(OnDisk {
            disk,
            path,
            protected_space,
        }))
    }
}

pub(crate) type Encode<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

pub(crate) trait SegmentFile: ReadAt {
    fn sync(&self) -> io::Result<()>;
}

/// A segment's length and file. The file may be unreadable once it is deleted.
pub(crate) type OpenSegment = (u64, Box<dyn SegmentFile>);

pub(crate) trait Files: Send + Sync {
    /// Writes a file of about `estimated_bytes`, and returns its size.
    fn replace(&self, name: &str, estimated_bytes: u64, encode: Encode<'_>) -> io::Result<u64>;

    /// The size and the verified bytes of a file; `None` if it does not exist.
    /// Fails if `stop` returns true.
    fn open(&self, name: &str, stop: &dyn Fn() -> bool)
    -> io::Result<Option<(u64, Box<dyn Read>)>>;

    /// Writes a file of about `estimated_bytes`, without a sync.
    fn create_segment(
        &self,
        name: &str,
        estimated_bytes: u64,
        encode: Encode<'_>,
    ) -> io::Result<OpenSegment>;

    fn open_segment(&self, name: &str) -> io::Result<OpenSegment>;

    /// Deletes the files that are not `wanted`.
    fn retain(&self, wanted: &dyn Fn(&str) -> bool) -> io::Result<()>;
}

struct OnDisk<D> {
    disk: D,
    path: PathBuf,
    protected_space: fn(FileSystemSpace) -> u64,
}

impl<D: Disk> Files for OnDisk<D> {
    fn replace(&self, name: &str, estimated_bytes: u64, encode: Encode<'_>) -> io::Result<u64> {
        let unfinished = self.path.join(format!("{name}.tmp"));
        let replaced = self
            .write(&unfinished, estimated_bytes, encode)
            .and_then(|mut written| {
                written.write_all(&written.checksum.to_le_bytes())?;
                written.file.sync_all()?;
                // The segments that the checkpoint names must not be lost without it.
                self.disk.sync_dir(&self.path)?;
                self.disk.rename(&unfinished, &self.path.join(name))?;
                self.disk.sync_dir(&self.path).map(|()| written.offset)
            });
        // If this fails, the next start deletes the file.
        replaced.inspect_err(|_| drop(self.disk.remove_file(&unfinished)))
    }

    fn create_segment(
        &self,
        name: &str,
        estimated_bytes: u64,
        encode: Encode<'_>,
    ) -> io::Result<OpenSegment> {
        let path = self.path.join(name);
        let written = self.write(&path, estimated_bytes, encode);
        // The pool would sync the writer's file when it closes it.
        let opened = written.map(drop).and_then(|()| self.open_segment(name));
        opened.inspect_err(|_| drop(self.disk.remove_file(&path)))
    }

    fn open_segment(&self, name: &str) -> io::Result<OpenSegment> {
        let path = self.path.join(name);
        let file = ReadOnlyFile::open(&self.disk, &path)?;
        Ok((file.bytes()?, Box::new(file)))
    }

    fn open(
        &self,
        name: &str,
        stop: &dyn Fn() -> bool,
    ) -> io::Result<Option<(u64, Box<dyn Read>)>> {
        let path = self.path.join(name);
        if !self.disk.exists(&path)? {
            return Ok(None);
        }
        let file = ReadOnlyFile::open(&self.disk, &path)?;
        let (bytes, mut stored) = (file.bytes()?, [0; CHECKSUM_BYTES as usize]);
        let end = bytes.checked_sub(CHECKSUM_BYTES);
        let end = end.ok_or_else(|| invalid("the file is truncated"))?;
        file.read_at(&mut stored, end)?;
        let mut stream = Reader { file, offset: 0 };
        let (mut body, mut buffer) = ((&mut stream).take(end), vec![0; BUFFER_BYTES]);
        let mut checksum = 0;
        while let read @ 1.. = body.read(&mut buffer)? {
            if stop() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            checksum = crc32c::crc32c_append(checksum, &buffer[..read]);
        }
        if checksum != u32::from_le_bytes(stored) {
            return Err(invalid("checksum mismatch"));
        }
        let body = Reader {
            offset: 0,
            ..stream
        }
        .take(end);
        let body = BufReader::with_capacity(BUFFER_BYTES, body);
        Ok(Some((bytes, Box::new(body))))
    }

    fn retain(&self, wanted: &dyn Fn(&str) -> bool) -> io::Result<()> {
        let entries = match self.disk.list(&self.path) {
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(()),
            entries => entries?,
        };
        let removals = (entries.into_iter().map(|it| it.name))
            .filter(|name| name.contains(EXTENSION) && !wanted(name))
            .filter_map(|name| self.disk.remove_file(&self.path.join(name)).err());
        // One failure must not keep the other files.
        let mut errors = Vec::from_iter(removals.filter(|it| it.kind() != NotFound));
        errors.pop().map_or(Ok(()), Err)
    }
}

impl<D: Disk> OnDisk<D> {
    fn write(
        &self,
        path: &Path,
        estimated_bytes: u64,
        encode: Encode<'_>,
    ) -> io::Result<Writer<'_, D>> {
        if !self.disk.exists(&self.path)? {
            self.disk.create_dir_all(&self.path)?;
        }
        self.check_space(estimated_bytes)?;
        let options = OpenOptions {
            create: true,
            write: true,
            ..OpenOptions::default()
        };
        let writer = Writer {
            directory: self,
            file: self.disk.open_pooled(path, options, FilePool::Search)?,
            offset: 0,
            checksum: 0,
        };
        writer.file.set_len(0)?;
        let mut buffered = BufWriter::with_capacity(BUFFER_BYTES, writer);
        encode(&mut buffered)?;
        buffered.into_inner().map_err(|it| it.into_error())
    }

    fn check_space(&self, bytes: u64) -> io::Result<()> {
        let space = self.disk.space(&self.path)?;
        // Some file systems report no size.
        if space.total_bytes > 0 && space.available_bytes < bytes + (self.protected_space)(space) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

struct Reader<F> {
    file: ReadOnlyFile<F>,
    offset: u64,
}

struct Writer<'a, D: Disk> {
    directory: &'a OnDisk<D>,
    file: D::File,
    offset: u64,
    /// The running CRC-32C of the bytes written.
    checksum: u32,
}

impl<F: DiskFile> ReadAt for ReadOnlyFile<F> {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if self.read_at(buffer, offset)? < buffer.len() {
            return Err(invalid("the file is truncated"));
        }
        Ok(())
    }
}

impl<F: DiskFile> SegmentFile for ReadOnlyFile<F> {
    fn sync(&self) -> io::Result<()> {
        self.sync_all()
    }
}

impl<F: DiskFile> Read for Reader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl<D: Disk> Write for Writer<'_, D> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(BUFFER_BYTES)];
        // Other files grow during a long merge.
        self.directory.check_space(bytes.len() as u64)?;
        self.file.write_all_at(bytes, self.offset)?;
        self.file.write_back(self.offset, bytes.len() as u64)?;
        self.offset += bytes.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
