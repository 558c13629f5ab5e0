//! The branches of a disjunction. If many branches test one path, they are indexed by value or by
//! range, so that most documents are tested against only a few of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use bson::raw::{RawBsonRef, RawDocument};
use document::collation::{Collation, collated};
use document::error::DocumentError;
use document::key_encoding::id_key;
use document::path::{LeafArrays, Path};
use document::work;

use super::branch_ranges::BranchRanges;
use super::node::{Node, Predicate};

/// The minimum number of branches for which they are indexed by value instead of tested in turn.
const INDEXED_BRANCHES_MIN: usize = 16;
/// The number of documents whose tests cost about as much as sorting the ranges of the branches.
const TESTS_BEFORE_RANGES: u32 = 8;

/// Conditions of which at least one must hold.
#[derive(Debug, Clone)]
pub(super) struct Branches {
    all: Vec<Node>,
    /// Set if there are many branches, of which none can fail.
    many: Option<Arc<Many>>,
}

#[derive(Debug, Default)]
struct Many {
    by_value: Option<ByValue>,
    /// The documents that were tested before `by_range` was built.
    tests: AtomicU32,
    by_range: OnceLock<Option<BranchRanges>>,
    /// The paths that the branches read; `None` if they may read any. The planner asks for them
    /// once for each branch.
    paths: OnceLock<Option<BTreeSet<String>>>,
}

/// Maps the values at one path to the branches that they can satisfy.
#[derive(Debug)]
struct ByValue {
    path: Path,
    /// The positions of the branches that each value can satisfy, keyed by the collated value.
    positions: BTreeMap<Vec<u8>, Vec<usize>>,
    collation: Option<Collation>,
    /// Branches that are not indexed and must always be tested.
    others: Vec<usize>,
}

impl From<Vec<Node>> for Branches {
    fn from(all: Vec<Node>) -> Self {
        let is_many = all.len() >= INDEXED_BRANCHES_MIN && !all.iter().any(can_fail);
        let many = is_many.then(|| {
            Arc::new(Many {
                by_value: ByValue::new(&all),
                ..Many::default()
            })
        });
        Branches { all, many }
    }
}

impl Deref for Branches {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.all
    }
}

impl Branches {
    /// Whether any branch matches the document.
    pub(super) fn any(&self, document: &RawDocument) -> Result<bool, DocumentError> {
        let Some(by_value) = self.many.as_ref().and_then(|it| it.by_value.as_ref()) else {
            return match self.ranges().and_then(|it| it.candidates(document)) {
                Some(positions) => any_of(positions.map(|it| &self.all[it]), document),
                None => any_of(self.all.iter(), document),
            };
        };
        let others = by_value.others.iter().map(|position| &self.all[*position]);
        if any_of(others, document)? {
            return Ok(true);
        }
        let mut outcome = Ok(false);
        let leaf_arrays = LeafArrays::Traverse;
        by_value.path.any(document, leaf_arrays, &mut |value| {
            let positions = value.and_then(|value| by_value.positions(value));
            let branches = positions.into_iter().flatten();
            outcome = any_of(branches.map(|position| &self.all[*position]), document);
            outcome != Ok(false)
        });
        outcome
    }

    fn ranges(&self) -> Option<&BranchRanges> {
        // The charges of old log entries must not change.
        let many = self.many.as_ref().filter(|_| !work::is_metered())?;
        let is_due = many.by_range.get().is_some()
            || many.tests.fetch_add(1, Ordering::Relaxed) >= TESTS_BEFORE_RANGES;
        let build = || BranchRanges::new(&self.all);
        is_due.then(|| many.by_range.get_or_init(build))?.as_ref()
    }

    /// See [`Filter::add_paths`](super::Filter::add_paths).
    pub(super) fn add_paths(&self, paths: &mut BTreeSet<String>) -> bool {
        let add = |paths: &mut _| self.all.iter().all(|it| it.add_paths(paths));
        let Some(many) = &self.many else {
            return add(paths);
        };
        let own = many.paths.get_or_init(|| {
            let mut own = BTreeSet::new();
            add(&mut own).then_some(own)
        });
        paths.extend(own.iter().flatten().cloned());
        own.is_some()
    }
}

fn any_of<'n>(
    nodes: impl Iterator<Item = &'n Node>,
    document: &RawDocument,
) -> Result<bool, DocumentError> {
    for node in nodes {
        if node.matches(document)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl ByValue {
    /// Indexes the path that the most branches test for equality; `None` if too few do.
    fn new(branches: &[Node]) -> Option<ByValue> {
        let mut needing: BTreeMap<&str, usize> = BTreeMap::new();
        for branch in branches {
            for (path, _) in needed_values(branch) {
                *needing.entry(path.as_str()).or_default() += 1;
            }
        }
        let (path, count) = needing.into_iter().max_by_key(|(_, count)| *count)?;
        if count < INDEXED_BRANCHES_MIN {
            return None;
        }
        let mut found = ByValue {
            path: Path::parse(path),
            positions: BTreeMap::new(),
            collation: None,
            others: Vec::new(),
        };
        let tests: Vec<Option<&dyn Predicate>> = branches
            .iter()
            .map(|branch| {
                let mut tests = needed_values(branch).into_iter();
                tests.find(|(tested, _)| tested.as_str() == path)
            })
            .map(|test| test.map(|(_, predicate)| predicate))
            .collect();
        // All predicates of a filter share one collation.
        found.collation = tests
            .iter()
            .flatten()
            .find_map(|predicate| predicate.collation().cloned());
        for (position, test) in tests.into_iter().enumerate() {
            let Some(values) = test.and_then(values_of) else {
                found.others.push(position);
                continue;
            };
            for value in values {
                let positions = found.positions.entry(found.key(value)).or_default();
                if positions.last() != Some(&position) {
                    positions.push(position);
                }
            }
        }
        Some(found)
    }

    fn key(&self, value: RawBsonRef<'_>) -> Vec<u8> {
        id_key(collated(self.collation.as_ref(), value).as_ref())
    }

    fn positions(&self, value: RawBsonRef<'_>) -> Option<&Vec<usize>> {
        self.positions.get(&self.key(value))
    }
}

/// The conjuncts of a branch that require one of a finite set of values.
fn needed_values(branch: &Node) -> Vec<(&Path, &dyn Predicate)> {
    let mut conjuncts = Vec::new();
    branch.collect_conjuncts(&mut conjuncts);
    let tests = conjuncts.into_iter().filter_map(|node| match node {
        Node::Test(path, predicate) => Some((path, predicate.as_ref())),
        _ => None,
    });
    tests
        .filter(|(_, predicate)| values_of(*predicate).is_some())
        .collect()
}

/// The values that satisfy the predicate; `None` if they cannot be listed or a missing field
/// matches.
fn values_of(predicate: &dyn Predicate) -> Option<Vec<RawBsonRef<'_>>> {
    if predicate.matches(None) {
        return None;
    }
    match predicate.equality() {
        Some(value) => Some(vec![value]),
        None => predicate.one_of(),
    }
}

/// Whether evaluation can fail, in which case skipping a branch could change the outcome.
fn can_fail(node: &Node) -> bool {
    match node {
        Node::Expression(_) | Node::Text(_) => true,
        Node::And(nodes) => nodes.iter().any(can_fail),
        Node::Or(nodes) => nodes.iter().any(can_fail),
        Node::Not(node) => can_fail(node),
        Node::Test(..) | Node::EqualitySet(_) | Node::Always(_) | Node::Custom(_) => false,
    }
}
