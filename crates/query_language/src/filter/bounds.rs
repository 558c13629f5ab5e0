//! Derives index bounds from the conditions of a filter.
//!
//! Bounds are derived on request from the parsed filter and never change how it is evaluated, so
//! they do not affect the `document::work` charges for applying a log entry.

use std::ops::Bound;

use bson::raw::RawBson;
use document::Collation;
use document::path::Path;

use super::expression_bounds;
use super::node::{MemberCondition, Node, Predicate, ValueForm};
use super::path_bounds::{OnArrays, PathBounds};
use crate::intervals::{self, Interval};

/// The bounds of conditions that must all hold.
#[derive(Debug, Clone)]
pub struct FilterBounds<'a> {
    /// The bounds of each condition. Entries for the same path may be intersected only if the path
    /// has no arrays.
    pub paths: Vec<PathBounds<'a>>,
    /// The paths that must be present, because of `$exists` or `$ne: null`.
    pub present: Vec<Presence<'a>>,
    /// Whether every condition has bounds or follows from those that do. If they are also exact,
    /// index keys alone decide a match.
    pub is_complete: bool,
    /// Whether there is a disjunction that `paths` does not express.
    pub has_disjunction: bool,
}

/// A path at which every matching document has a value.
#[derive(Debug, Clone, Copy)]
pub struct Presence<'a> {
    /// The dotted path.
    pub path: &'a str,
    /// False if a document with an array along the path can match without having a value there.
    pub holds_below_arrays: bool,
}

/// A longer `$nor` gets no bounds, because intersecting them would cost more than many queries.
const NEGATED_BRANCHES_MAX: usize = 32;
/// The maximum number of branches, conditions and intervals that are compared to prove a disjunction
/// redundant.
const COMPARED_MAX: usize = 8;

impl<'a> FilterBounds<'a> {
    pub(super) fn of(
        conjuncts: impl IntoIterator<Item = &'a Node>,
        collation: Option<&Collation>,
    ) -> FilterBounds<'a> {
        let mut all = FilterBounds {
            paths: Vec::new(),
            present: Vec::new(),
            is_complete: true,
            has_disjunction: false,
        };
        let mut disjunctions = Vec::new();
        for node in conjuncts {
            match node {
                Node::Test(path, predicate) => all.add_test(node, path, predicate.as_ref()),
                Node::Not(negated) => all.add_negation(negated),
                Node::Or(branches) => match on_one_path(branches) {
                    Some(merged) => {
                        all.has_disjunction |= !holds_for_arrays(Some(&merged));
                        all.paths.push(merged);
                    }
                    None => disjunctions.push(branches),
                },
                Node::Expression(expression) => {
                    expression_bounds::add(expression, collation, &mut all);
                }
                _ => all.is_complete = false,
            }
        }
        // A disjunction is redundant if the other conditions imply one of its branches.
        let is_redundant =
            |branches: &[Node]| branches.iter().take(COMPARED_MAX).any(|it| all.implies(it));
        if !disjunctions.into_iter().all(|it| is_redundant(it)) {
            (all.is_complete, all.has_disjunction) = (false, true);
        }
        all
    }

    /// Whether the conditions behind `paths` provably imply `branch`, with or without arrays.
    fn implies(&self, branch: &Node) -> bool {
        let is_exact = |it: &PathBounds<'_>| matches!(it.on_arrays, OnArrays::Exact);
        let mut conjuncts = Vec::new();
        branch.collect_conjuncts(&mut conjuncts);
        conjuncts.into_iter().all(|node| {
            self.paths.iter().take(COMPARED_MAX).any(|known| {
                matches!(node, Node::Test(path, _) if path.as_str() == known.path)
                    && is_exact(known)
                    && known.intervals.len() <= COMPARED_MAX
                    && node.bounds().is_some_and(|wide| {
                        is_exact(&wide)
                            && wide.collated == known.collated
                            && intervals::lie_in(&known.intervals, &wide.intervals)
                    })
            })
        })
    }

    /// Adds the bounds of one branch of the [`member_disjunctions`] on the array at `path`.
    pub(super) fn add_member_branch(&mut self, path: &'a Path, branch: &'a Node) {
        add_member(
            path,
            path,
            &MemberCondition(branch, ValueForm::Fields),
            &mut self.paths,
        );
    }

    fn add(&mut self, bounds: Option<PathBounds<'a>>) {
        self.is_complete &= bounds.is_some();
        self.paths.extend(bounds);
    }

    fn add_test(&mut self, node: &'a Node, path: &'a Path, predicate: &'a dyn Predicate) {
        if let Some(condition) = predicate.member_condition() {
            self.is_complete = false;
            self.has_disjunction |= !member_disjunctions(node).is_empty();
            return add_member(path, path, &condition, &mut self.paths);
        }
        self.present
            .extend(predicate.is_existence().then(|| Presence {
                path: path.as_str(),
                holds_below_arrays: true,
            }));
        let mut bounds = node.bounds();
        if let Some(bounds) = bounds.as_mut().filter(|bounds| !bounds.exact) {
            bounds.pattern = predicate.key_pattern();
            bounds.modulo = predicate.modulo();
        }
        self.add(bounds);
    }

    fn add_negation(&mut self, negated: &'a Node) {
        // `$nor` negates each of its branches.
        if let Node::Or(branches) = negated
            && branches.len() <= NEGATED_BRANCHES_MAX
        {
            return branches.iter().for_each(|branch| self.add_negation(branch));
        }
        let mut bounds = negated.test_bounds(true);
        if let Node::Test(path, predicate) = negated
            && !path.has_positions()
        {
            if predicate.is_existence() {
                let null = vec![Interval::point(RawBson::Null)];
                bounds = Some(PathBounds::new(path.as_str(), null, OnArrays::Superset));
            } else if let Some(exact) = not_null(path, predicate.as_ref()) {
                self.present.push(Presence {
                    path: path.as_str(),
                    holds_below_arrays: false,
                });
                self.paths.extend(bounds.map(|bounds| PathBounds {
                    is_redundant: true,
                    ..bounds
                }));
                bounds = Some(exact);
            }
        }
        self.add(bounds);
    }
}

