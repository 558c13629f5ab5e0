//! Dumps in the form that `mongodump` writes and `mongorestore` reads: a folder, or an archive, which
//! is one file or a stream. Both may be compressed by gzip.
//!
//! | in a folder | is |
//! |---|---|
//! | `DB/COLL.bson` | the documents, one after the other |
//! | `DB/COLL.metadata.json` | options and indexes, in canonical Extended JSON |
//! | `prelude.json` | the versions of server and tool |
//! | `oplog.bson` | what was written during the dump |
//!
//! An archive begins with a magic number and all metadata; then come pieces of the collections, each
//! with its collection's name in front and a terminator behind, and for each collection an end with the
//! checksum of its documents. The format is described in MongoDB's tools, `common/archive/spec.md`.
//!
//! Knows nothing of servers: [`super::dump`] and [`super::restore`] do.

mod archive;
mod collection_names;
mod documents;
mod file_names;
mod metadata;

pub(super) use archive::{ArchiveEntry, ArchiveItem, ArchiveReader, ArchiveWriter, MAGIC};
pub(super) use collection_names::Renaming;
pub use collection_names::{Pattern, Selection};
pub(super) use documents::{Damage, Documents};
pub(super) use file_names::{database_fault, escaped, unescaped};
pub(super) use metadata::Metadata;

/// What files that gzip has packed begin with.
pub(super) const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Endings of the files of one collection, without `.gz`.
pub(super) const DOCUMENTS: &str = ".bson";
pub(super) const METADATA: &str = ".metadata.json";
/// What a folder has beside its databases.
pub(super) const PRELUDE: &str = "prelude.json";
pub(super) const OPLOG: &str = "oplog";

/// Where a dump's users and roles are.
pub(super) const USERS: &str = "system.users";
pub(super) const ROLES: &str = "system.roles";
pub(super) const VERSION: &str = "system.version";
/// In front of those in the dump of one database.
pub(super) const OF_DATABASE: &str = "$admin.";
