//! The fields that filters and sorts depend on.

use std::collections::BTreeSet;

use bson::raw::{RawBsonRef, RawDocument};
use document::raw;

use crate::context::Context;
use crate::expression::Expression;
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

/// Adds the paths that a filter reads. Returns false if it may read any.
pub(super) fn add_filtered(
    filter: &RawDocument,
    context: &Context,
    paths: &mut dyn ReadPaths,
) -> bool {
    raw::elements(filter).all(|it| match (it.name, it.value()) {
        ("$and" | "$or" | "$nor", RawBsonRef::Array(clauses)) => raw::members(clauses).all(|it| {
            it.as_document()
                .is_some_and(|it| add_filtered(it, context, paths))
        }),
        ("$expr", expression) => {
            Expression::parse(expression, context).is_ok_and(|it| it.add_needs(paths))
        }
        (name, _) if is_operator(name) => false,
        (path, _) => {
            paths.add_dotted(path);
            true
        }
    })
}

/// Whether `name` is an operator. `$ref`, `$id` and `$db` are not: they are DBRef fields.
pub(super) fn is_operator(name: &str) -> bool {
    name.starts_with('$') && !matches!(name.split('.').next(), Some("$ref" | "$id" | "$db"))
}