/// Whether `node` is a disjunction that the bounds of a single scan cannot express.
pub(super) fn needs_union(node: &Node) -> bool {
    matches!(node, Node::Or(branches) if !holds_for_arrays(on_one_path(branches).as_ref()))
}

fn holds_for_arrays(bounds: Option<&PathBounds<'_>>) -> bool {
    bounds.is_some_and(|it| !matches!(it.on_arrays, OnArrays::Invalid))
}

/// If `node` is an `$elemMatch`, its path with the branches of each `$or` in it, except those that
/// only list values of one field.
pub(super) fn member_disjunctions(node: &Node) -> Vec<(&Path, &[Node])> {
    let Node::Test(path, predicate) = node else {
        return Vec::new();
    };
    let mut conjuncts = Vec::new();
    if let Some(MemberCondition(condition, ValueForm::Fields)) = predicate.member_condition() {
        condition.collect_conjuncts(&mut conjuncts);
    }
    let is_list =
        |bounds: PathBounds<'_>| bounds.intervals.iter().all(|it| it.as_point().is_some());
    let disjunctions = conjuncts.into_iter().filter_map(|node| match node {
        Node::Or(branches) if !on_one_path(branches).is_some_and(is_list) => {
            Some((path, &branches[..]))
        }
        _ => None,
    });
    disjunctions.collect()
}

/// The bounds for the negation of a predicate that matches null, such as `$ne: null`. They are
/// exact, but valid only for documents without arrays on the path.
fn not_null<'a>(path: &'a Path, predicate: &dyn Predicate) -> Option<PathBounds<'a>> {
    if !predicate.matches(None) {
        return None;
    }
    let inside = predicate.index_bounds().filter(|bounds| bounds.exact)?;
    let mut outside = intervals::complement(inside.intervals);
    outside.retain(|it| it.upper != Bound::Excluded(RawBson::Null));
    Some(PathBounds {
        exact: true,
        collated: predicate.collation().is_some(),
        ..PathBounds::new(path.as_str(), outside, OnArrays::Invalid)
    })
}

/// The merged bounds of a disjunction whose branches all test the same path, such as an `$or` of
/// equalities or of ranges.
fn on_one_path(branches: &[Node]) -> Option<PathBounds<'_>> {
    let mut merged: Option<PathBounds<'_>> = None;
    let mut may_compare_bytes = false;
    let mut conjuncts = Vec::new();
    for branch in branches {
        conjuncts.clear();
        branch.collect_conjuncts(&mut conjuncts);
        let mut next = match conjuncts[..] {
            [only] => only.bounds()?,
            [first, second] => both(first.bounds()?, second.bounds()?)?,
            _ => return None,
        };
        may_compare_bytes |=
            !next.collated && next.intervals.iter().any(|it| it.as_point().is_none());
        let Some(merged) = &mut merged else {
            merged = Some(next);
            continue;
        };
        if merged.path != next.path {
            return None;
        }
        merged.intervals.append(&mut next.intervals);
        merged.exact &= next.exact;
        merged.collated |= next.collated;
        if !matches!(next.on_arrays, OnArrays::Exact)
            && !matches!(merged.on_arrays, OnArrays::Invalid)
        {
            merged.on_arrays = next.on_arrays;
        }
    }
    // A regular expression needs strings in byte order, and a collated test needs them in collation
    // order. No index has both.
    let mut merged = merged.filter(|merged| !(merged.collated && may_compare_bytes))?;
    merged.intervals = intervals::union(merged.intervals, merged.exact).intervals;
    Some(merged)
}

