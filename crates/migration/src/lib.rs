//! Live migration from a MongoDB deployment: report, copy, follow, cut over.
//!
//! # Why the target converges
//!
//! The change stream is opened at a time before the copy begins, and its events only *invalidate*.
//! An event names a document or a collection, whose state is then read from the source and written
//! to the target as a whole. Update descriptions are never interpreted, so field order, dotted
//! names and event size cannot matter, and an event can be processed any number of times.
//!
//! Every read returns a majority-committed state that is at least as new as the event that caused
//! the read. If that state becomes outdated, a later event names the document again. The same holds
//! for the reads of the initial copy, so the copy needs no snapshot.
//!
//! Where the source allows it, a batch of events is read at the cluster time of its last event and
//! written in one transaction with the checkpoint. Once the stream has passed the end of the copy,
//! the target therefore moves from one snapshot of the source to the next.
//!
//! Until then, the target's documents are from different times, so the target must not reject or
//! delete any on its own: validators are bypassed, and uniqueness, expiry and capped limits take
//! effect only at cut-over.
//!
//! Any failure ends the attempt, and the next one starts from the checkpoint on the target, exactly
//! as a new process would.
//!
//! # Caveats
//!
//! The stream is not read while a collection is copied or indexed, so the oplog must cover that
//! time. The stream omits time series and the `admin` database, which are compared and refreshed at
//! cut-over. So is everything of a source without change streams, such as a standalone server or a
//! [`DataDirectory`]. The modules `follow` and `collections` use only the traits of `endpoints`,
//! and are tested against an in-memory model.
#![forbid(unsafe_code)]

mod accounts;
mod change;
mod collections;
mod cut_over;
mod data_directory;
mod definition;
mod digest;
mod endpoints;
mod follow;
mod options;
mod parallel;
mod progress;
mod refresh;
mod rejections;
mod report;
mod run;
mod source;
mod target;

#[cfg(test)]
mod tests;

pub use cut_over::{Compared, Outcome, Verdict};
pub use data_directory::DataDirectory;
pub use options::MigrateOptions;
pub use progress::{Notice, Phase, Status};
pub use rejections::Rejection;
pub use report::Report;
pub use run::{Environment, Origin, run};

/// The failure of a migration or of one attempt. No message contains a password.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A server is unreachable or changing roles; a later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The source closed a cursor, for example because its collection was renamed.
    #[error("the source closed a cursor: {0}")]
    CursorLost(String),
    /// The source no longer has the changes since the checkpoint.
    #[error(
        "the source's oplog no longer reaches back to the checkpoint, so changes are missing \
         ({0}); enlarge the oplog (replSetResizeOplog), or free space if the source's disk is \
         nearly full, and start over with --recopy '*'"
    )]
    HistoryLost(String),
    /// The target rejected a document.
    #[error("the target rejected {0}; fix the document on the source, or use --ns-exclude")]
    Rejected(String),
    /// The target would reject this many documents, which have been reported.
    #[error(
        "the target cannot accept {0} of the source's documents; fix them on the source, or use \
         --ns-exclude"
    )]
    Rejections(usize),
    /// A batch exceeds a memory or transaction limit and must be split.
    #[error("a batch of changes is too large for one transaction")]
    TooLarge,
    /// Another process holds the lease.
    #[error("another cstore migrate process has taken over this migration")]
    Superseded,
    /// The report lists unsupported features.
    #[error(
        "the source uses unsupported features; skip their namespaces with --ns-exclude, or \
         migrate without the features with --skip-unsupported"
    )]
    Unsupported,
    /// Any other failure, as a complete message.
    #[error("{0}")]
    Failed(String),
}

impl From<bson::error::Error> for Error {
    fn from(error: bson::error::Error) -> Error {
        Error::Failed(format!("unexpected BSON in a server's reply: {error}"))
    }
}

type Result<T, E = Error> = std::result::Result<T, E>;
