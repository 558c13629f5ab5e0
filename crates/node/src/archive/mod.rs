//! The WAL archive: a copy of the committed log in a directory that the operator chooses. A restore
//! replays it from a backup up to an index or a time (format: `docs/file_format.md`).
//!
//! Each member independently archives the entries that it has applied, so the archives of several
//! members overlap and may share a directory. An entry is identified by cluster and index, and is
//! the same on every member.
//!
//! *Time.* A write is stored with its *planning time*: the leader's wall clock when it planned the
//! command. Any other entry is stored with the wall clock of the archiving member. Both that time
//! and the time of the next write are upper bounds on when such an entry was created.

mod archiver;
mod error;
mod format;
mod set;

#[cfg(test)]
mod tests;

pub use archiver::ArchiveStatus;
pub(crate) use archiver::{Archiver, ArchiverParts};
pub use error::ArchiveError;
pub use format::{ArchiveFile, ArchivedEntry};
pub use set::{Archive, Plan, Until};
