//! Snapshot transfer: the whole state as a stream of chunks, exported concurrently with writes and
//! imported into a new engine, whose durable state then records the exact applied position.
//!
//! The state as of one log index is the same sequence of entries on every member, in key order. A
//! chunk holds whole entries ([`chunk`] defines the format) and has its own checksum. [`Progress`]
//! records an importer's position by key, so any member that can read that version can resume the
//! transfer. The last chunk holds the number of entries and their digest. All state is sent as
//! entries: documents, index entries, sessions, the catalog, counters, and the applied position.
//! The stored counters may date from another log index, so the importer recomputes them. A
//! [`Survey`] reads a stream without storing it, and reports the size and hash of each collection.

mod chunk;
mod error;
mod export;
mod import;
mod pieces;
mod progress;
mod survey;

pub use chunk::{CHUNK_HEADER_BYTES, VERSION as CHUNK_VERSION, chunk_bytes};
pub use error::{ChunkError, ImportError};
pub use export::Export;
pub use import::SnapshotImport;
pub use pieces::{PIECE_BYTES, PieceJoiner, into_pieces};
pub use progress::Progress;
pub use survey::{CollectionSummary, Survey};
