//! The index bounds of one filter condition on one path.

use std::borrow::Cow;
use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::DocumentError;
use document::order::Number;
use document::path::Path;

use crate::failure;
use crate::intervals::Interval;
use crate::pattern::Pattern;

/// The bounds that one conjunct places on one path.
#[derive(Debug, Clone)]
pub struct PathBounds<'a> {
    /// The dotted path.
    pub path: Cow<'a, str>,
    /// Ascending, disjoint intervals. Every matching document has an index value in one of them.
    pub intervals: Vec<Interval>,
    /// Whether, on an index that is not multikey, every document whose value lies in the intervals
    /// matches this conjunct.
    pub exact: bool,
    /// Whether the strings in the intervals are sort keys of the filter's collation.
    pub collated: bool,
    /// The validity of the intervals on a multikey index.
    pub on_arrays: OnArrays<'a>,
    /// A regular expression that gives an exact result when it is tested on the index keys within
    /// inexact intervals.
    pub pattern: Option<KeyPattern>,
    /// Set if the conjunct is `$mod`, which can rule out index keys within the intervals.
    pub modulo: Option<Modulo>,
    /// Whether other bounds of the same conjunct are at least as tight, so that a scan need not
    /// enforce these.
    pub is_redundant: bool,
    /// Whether the bounds come from `$expr` or from an `$or` in `$elemMatch`. MongoDB derives few of
    /// those, so no application relies on the order in which an index returns their matches.
    pub is_inferred: bool,
}

/// The validity of bounds for documents with arrays along the path.
#[derive(Debug, Clone, Copy)]
pub enum OnArrays<'a> {
    /// A document matches if and only if one of its index values lies in the intervals.
    Exact,
    /// A document that matches has an index value in the intervals.
    Superset,
    /// Like `Superset`, within one member of the array at this path. Bounds that refer to the same
    /// `Path` object come from one `$elemMatch` and hold in the same member.
    Member(&'a Path),
    /// No guarantee: a document can match without a value in the intervals.
    Invalid,
}

/// A regular expression that can be tested on index keys. Cheap to clone.
#[derive(Debug, Clone)]
pub struct KeyPattern(Arc<Pattern>);

/// The operands of `$mod`.
#[derive(Debug, Clone, Copy)]
pub struct Modulo {
    pub(super) divisor: i64,
    pub(super) remainder: i64,
}

impl<'a> PathBounds<'a> {
    pub(super) fn new(
        path: impl Into<Cow<'a, str>>,
        intervals: Vec<Interval>,
        on_arrays: OnArrays<'a>,
    ) -> PathBounds<'a> {
        PathBounds {
            path: path.into(),
            intervals,
            exact: false,
            collated: false,
            on_arrays,
            pattern: None,
            modulo: None,
            is_redundant: false,
            is_inferred: false,
        }
    }
}

impl KeyPattern {
    pub(super) fn new(pattern: &Pattern) -> KeyPattern {
        KeyPattern(Arc::new(pattern.clone()))
    }

    /// Whether `value` matches. Fails if the regular expression exceeds its step limit.
    pub fn matches(&self, value: RawBsonRef<'_>) -> Result<bool, DocumentError> {
        failure::checked(|| Ok(self.0.matches(value)))
    }
}

impl Modulo {
    /// Whether `value` is a number with the remainder.
    pub fn holds_for(self, value: RawBsonRef<'_>) -> bool {
        Number::of(value)
            .and_then(|number| number.truncate_to_i64())
            .is_some_and(|dividend| dividend.wrapping_rem(self.divisor) == self.remainder)
    }
}
