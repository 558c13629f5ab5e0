//! Assembles the scans that `union` has chosen into a plan, and decides which of them build their
//! rows from index entries.

use state_machine::catalog::Layout;

use super::candidate::Candidate;
use super::requirements::Requirements;
use crate::plan::covering::Covering;
use crate::plan::key_check::KeyCheck;
use crate::plan::{Access, IndexScan, Plan, UnionScan, bounds};

/// The maximum number of branches that are compared pairwise.
const COMPARED_BRANCHES_MAX: usize = 16;

/// The union of `candidates`. With `merge`, each must provide the requested order.
pub(super) fn plan_of(
    candidates: Vec<Candidate>,
    merge: bool,
    layout: Layout,
    wanted: &Requirements<'_>,
) -> Plan {
    let must_sort = wanted.wants_order() && !merge;
    let with_keys = candidates
        .into_iter()
        .filter(|it| !it.scan.bounds.iter().any(Vec::is_empty));
    let mut parts =
        Vec::from_iter(with_keys.map(|it| (covering_of(&it, must_sort, layout, wanted), it)));
    if parts.is_empty() {
        return Plan::nothing();
    }
    if wanted.ignores_order {
        // A document that several branches find belongs to the first.
        parts.sort_by_key(|(covering, _)| covering.is_none());
    }
    let is_covered = parts.iter().all(|(covering, _)| covering.is_some());
    // One covered branch puts the fields of all rows in index order, which a client would see.
    let has_coverings = is_covered
        || wanted.ignores_order
        || wanted.needed.as_ref().is_some_and(|it| it.len() <= 1);
    let mut union = UnionScan {
        branches: Vec::new(),
        are_exact: Vec::new(),
        coverings: Vec::new(),
        merge,
    };
    for (covering, candidate) in parts {
        let is_exact = candidate.covers_filter;
        if merge {
            match candidate.into_access() {
                Access::Index(scan) => union.branches.push(scan),
                Access::Union(exploded) => union.branches.extend(exploded.branches),
                other => unreachable!("a candidate with keys scans an index: {other:?}"),
            }
        } else {
            union.branches.push(candidate.scan);
        }
        union.are_exact.resize(union.branches.len(), is_exact);
        if has_coverings {
            union.coverings.resize(union.branches.len(), covering);
        }
    }
    Plan {
        must_sort,
        covers_filter: !union.are_exact.contains(&false),
        covering: is_covered.then(|| union.coverings[0].clone()).flatten(),
        access: Access::Union(union),
        rejected: Vec::new(),
    }
}

/// Removes each branch of a concatenation whose entries an earlier branch has all read. It could
/// return no row, so the rows and their order stay the same.
pub(super) fn without_contained_branches(mut plan: Plan) -> Plan {
    if let Access::Union(union) = &mut plan.access
        && !union.merge
    {
        for at in (1..union.branches.len().min(COMPARED_BRANCHES_MAX)).rev() {
            if union.branches[..at]
                .iter()
                .any(|it| contains(it, &union.branches[at]))
            {
                union.branches.remove(at);
                union.are_exact.remove(at);
                if !union.coverings.is_empty() {
                    union.coverings.remove(at);
                }
            }
        }
    }
    plan
}

fn contains(wide: &IndexScan, narrow: &IndexScan) -> bool {
    let mut fields = wide.bounds.iter().zip(&narrow.bounds);
    wide.index.id == narrow.index.id
        && wide.index.kind.is_ordered()
        && wide.check.as_ref().is_none_or(KeyCheck::has_only_bounds)
        && fields.all(|(wide, narrow)| bounds::intersect(narrow, wide) == *narrow)
}

fn covering_of(
    candidate: &Candidate,
    must_sort: bool,
    layout: Layout,
    wanted: &Requirements<'_>,
) -> Option<Covering> {
    if candidate.covers_filter && wanted.is_count() && !must_sort {
        return Some(Covering::for_count(&candidate.scan));
    }
    let needed = wanted
        .needed
        .as_ref()
        .filter(|_| candidate.may_cover_branch(layout))?;
    Covering::new(
        layout,
        &candidate.scan,
        needed,
        wanted.sort.filter(|_| must_sort),
        None,
    )
}
