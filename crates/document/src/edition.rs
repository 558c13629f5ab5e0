//! The editions of the query language: versions of its semantics, tied to the log's command
//! formats.
//!
//! Log entries of command formats 1 to 6 hold statements, which every member evaluates when it
//! applies or replays them. Each of those formats therefore has a frozen edition, whose results,
//! errors and [`crate::work`] charges must never change. The third is the last frozen edition.
//!
//! From command format 7 on, the leader evaluates statements and the log holds their results. Reads
//! and those writes use [`Edition::CURRENT`]. Its behavior may change in any release, provided that
//! an edition check leaves the frozen editions unchanged. Apply must therefore not evaluate
//! anything in the current edition: index keys and partial filters use [`Edition::LAST_FROZEN`].

/// The rules under which filters, updates and expressions are evaluated. There is no `Default`, so
/// that code reachable from apply must choose an edition explicitly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edition {
    /// Command formats 1 to 3.
    First,
    /// Command formats 4 and 5.
    Second,
    /// Command format 6.
    Third,
    /// The current query language. In apply, this variant only identifies command format 7, and
    /// apply's behavior for that format is frozen as for the older formats.
    Fourth,
}

impl Edition {
    /// The edition of reads, and of writes that the leader evaluates.
    pub const CURRENT: Edition = Edition::Fourth;
    /// The edition of index keys and partial filters, regardless of the command format that wrote
    /// the document.
    pub const LAST_FROZEN: Edition = Edition::Third;
}
