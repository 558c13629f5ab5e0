//! Identifies the finds that MongoDB 8.0 runs on its "express" path, which bypasses planning.
//! `explain` reports them under that name, with fewer index details. Except for those in
//! `by_id`, they go through the normal planner here, which chooses the same index.

use std::sync::Arc;

use bson::RawBsonRef;
use query_language::projection::Projection;
use state_machine::catalog::IndexEntry;

use super::{ParsedFind, PlannedFind};
use crate::plan::{Access, IndexScan};

/// The index that an express find uses.
pub(crate) enum ExpressIndex<'a> {
    Id,
    Other(&'a Arc<IndexEntry>),
}

/// The index of an express find; `None` for other finds.
pub(crate) fn index(planned: &PlannedFind) -> Option<ExpressIndex<'_>> {
    let find = &planned.find;
    let is_one_condition = find.filter.conjunct_count() == 1;
    if !is_one_condition || find.skip > 0 || find.hint.is_some() {
        return None;
    }
    if find.is_in_batches || find.is_of_write {
        return None;
    }
    if find.min.is_some()
        || find.max.is_some()
        || find.shape.return_key
        || find.shape.show_record_id
    {
        return None;
    }
    match &planned.plan.access {
        Access::Id(_) if find.projection.as_ref().is_none_or(Projection::is_plain) => {
            Some(ExpressIndex::Id)
        }
        Access::Index(scan) if is_equality(find, scan) => Some(ExpressIndex::Other(&scan.index)),
        _ => None,
    }
}

/// Whether the filter is an equality on the index's first field, and uniqueness or the limit allows
/// at most one result.
fn is_equality(find: &ParsedFind, scan: &IndexScan) -> bool {
    let index = &scan.index;
    let is_found_once = index.unique && index.fields.len() == 1;
    let sorts = find.sort.as_ref().is_some_and(|sort| !sort.is_empty());
    if sorts
        || find.projection.is_some()
        || !index.kind.is_ordered()
        || (index.is_primary_key() && index.collation.is_none())
    {
        return false;
    }
    let equalities = find.filter.equality_fields();
    let [(path, value)] = equalities[..] else {
        return false;
    };
    let has_one_place = !matches!(
        value,
        RawBsonRef::Null | RawBsonRef::Array(_) | RawBsonRef::RegularExpression(_)
    );
    has_one_place && index.fields[0].0.as_str() == path && (is_found_once || find.limit == Some(1))
}
