//! The dump formats of `mongodump` and `mongorestore`: a directory, or an archive, which is one
//! file or a stream. Both may be compressed with gzip.
//!
//! | File in a directory | Contents |
//! |---|---|
//! | `DB/COLL.bson` | the concatenated documents |
//! | `DB/COLL.metadata.json` | options and indexes, in canonical Extended JSON |
//! | `DB/system.indexes.bson` | the indexes, in dumps that are too old to have metadata |
//! | `prelude.json` | the versions of server and tool |
//! | `oplog.bson` | the writes made during the dump |
//!
//! An archive begins with a magic number and all metadata. Blocks of documents follow, each between
//! a header that names its collection and a terminator. Each collection has an end marker with the
//! checksum of its documents. The format is described in MongoDB's tools, `common/archive/spec.md`.
//!
//! This module does not contact servers; [`super::dump`] and [`super::restore`] do.

mod archive;
mod collection_names;
mod documents;
mod file_names;
mod metadata;

pub(super) use archive::{ArchiveEntry, ArchiveItem, ArchiveReader, ArchiveWriter, MAGIC};
pub(super) use collection_names::Renaming;
pub use collection_names::{Pattern, Selection};
pub(super) use documents::{Damage, Documents};
pub(super) use file_names::{archive_path, database_fault, escaped, unescaped};
pub(super) use metadata::Metadata;

/// The magic number of gzip files.
pub(super) const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The suffixes of a collection's files, without `.gz`.
pub(super) const DOCUMENTS: &str = ".bson";
pub(super) const METADATA: &str = ".metadata.json";
/// The files of a dump directory that belong to no collection.
pub(super) const PRELUDE: &str = "prelude.json";
pub(super) const OPLOG: &str = "oplog";

/// The collection of stored JavaScript functions.
pub(super) const FUNCTIONS: &str = state_machine::SCRIPTS_COLLECTION;
/// The collection in which MongoDB before 3.0 listed the indexes of a database.
pub(super) const OLD_INDEXES: &str = "system.indexes";

/// The collections of users, roles and the auth schema version.
pub(super) const USERS: &str = "system.users";
pub(super) const ROLES: &str = "system.roles";
pub(super) const VERSION: &str = "system.version";
/// The name prefix of the users, roles and version collections in a single-database dump.
pub(super) const OF_DATABASE: &str = "$admin.";
