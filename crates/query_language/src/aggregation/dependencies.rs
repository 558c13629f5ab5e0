//! Which top-level fields of its input a pipeline depends on. The other fields can be dropped when
//! a document is read, so that no stage copies, sorts or spills them.
//!
//! Dropping them changes no result and suppresses no error of an expression: a computed field
//! counts even if no later stage reads it.

use std::collections::BTreeSet;

use document::path::split_first;

use super::pipeline::Pipeline;
use super::pushdown;
use super::stage::Stage;
use crate::sort::SortSpec;

/// Names of top-level fields; `None` stands for the whole document.
pub(super) type Needs = Option<BTreeSet<String>>;

impl Pipeline {
    /// The fields of the input that the output depends on.
    pub(super) fn needs(&self) -> Needs {
        let stages = self.stages.iter().rev();
        stages.fold(None, |later, stage| match stage.as_ref() {
            Stage::Match { specification, .. } => {
                let mut fields = later?;
                pushdown::add_needs(specification, &self.context, &mut fields).then_some(fields)
            }
            Stage::Sort(sort) => with_sort(later, sort),
            Stage::Skip(_) | Stage::Limit(_) => later,
            Stage::Other(stage) => stage.needs(later),
        })
    }
}

/// Adds the top-level field of each path.
pub(super) fn with_paths<'p>(needs: Needs, paths: impl IntoIterator<Item = &'p str>) -> Needs {
    let mut fields = needs?;
    fields.extend(paths.into_iter().map(|path| split_first(path).0.to_owned()));
    Some(fields)
}

/// Adds the fields that `sort` reads.
pub(super) fn with_sort(needs: Needs, sort: &SortSpec) -> Needs {
    let paths = sort.fields().iter().map(|field| field.path.as_str());
    with_paths(needs.filter(|_| !sort.is_by_score()), paths)
}
