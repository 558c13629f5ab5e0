//! The editions of the query language.
//!
//! Log entries of command formats 1 to 6 hold statements, which every member evaluates, also at
//! every replay. Each of those formats therefore has a frozen edition: its results, errors and
//! [`crate::work`] charges must never change. The third is the last frozen edition.
//!
//! From command format 7 on, the leader evaluates statements and the log holds their results. Reads
//! and those writes use [`Edition::CURRENT`], which may change in any release, behind a check that
//! leaves the frozen editions as they are. Apply must not evaluate anything in it: index keys and
//! partial filters use [`Edition::LAST_FROZEN`].

/// The rules under which filters, updates and expressions are evaluated. It has no default, so that
/// code which apply reaches must name one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edition {
    /// Command formats 1 to 3.
    First,
    /// Command formats 4 and 5.
    Second,
    /// Command format 6.
    Third,
    /// The current query language. In apply it only identifies command format 7, and what apply
    /// does for that format is as fixed as for any other.
    Fourth,
}

impl Edition {
    /// The edition of reads, and of writes that the leader evaluates.
    pub const CURRENT: Edition = Edition::Fourth;
    /// The edition of index keys and partial filters, whichever format wrote the document.
    pub const LAST_FROZEN: Edition = Edition::Third;
}
