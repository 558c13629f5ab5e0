//! The input of the planner.

use std::collections::BTreeSet;

use document::Collation;
use query_language::aggregation::{Consumption, GroupEnds, Program};
use query_language::filter::Filter;
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use state_machine::catalog::IndexEntry;

use super::key_limits::KeyLimits;
use super::query_shape::QueryShape;
use crate::interrupt::Interrupt;
use crate::plan::{Access, Plan};
use crate::request::{Hint, ScanDirection};

/// Compiles a filter together with the stages that consume its matches.
pub(crate) type CompileProgram<'a> = &'a dyn Fn(&Filter) -> Option<Program>;

/// The parts of a find that affect plan selection.
#[derive(Clone)]
pub(crate) struct Requirements<'a> {
    pub filter: &'a Filter,
    pub sort: Option<&'a SortSpec>,
    /// The dotted paths that are needed; `None` for all.
    pub needed: Option<BTreeSet<String>>,
    /// Whether the consumer reads all rows, and its result does not depend on their order.
    pub ignores_order: bool,
    pub consumption: Consumption,
    /// How strings are compared.
    pub collation: Option<&'a Collation>,
    /// The sum of the skip and the limit; `None` without a limit.
    pub rows_max: Option<u64>,
    pub skip: u64,
    /// Set if the consumer groups all rows, and needs only the first or last row of each group.
    pub group_ends: Option<&'a GroupEnds>,
    /// Whether the consumer groups all rows, and can take them as columns.
    pub takes_columns: bool,
    /// Set if the consumer may take the rows of a collection scan as batches.
    pub batch_program: Option<CompileProgram<'a>>,
    /// The resources for trial runs.
    pub resources: &'a QueryResources,
    pub interrupt: &'a Interrupt,
    pub hint: Option<&'a Hint>,
    /// The ids of the indexes that an index filter allows, if one applies.
    pub allowed_indexes: Option<Vec<u32>>,
    /// The `min` and `max` bounds on the hinted index.
    pub limits: Option<KeyLimits<'a>>,
    /// The shape for the plan cache; `None` bypasses the cache.
    pub cached_by: Option<QueryShape<'a>>,
}

impl Requirements<'_> {
    pub fn wants_order(&self) -> bool {
        self.sort.is_some_and(|sort| !sort.is_empty())
    }

    /// Whether the filter can fail on some document, as by a division by zero. A scan must not
    /// replace an index then, because the index may be what keeps such documents from the filter.
    pub fn filter_may_fail(&self) -> bool {
        self.filter.may_fail()
    }

    /// Whether only the number of rows is needed.
    pub fn is_count(&self) -> bool {
        self.needed.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// The batch program of a collection scan for `batch_program`'s consumer.
    pub fn compile(&self) -> Option<Program> {
        self.batch_program?(self.filter)
    }

    /// Whether `plan` fetches the documents that its index entries point to.
    pub fn fetches_for(&self, plan: &Plan) -> bool {
        plan.covering.is_none() && !(plan.covers_filter && self.is_count())
    }

    /// Whether no index filter excludes `index`.
    pub fn allows(&self, index: &IndexEntry) -> bool {
        let allowed = self.allowed_indexes.as_ref();
        allowed.is_none_or(|ids| ids.contains(&index.id))
    }
}

/// The plan that reads every document.
pub(super) fn collection_scan(wanted: &Requirements<'_>, direction: ScanDirection) -> Plan {
    Plan {
        access: Access::Collection(direction),
        must_sort: wanted.wants_order(),
        covers_filter: wanted.filter.is_always_true(),
        covering: None,
        rejected: Vec::new(),
    }
}
