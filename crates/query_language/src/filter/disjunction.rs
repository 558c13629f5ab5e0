//! Splits a filter with a disjunction into one conjunction per branch, so that each can use an
//! index.

use std::sync::{Arc, OnceLock};

use document::Collation;
use document::path::Path;

use super::bounds::{FilterBounds, member_disjunctions, needs_union};
use super::node::{GeoCondition, Node};
use super::{Filter, expression_bounds, geo_conditions};
use crate::expression::Expression;

/// The maximum number of intervals, over all branches, inherited from the sibling conditions of a
/// disjunction. Omitting bounds only scans extra documents, which the full filter then rejects.
const INHERITED_INTERVALS_MAX: usize = 100_000;
/// The maximum number of sibling geospatial conditions that each branch inherits.
const INHERITED_GEO_CONDITIONS_MAX: usize = 4;

/// One branch of a disjunction, combined with its sibling conditions.
#[derive(Debug, Clone)]
pub struct Disjunct<'a> {
    /// The conditions of the branch.
    own: Vec<&'a Node>,
    /// The branch, if the disjunction is inside another operator. That operator remains a condition.
    inner: Option<Inner<'a>>,
    beside: Arc<Beside<'a>>,
}

/// A branch of a disjunction inside another operator.
#[derive(Debug, Clone, Copy)]
enum Inner<'a> {
    /// In `$expr`.
    Expression(&'a Expression),
    /// In the `$elemMatch` on this path.
    Member(&'a Path, &'a Node),
}

/// The sibling conditions of a disjunction.
#[derive(Debug)]
struct Beside<'a> {
    nodes: Vec<&'a Node>,
    /// The first few `nodes` that have geospatial conditions.
    geo: Vec<&'a Node>,
    branch_count: usize,
    bounds: OnceLock<FilterBounds<'a>>,
}

impl Filter {
    /// [`Filter::conjunct_bounds`] of each branch of the first `$or` among the conjuncts.
    pub fn branch_bounds(&self) -> Option<Vec<Vec<super::PathBounds<'_>>>> {
        let node = self
            .conjuncts()
            .into_iter()
            .find(|it| matches!(it, Node::Or(_)))?;
        let mut branches = Vec::new();
        collect_branches(node, &mut branches);
        Some(
            branches
                .into_iter()
                .map(|it| it.into_iter().filter_map(Node::bounds).collect())
                .collect(),
        )
    }

    /// The first of [`Filter::disjunctions`].
    pub fn disjuncts(&self) -> Option<Vec<Disjunct<'_>>> {
        self.disjunctions().next()
    }

    /// For each disjunction among the conjuncts, yields the whole filter split into one conjunction
    /// per branch. Every matching document matches at least one of these conjunctions. Disjunctions
    /// inside `$expr` and `$elemMatch` come last.
    pub fn disjunctions(&self) -> impl Iterator<Item = Vec<Disjunct<'_>>> {
        let of_operators = self.conjuncts().into_iter().filter_map(|node| {
            let Node::Or(_) = node else {
                return None;
            };
            let mut others = self.conjuncts();
            others.retain(|other| !std::ptr::eq(*other, node));
            let mut branches = Vec::new();
            collect_branches(node, &mut branches);
            let branches = branches.into_iter().map(|own| (own, None));
            Some(distribute(branches, others))
        });
        let inner = self.conjuncts().into_iter().flat_map(inner_disjunctions);
        of_operators.chain(inner.map(|branches| {
            let branches = branches.into_iter().map(|it| (Vec::new(), Some(it)));
            distribute(branches, self.conjuncts())
        }))
    }
}

impl<'a> Disjunct<'a> {
    /// Like [`Filter::bounds`]. Also returns how many leading entries of `paths` come from the
    /// branch itself rather than from its sibling conditions.
    pub fn bounds(&self, collation: Option<&Collation>) -> (FilterBounds<'a>, usize) {
        let mut all = FilterBounds::of(self.own.iter().copied(), collation);
        match self.inner {
            Some(Inner::Expression(it)) => expression_bounds::add(it, collation, &mut all),
            Some(Inner::Member(path, branch)) => all.add_member_branch(path, branch),
            None => {}
        }
        let own_count = all.paths.len();
        let beside = self.beside.bounds(collation);
        all.paths.extend_from_slice(&beside.paths);
        all.is_complete &= beside.is_complete;
        (all, own_count)
    }

