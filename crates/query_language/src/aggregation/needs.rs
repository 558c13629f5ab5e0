//! A set of top-level fields that stages depend on.

use std::collections::BTreeSet;

use document::path::split_first;

use crate::sort::SortSpec;

/// Names of top-level fields; `None` stands for the whole document.
pub(super) type Needs = Option<BTreeSet<String>>;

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
