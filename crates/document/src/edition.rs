//! Which edition of the language's rules holds. What is applied from the log must come out alike on
//! every member, old programs included, and again at every replay: so an entry says under which
//! rules it was written, and a rule that changed what an update does keeps its earlier form for
//! entries of the earlier edition.
//!
//! Reads always go by the newest edition, and so does everything that refuses a command before it
//! reaches the log.

/// Rules under which filters and updates are evaluated. A new one comes with a new command format
/// and a feature level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edition {
    /// Command formats 1 to 3.
    First,
    /// Command formats 4 and 5.
    Second,
    /// Command format 6.
    Third,
    /// Command format 7, whose entries hold results. Its query language is the current one.
    #[default]
    Fourth,
}
