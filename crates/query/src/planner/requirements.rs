//! What a plan has to do.

use std::collections::BTreeSet;

use document::Collation;
use query_language::aggregation::GroupEnds;
use query_language::filter::Filter;
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use state_machine::catalog::IndexEntry;

use super::key_limits::KeyLimits;
use super::query_shape::QueryShape;
use crate::interrupt::Interrupt;
use crate::request::Hint;

/// What a find wants, as far as choosing a plan is concerned.
pub(crate) struct Requirements<'a> {
    pub filter: &'a Filter,
    pub sort: Option<&'a SortSpec>,
    /// The top-level fields that are asked for; `None` where it may be anything.
    pub needed: Option<BTreeSet<String>>,
    /// How strings are compared.
    pub collation: Option<&'a Collation>,
    /// The skip and the limit together; `None` without a limit.
    pub rows_max: Option<u64>,
    pub skip: u64,
    /// Set if the reader groups all rows, and needs only the ends of each group.
    pub group_ends: Option<&'a GroupEnds>,
    /// What trial runs may use, and what ends them.
    pub resources: &'a QueryResources,
    pub interrupt: &'a Interrupt,
    pub hint: Option<&'a Hint>,
    /// The ids of the indexes that an index filter allows, if one applies.
    pub allowed_indexes: Option<Vec<u32>>,
    /// From and up to which key of the hinted index.
    pub limits: Option<KeyLimits<'a>>,
    /// The shape by which what was best is remembered; `None` neither asks nor adds.
    pub cached_by: Option<QueryShape<'a>>,
}

impl Requirements<'_> {
    pub fn wants_order(&self) -> bool {
        self.sort.is_some_and(|sort| !sort.is_empty())
    }

    /// Whether no index filter excludes `index`.
    pub fn allows(&self, index: &IndexEntry) -> bool {
        let allowed = self.allowed_indexes.as_ref();
        allowed.is_none_or(|ids| ids.contains(&index.id))
    }
}