    /// Splits the branch at each disjunction among its own conditions, like
    /// [`Filter::disjunctions`]. The other conditions of the branch count as each part's own.
    pub fn disjunctions(&self) -> impl Iterator<Item = Vec<Disjunct<'a>>> {
        let part = |own, inner| Disjunct {
            own,
            inner,
            beside: Arc::clone(&self.beside),
        };
        let of_operators = self.own.iter().filter(|it| needs_union(it));
        let of_operators = of_operators.map(move |node| {
            let others = self.own.iter().filter(|it| !std::ptr::eq(**it, *node));
            let mut branches = Vec::new();
            collect_branches(node, &mut branches);
            let with_others =
                |own: Vec<_>| own.into_iter().chain(others.clone().copied()).collect();
            let branches = branches.into_iter();
            branches
                .map(|own| part(with_others(own), self.inner))
                .collect()
        });
        let unsplit = self.own.iter().copied().filter(|_| self.inner.is_none());
        of_operators.chain(unsplit.flat_map(inner_disjunctions).map(move |branches| {
            let branches = branches.into_iter();
            branches
                .map(|it| part(self.own.clone(), Some(it)))
                .collect()
        }))
    }

    /// Whether the disjunction is inside `$elemMatch`.
    pub fn is_in_member(&self) -> bool {
        matches!(self.inner, Some(Inner::Member(..)))
    }

    /// The number of the branch's own conditions.
    pub fn condition_count(&self) -> usize {
        self.own.len()
    }

    /// As [`Filter::geo_conditions`].
    pub fn geo_conditions(&self) -> Vec<GeoCondition> {
        geo_conditions::conditions_of(self.own.iter().chain(&self.beside.geo).copied())
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &'a Node> {
        self.own.iter().chain(&self.beside.nodes).copied()
    }
}

impl<'a> Beside<'a> {
    fn bounds(&self, collation: Option<&Collation>) -> &FilterBounds<'a> {
        self.bounds.get_or_init(|| {
            let mut all = FilterBounds::of(self.nodes.iter().copied(), collation);
            let mut left = INHERITED_INTERVALS_MAX / self.branch_count.max(1);
            let count = all.paths.len();
            all.paths.retain(|bounds| {
                let rest = left.checked_sub(bounds.intervals.len().max(1));
                left = rest.unwrap_or(left);
                rest.is_some()
            });
            all.is_complete &= all.paths.len() == count;
            all
        })
    }
}

/// The branches of each disjunction inside `node`, if that is `$expr` or `$elemMatch`.
fn inner_disjunctions(node: &Node) -> Vec<Vec<Inner<'_>>> {
    if let Node::Expression(expression) = node {
        return expression_bounds::disjunctions(expression)
            .map(|it| it.into_iter().map(Inner::Expression).collect())
            .collect();
    }
    let disjunctions = member_disjunctions(node).into_iter();
    disjunctions
        .map(|(path, branches)| branches.iter().map(|it| Inner::Member(path, it)).collect())
        .collect()
}

/// Collects the conjuncts of each branch, flattening nested disjunctions.
fn collect_branches<'a>(node: &'a Node, branches: &mut Vec<Vec<&'a Node>>) {
    let mut conjuncts = Vec::new();
    node.collect_conjuncts(&mut conjuncts);
    match conjuncts[..] {
        [Node::Or(inner)] => {
            for branch in inner.iter() {
                collect_branches(branch, branches);
            }
        }
        _ => branches.push(conjuncts),
    }
}

fn distribute<'a>(
    branches: impl ExactSizeIterator<Item = (Vec<&'a Node>, Option<Inner<'a>>)>,
    others: Vec<&'a Node>,
) -> Vec<Disjunct<'a>> {
    let has_geo = |node: &&Node| !geo_conditions::conditions_of([*node]).is_empty();
    let geo = others.iter().copied().filter(has_geo);
    let beside = Arc::new(Beside {
        geo: geo.take(INHERITED_GEO_CONDITIONS_MAX).collect(),
        nodes: others,
        branch_count: branches.len(),
        bounds: OnceLock::new(),
    });
    let disjuncts = branches.map(|(own, inner)| Disjunct {
        own,
        inner,
        beside: Arc::clone(&beside),
    });
    disjuncts.collect()
}
