//! Finds the branches of a disjunction whose ranges contain a document's value, by binary search.

use std::collections::BTreeMap;
use std::ops::Bound;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::path::Path;
use document::{order, raw};

use super::node::{Node, is_scalar};
use super::path_bounds::PathBounds;
use crate::intervals::{self, Interval, compare_lower, compare_upper};

/// The intervals to which the branches restrict one path.
#[derive(Debug)]
pub(super) struct BranchRanges {
    path: Path,
    /// Ascending by lower bound.
    ranges: Vec<Range>,
    /// The positions of the branches that do not restrict the path.
    others: Vec<usize>,
    /// Whether the strings in the intervals are sort keys.
    is_collated: bool,
}

#[derive(Debug)]
struct Range {
    interval: Interval,
    branch: usize,
    /// The position of the range with the highest upper bound, among this and all earlier ones.
    highest: usize,
}

impl BranchRanges {
    /// Uses the path that the most branches restrict; `None` if fewer than half do.
    pub fn new(branches: &[Node]) -> Option<BranchRanges> {
        let bounds = Vec::from_iter(branches.iter().map(bounds_of));
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for bounds in bounds.iter().flatten() {
            *counts.entry(&bounds.path).or_default() += 1;
        }
        let (path, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let mut found = BranchRanges {
            path: Path::parse(path),
            ranges: Vec::new(),
            others: Vec::new(),
            is_collated: bounds.iter().flatten().any(|it| it.collated),
        };
        for (branch, mut bounds) in bounds.into_iter().enumerate() {
            bounds.retain(|it| it.path == found.path.as_str());
            if bounds.is_empty() {
                found.others.push(branch);
                continue;
            }
            let common = intervals::intersection(bounds.into_iter().map(|it| it.intervals));
            found
                .ranges
                .extend(common.into_iter().map(|interval| Range {
                    interval,
                    branch,
                    highest: 0,
                }));
        }
        let ranges = &mut found.ranges;
        ranges.sort_by(|left, right| compare_lower(&left.interval.lower, &right.interval.lower));
        let mut highest = 0;
        for at in 0..ranges.len() {
            if compare_upper(&ranges[at].interval.upper, &ranges[highest].interval.upper).is_gt() {
                highest = at;
            }
            ranges[at].highest = highest;
        }
        (found.others.len() * 2 <= branches.len()).then_some(found)
    }

    /// The positions of the branches that may match. `None` unless the path has a single scalar,
    /// because each member of an array may satisfy another condition of one branch.
    pub fn candidates(&self, document: &RawDocument) -> Option<impl Iterator<Item = usize>> {
        let mut names = self.path.components();
        let value = names.try_fold(RawBsonRef::Document(document), |value, name| {
            raw::field(value.as_document()?, name)
        })?;
        if !is_scalar(value) || self.is_collated && value.as_str().is_some() {
            return None;
        }
        let compare = move |bound: &Bound<RawBson>| match bound {
            Bound::Included(it) | Bound::Excluded(it) => {
                Some(order::compare(it.as_raw_bson_ref(), value))
            }
            Bound::Unbounded => None,
        };
        let has_begun = |it: &Range| compare(&it.interval.lower).is_none_or(|it| it.is_le());
        let begun = &self.ranges[..self.ranges.partition_point(has_begun)];
        let near = begun.iter().rev().take_while(move |it| {
            compare(&begun[it.highest].interval.upper).is_none_or(|it| it.is_ge())
        });
        let containing = near.filter(move |it| it.interval.contains(value));
        Some((containing.map(|it| it.branch)).chain(self.others.iter().copied()))
    }
}

fn bounds_of(branch: &Node) -> Vec<PathBounds<'_>> {
    let mut conjuncts = Vec::new();
    branch.collect_conjuncts(&mut conjuncts);
    conjuncts.into_iter().filter_map(Node::bounds).collect()
}
