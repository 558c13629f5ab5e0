//! The file `incoming`: a header with the position of the snapshot that is being received and, for
//! an export, the received chunks.
//!
//! A torn tail fails its checksum and is truncated. The end marker is not stored, because it is
//! always sent again.

use std::io;
use std::path::Path;

use consensus::{LogIndex, LogPosition, Term};
use platform::{Disk, DiskFile, OpenOptions};
use state_machine::{CHUNK_HEADER_BYTES, chunk_bytes};

const MAGIC: [u8; 8] = *b"CSTORSNP";
const VERSION: u32 = 1;
/// The header's size: magic (8 bytes), version (u32), checksum of the other fields (u32), index
/// (u64), term (u64).
pub(super) const HEADER_BYTES: usize = 32;
/// The number of appended bytes after which the file is synced, and so the most that a power
/// failure can lose. Small syncs interfere least with other I/O on the same disk.
const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

const WRITE: OpenOptions = OpenOptions {
    create: false,
    create_new: false,
    write: true,
};

/// The `incoming` file, open for appending chunks.
pub(super) struct IncomingFile<D: Disk> {
    file: D::File,
    /// The length of the header and the accepted chunks.
    bytes: u64,
    unsynced_bytes: u64,
}

impl<D: Disk> IncomingFile<D> {
    /// The position in the header; `None` if there is no file.
    pub fn position(disk: &D, path: &Path) -> io::Result<Option<LogPosition>> {
        if !disk.exists(path)? {
            return Ok(None);
        }
        let file = disk.open(path, OpenOptions::default())?;
        let mut header = [0; HEADER_BYTES];
        let is_complete = file.read_at(&mut header, 0)? == HEADER_BYTES;
        // An invalid header yields the default position, which matches no snapshot.
        let position = decode_header(&header).filter(|_| is_complete);
        Ok(Some(position.unwrap_or_default()))
    }

    /// Creates the file, which must not exist. The caller must sync the directory.
    pub fn create(disk: &D, path: &Path, position: LogPosition) -> io::Result<Self> {
        let options = OpenOptions {
            create_new: true,
            ..WRITE
        };
        let file = disk.open(path, options)?;
        file.write_all_at(&encode_header(position), 0)?;
        file.sync_all()?;
        Ok(Self::after_header(file))
    }

    /// Overwrites the header of a file that has no chunks.
    pub fn set_position(disk: &D, path: &Path, position: LogPosition) -> io::Result<()> {
        let file = disk.open(path, WRITE)?;
        file.write_all_at(&encode_header(position), 0)?;
        file.sync_data()
    }

    /// Opens the file, offers its chunks to `accept` until one is rejected, and truncates the rest.
    pub fn reload(
        disk: &D,
        path: &Path,
        mut accept: impl FnMut(&[u8]) -> bool,
    ) -> io::Result<Self> {
        let mut incoming = Self::after_header(disk.open(path, WRITE)?);
        let length = incoming.file.len()?;
        while let Some(chunk) = read_chunk(&incoming.file, incoming.bytes, length)?
            && accept(&chunk)
        {
            incoming.bytes += chunk.len() as u64;
        }
        incoming.file.set_len(incoming.bytes)?;
        Ok(incoming)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn append(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.file.write_all_at(chunk, self.bytes)?;
        self.bytes += chunk.len() as u64;
        self.unsynced_bytes += chunk.len() as u64;
        if self.unsynced_bytes < UNSYNCED_BYTES_MAX {
            return Ok(());
        }
        self.unsynced_bytes = 0;
        self.file.sync_data()
    }

    fn after_header(file: D::File) -> Self {
        Self {
            file,
            bytes: HEADER_BYTES as u64,
            unsynced_bytes: 0,
        }
    }
}

/// The chunk at offset `at`; `None` at the end of the file or if the chunk is incomplete.
fn read_chunk<F: DiskFile>(file: &F, at: u64, length: u64) -> io::Result<Option<Vec<u8>>> {
    let mut header = [0; CHUNK_HEADER_BYTES];
    if file.read_at(&mut header, at)? < CHUNK_HEADER_BYTES {
        return Ok(None);
    }
    let Some(bytes) = chunk_bytes(&header).filter(|bytes| at + *bytes as u64 <= length) else {
        return Ok(None);
    };
    let mut chunk = vec![0; bytes];
    let read = file.read_at(&mut chunk, at)?;
    Ok((read == bytes).then_some(chunk))
}

fn encode_header(position: LogPosition) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    header[16..24].copy_from_slice(&position.index.0.to_le_bytes());
    header[24..].copy_from_slice(&position.term.0.to_le_bytes());
    let checksum = header_checksum(&header);
    header[12..16].copy_from_slice(&checksum.to_le_bytes());
    header
}

fn header_checksum(header: &[u8; HEADER_BYTES]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &header[16..])
}

fn decode_header(header: &[u8; HEADER_BYTES]) -> Option<LogPosition> {
    let number = |at: usize| {
        let bytes = header[at..at + 8].try_into().expect("eight bytes");
        u64::from_le_bytes(bytes)
    };
    let known = header[..8] == MAGIC
        && header[8..12] == VERSION.to_le_bytes()
        && header[12..16] == header_checksum(header).to_le_bytes();
    known.then(|| LogPosition {
        index: LogIndex(number(16)),
        term: Term(number(24)),
    })
}
