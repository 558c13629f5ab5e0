//! The fields that stages and sorts depend on.

use std::collections::BTreeSet;

use crate::sort::SortSpec;
use crate::wanted::ReadPaths;

/// Names of top-level fields; `None` stands for the whole document.
pub(super) type Needs = Option<BTreeSet<String>>;

/// Adds the paths that `sort` reads. Returns false if it may read any.
pub(super) fn add_sorted(sort: &SortSpec, paths: &mut dyn ReadPaths) -> bool {
    for field in sort.fields() {
        paths.add_dotted(&field.path);
    }
    !sort.is_by_score()
}