/// The intersection of the bounds of two tests on one path. It is invalid for arrays, where a
/// different member could satisfy each test.
fn both<'a>(first: PathBounds<'a>, second: PathBounds<'a>) -> Option<PathBounds<'a>> {
    let intervals = intervals::intersection([first.intervals, second.intervals]);
    // An empty intersection would make the planner conclude that nothing matches, although an array
    // still could.
    let is_usable =
        first.path == second.path && first.collated == second.collated && !intervals.is_empty();
    is_usable.then_some(PathBounds {
        intervals,
        exact: first.exact && second.exact,
        on_arrays: OnArrays::Invalid,
        ..first
    })
}

/// Adds the bounds that an `$elemMatch` places on a single member of the array at `path`.
/// `outermost` is the path of the outermost enclosing `$elemMatch`, or `path` if there is none. The
/// parser limits the nesting, and with it this recursion.
fn add_member<'a>(
    outermost: &'a Path,
    path: &Path,
    condition: &MemberCondition<'a>,
    paths: &mut Vec<PathBounds<'a>>,
) {
    let MemberCondition(on_members, form) = *condition;
    let mut conjuncts = Vec::new();
    on_members.collect_conjuncts(&mut conjuncts);
    let mut all: Vec<PathBounds<'a>> = Vec::new();
    for node in conjuncts {
        if let (Node::Or(branches), ValueForm::Fields) = (node, form) {
            paths.extend(in_every_branch(outermost, path, branches));
        }
        let Node::Test(below, predicate) = node else {
            continue;
        };
        let whole = match form {
            ValueForm::Operators => path.clone(),
            // A member that is not a document lacks the field too, but the index has no null key
            // for that member, so bounds could miss it.
            ValueForm::Fields if predicate.matches(None) => continue,
            ValueForm::Fields => Path::parse(format!("{}.{}", path.as_str(), below.as_str())),
        };
        // An index has no keys for the members of an array that is directly inside another array.
        if let Some(nested) = predicate
            .member_condition()
            .filter(|_| form == ValueForm::Fields)
        {
            add_member(outermost, &whole, &nested, paths);
        }
        let Some(bounds) = predicate.index_bounds().filter(|_| !whole.has_positions()) else {
            continue;
        };
        let collated = predicate.collation().is_some();
        match all.last_mut() {
            // Operators all test the same value, so their bounds can be intersected. Bounds on a
            // field of the member cannot, because that field could be an array too.
            Some(last) if form == ValueForm::Operators && last.collated == collated => {
                let both = [std::mem::take(&mut last.intervals), bounds.intervals];
                last.intervals = intervals::intersection(both);
            }
            _ => all.push(PathBounds {
                collated,
                ..PathBounds::new(
                    whole.as_str().to_owned(),
                    bounds.intervals,
                    OnArrays::Member(outermost),
                )
            }),
        }
    }
    paths.append(&mut all);
}

/// The bounds of an `$or` in an `$elemMatch`: the union of those at each path that all branches fix.
fn in_every_branch<'a>(
    outermost: &'a Path,
    path: &Path,
    branches: &'a [Node],
) -> Vec<PathBounds<'a>> {
    /// Further bounds are ignored, which keeps the cost linear.
    const PATHS_MAX: usize = 8;
    let mut branches = branches.iter().map(|branch| {
        let mut own = Vec::new();
        add_member(
            outermost,
            path,
            &MemberCondition(branch, ValueForm::Fields),
            &mut own,
        );
        // Ranges could add up to most of the index, which costs more than a collection scan.
        own.retain(|it| it.intervals.iter().all(|it| it.as_point().is_some()));
        own.truncate(PATHS_MAX);
        own
    });
    let mut common = branches.next().unwrap_or_default();
    for mut own in branches {
        common.retain_mut(|bounds| {
            let same = own
                .iter()
                .position(|it| it.path == bounds.path && it.collated == bounds.collated);
            same.map(|at| bounds.intervals.extend(own.remove(at).intervals))
                .is_some()
        });
    }
    for bounds in &mut common {
        bounds.is_inferred = true;
        bounds.intervals = intervals::union(std::mem::take(&mut bounds.intervals), false).intervals;
    }
    common
}
