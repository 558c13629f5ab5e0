//! The errors of a snapshot import.

use storage_engine::StorageFault;

use crate::fields::DecodeError;

/// A failed snapshot import.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// Writing the new engine failed.
    #[error(transparent)]
    Storage(#[from] StorageFault),
    /// A chunk is invalid or belongs to another snapshot. None of it was imported, so the import
    /// can continue with the correct chunk.
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    /// Entries are out of key order: chunks were reordered.
    #[error("the snapshot's entries are not in order")]
    Order,
    /// The stream is truncated, or continues after its end marker.
    #[error("the snapshot is incomplete: {0}")]
    Incomplete(&'static str),
    /// The count or digest of the received entries differs from the sender's.
    #[error(
        "the snapshot's entries do not match its summary ({announced} declared, {received} received)"
    )]
    Content {
        /// The number of entries that the last chunk declares.
        announced: u64,
        /// The number of entries received.
        received: u64,
    },
    /// The snapshot's applied position is missing or differs from the snapshot's index.
    #[error("the snapshot's applied position is missing or wrong")]
    Position,
    /// A record in the snapshot, such as the applied position, cannot be decoded.
    #[error("the snapshot's applied position cannot be read: {0}")]
    Damaged(#[from] DecodeError),
}

/// A chunk that is invalid or belongs to another snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// Written in an unsupported format version.
    #[error("unsupported snapshot format version {0}; upgrade the older member")]
    Version(u8),
    /// Its length differs from the declared one.
    #[error("a chunk of the snapshot is {found} bytes long, not {announced}")]
    Length {
        /// The declared length.
        announced: usize,
        /// The actual length.
        found: usize,
    },
    /// Its checksum does not match.
    #[error("a snapshot chunk is corrupt: the checksum does not match")]
    Checksum,
    /// It belongs to another snapshot.
    #[error("a chunk belongs to the snapshot at index {found}, not {expected}")]
    Index {
        /// The log index in the chunk.
        found: u64,
        /// The log index of the snapshot being imported.
        expected: u64,
    },
    /// Its flags or body are invalid.
    #[error("a chunk of the snapshot is malformed: {0}")]
    Malformed(&'static str),
}
