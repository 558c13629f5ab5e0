//! Facts about the later stages that let a stage save work. Those stages stay in place, so a stage
//! may ignore any of these facts.

use std::collections::BTreeSet;

use crate::filter::written::WrittenFilter;
use crate::wanted::Wanted;

/// What becomes of a stage's output.
#[derive(Debug, Clone, Copy)]
pub(super) enum Consumer<'a> {
    /// Only this part of each row is read.
    Reader(&'a Wanted),
    /// The rows go straight to this filter.
    Filter(&'a WrittenFilter),
    /// Only the documents of another collection that pass this filter contribute to the result.
    ForeignFilter(&'a WrittenFilter),
    /// A `$group` reads only these top-level fields, except in the first row that `$unwind` makes
    /// of each document. They include the fields that `$unwind` writes.
    Group(&'a BTreeSet<String>),
}
