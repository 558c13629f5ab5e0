//! The result of a search, for all engines.

use std::ops::Range;

/// The bytes that each group of a match covers, the whole match first.
pub(crate) type Groups = Vec<Option<Range<usize>>>;
