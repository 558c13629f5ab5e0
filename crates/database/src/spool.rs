//! Temporary files for data that waits on a client while memory is short: partly received
//! messages, unread replies, and the row that did not fit a cursor's last batch.
//!
//! Like spill files ([`super::spill`]), the files are unlinked on creation and limited in size, but
//! under a separate quota. Each file holds a permit, which bounds the number of file descriptors.
//!
//! Writes and short reads go to the page cache on the connection's own thread. Treating each of
//! them as blocking work would let many slow connections start hundreds of threads, each with its
//! own allocator cache, and would let the async worker build further large replies while the reply
//! being spooled is still in memory.

use std::io;
use std::sync::Arc;

use document::DocumentError;
use query_language::resources::{Records, SpillRun, SpillSpace};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Runtime;
use crate::limits::SPOOL_CHUNK_BYTES;
use crate::spill::Spill;

/// A read of more bytes than this first moves the thread's other tasks to another thread.
const INLINE_BYTES_MAX: usize = 4 << 20;

/// A spool file that is being written.
pub struct SpoolWriter {
    run: Box<dyn SpillRun>,
    bytes: usize,
    permit: OwnedSemaphorePermit,
}

/// A complete spool file, which is read once.
pub struct Spooled {
    chunks: Records,
    bytes: usize,
    _permit: OwnedSemaphorePermit,
}

impl SpoolWriter {
    /// Creates a file that starts with `bytes`.
    pub fn new(space: &Spill, permit: OwnedSemaphorePermit, bytes: &[u8]) -> io::Result<Self> {
        let run = space.begin().map_err(no_space)?;
        let mut writer = SpoolWriter {
            run,
            bytes: 0,
            permit,
        };
        writer.append(bytes)?;
        Ok(writer)
    }

    /// Adds bytes at the end.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len();
        let mut chunks = bytes.chunks(SPOOL_CHUNK_BYTES);
        chunks
            .try_for_each(|chunk| self.run.append(chunk))
            .map_err(no_space)
    }

    /// Completes the file.
    pub fn finish(self) -> io::Result<Spooled> {
        Ok(Spooled {
            chunks: self.run.read().map_err(no_space)?,
            bytes: self.bytes,
            _permit: self.permit,
        })
    }
}

impl Spooled {
    /// Spools `bytes`; `None` if `files` has no permit or the disk has no space.
    pub fn try_write(space: &Spill, files: &Arc<Semaphore>, bytes: &[u8]) -> Option<Spooled> {
        let permit = files.clone().try_acquire_owned().ok()?;
        Spooled::write(space, permit, bytes).ok()
    }

    /// Spools `bytes` under a permit that the caller has.
    pub fn write(space: &Spill, permit: OwnedSemaphorePermit, bytes: &[u8]) -> io::Result<Spooled> {
        SpoolWriter::new(space, permit, bytes)?.finish()
    }

    /// The number of bytes that were spooled.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The next piece, of at most [`SPOOL_CHUNK_BYTES`].
    pub fn next_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let chunk = self.chunks.next().transpose();
        chunk.map_err(|_| io::Error::other("cannot read a spool file"))
    }

    /// The whole content.
    pub fn read_all(mut self, runtime: &Runtime) -> io::Result<Vec<u8>> {
        runtime.blocking(self.bytes > INLINE_BYTES_MAX, || {
            let mut all = Vec::with_capacity(self.bytes);
            while let Some(chunk) = self.next_chunk()? {
                all.extend_from_slice(&chunk);
            }
            Ok(all)
        })
    }
}

fn no_space(_: DocumentError) -> io::Error {
    io::ErrorKind::StorageFull.into()
}
