//! The directory of the checkpoint files. Each file is replaced atomically and ends in a CRC-32C of
//! its other bytes.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::PathBuf;

use platform::{Disk, DiskFile, OpenOptions};

use crate::checkpoint::invalid;

/// The extension of checkpoint files. When this module or `node` cleans up the directory, it
/// deletes only files whose names contain this extension.
pub(crate) const EXTENSION: &str = ".csindex";
/// The chunk size for reads, writes and write-back. Syncing a large file all at once would delay
/// the WAL's syncs.
const BUFFER_BYTES: usize = 1 << 20;
const CHECKSUM_BYTES: u64 = 4;
/// A checkpoint must leave 5% of the file system free, capped at this many bytes.
const SPARE_BYTES_MAX: u64 = 2 << 30;

/// The checkpoint directory, on any [`Disk`]. It is created when the first file is written.
pub struct Directory(pub(crate) Box<dyn Files>);

impl Directory {
    /// Creates the handle without accessing the disk.
    pub fn new(disk: impl Disk, path: PathBuf) -> Directory {
        Directory(Box::new(OnDisk { disk, path }))
    }
}

pub(crate) type Encode<'a> = &'a dyn Fn(&mut dyn Write) -> io::Result<()>;

pub(crate) trait Files: Send + Sync {
    /// Writes a file of about `estimated_bytes`, and returns its size.
    fn replace(&self, name: &str, estimated_bytes: u64, encode: Encode<'_>) -> io::Result<u64>;

    /// The size and the verified bytes of a file; `None` if it does not exist.
    /// Fails if `stop` returns true.
    fn open(&self, name: &str, stop: &dyn Fn() -> bool)
    -> io::Result<Option<(u64, Box<dyn Read>)>>;

    /// Deletes the files that are not `wanted`.
    fn retain(&self, wanted: &dyn Fn(&str) -> bool) -> io::Result<()>;
}

struct OnDisk<D> {
    disk: D,
    path: PathBuf,
}

impl<D: Disk> Files for OnDisk<D> {
    fn replace(&self, name: &str, estimated_bytes: u64, encode: Encode<'_>) -> io::Result<u64> {
        self.disk.create_dir_all(&self.path)?;
        let space = self.disk.space(&self.path)?;
        let spare = SPARE_BYTES_MAX.min(space.total_bytes / 20);
        if space.available_bytes < estimated_bytes + spare {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let unfinished = self.path.join(format!("{name}.tmp"));
        let options = OpenOptions {
            create: true,
            write: true,
            ..OpenOptions::default()
        };
        let written = write_file(self.disk.open(&unfinished, options)?, encode);
        let renamed = |bytes| {
            self.disk.rename(&unfinished, &self.path.join(name))?;
            self.disk.sync_dir(&self.path).map(|()| bytes)
        };
        written.and_then(renamed).inspect_err(|_| {
            // If this fails, the next start deletes the temporary file.
            drop(self.disk.remove_file(&unfinished));
        })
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
        let file = self.disk.open(&path, OpenOptions::default())?;
        let (bytes, mut stored) = (file.len()?, [0; CHECKSUM_BYTES as usize]);
        let end = bytes.checked_sub(CHECKSUM_BYTES);
        let end = end.ok_or_else(|| invalid("the file is truncated"))?;
        file.read_at(&mut stored, end)?;
        let mut stream = Stream::new(file);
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
        let body = Stream::new(stream.file).take(end);
        let body = BufReader::with_capacity(BUFFER_BYTES, body);
        Ok(Some((bytes, Box::new(body))))
    }

    fn retain(&self, wanted: &dyn Fn(&str) -> bool) -> io::Result<()> {
        let entries = match self.disk.list(&self.path) {
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(()),
            entries => entries?,
        };
        (entries.into_iter().map(|it| it.name))
            .filter(|name| name.contains(EXTENSION) && !wanted(name))
            .try_for_each(|name| self.disk.remove_file(&self.path.join(name)))
    }
}

fn write_file(file: impl DiskFile, encode: Encode<'_>) -> io::Result<u64> {
    file.set_len(0)?;
    let mut buffered = BufWriter::with_capacity(BUFFER_BYTES, Stream::new(file));
    encode(&mut buffered)?;
    let mut stream = buffered.into_inner().map_err(|it| it.into_error())?;
    stream.write_all(&stream.checksum.to_le_bytes())?;
    stream.file.sync_all()?;
    Ok(stream.offset)
}

/// Sequential access to a file.
struct Stream<F> {
    file: F,
    offset: u64,
    /// The running CRC-32C of the bytes written.
    checksum: u32,
}

impl<F> Stream<F> {
    fn new(file: F) -> Self {
        Stream {
            file,
            offset: 0,
            checksum: 0,
        }
    }
}

impl<F: DiskFile> Read for Stream<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl<F: DiskFile> Write for Stream<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(BUFFER_BYTES)];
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
