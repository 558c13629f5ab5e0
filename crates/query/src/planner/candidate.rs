//! Evaluates one index against a conjunction of conditions.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use bson::RawBsonRef;
use document::key_encoding::Direction;
use query_language::filter::{Interval, KeyPattern};
use query_language::sort::SortSpec;
use state_machine::catalog::{CollectionEntry, IndexEntry, Layout};
use state_machine::keyspace;

use super::field_bounds::FieldBounds;
use super::requirements::Requirements;
use crate::plan::bounds::{self, KeyRange};
use crate::plan::conjunction::Conjunction;
use crate::plan::covering::Covering;
use crate::plan::index_order::{self, IndexOrder, index_order};
use crate::plan::key_check::KeyCheck;
use crate::plan::{Access, IndexScan, Plan, UnionScan, geo_bounds, index_kind};
use crate::request::ScanDirection;

/// Maximum scans into which `$in` lists are exploded for a merge sort.
const EXPLODED_SCANS_MAX: usize = 200;

/// A possible scan of one index, with the properties by which it is ranked.
#[derive(Clone)]
pub(crate) struct Candidate {
    pub scan: IndexScan,
    /// The number of leading fields that are bounded to one value or a list of values.
    pub point_fields: usize,
    /// The number of leading fields that are bounded to exactly one value.
    single_point_fields: usize,
    /// Whether the whole key of a unique index is fixed.
    pub unique_key: bool,
    /// Whether the field after the point fields has a range that is selective enough for a seek.
    pub has_range: bool,
    /// Whether the index itself excludes documents that cannot match.
    pub leaves_out: bool,
    pub gives_order: bool,
    /// Set if the sort order requires a merge: one scan for each combination of values of the
    /// leading fields.
    exploded: Option<Vec<IndexScan>>,
    /// Whether the scan finds every matching document.
    sound: bool,
    /// Whether all scanned entries belong to matching documents.
    pub covers_filter: bool,
    /// Whether the bounds were widened beyond the filter's, to provide the sort order.
    pub is_widened: bool,
    /// Whether another candidate is known to be at least as good.
    pub is_dominated: bool,
    /// Set if the rows can be built from index entries alone.
    pub covering: Option<Covering>,
}

impl Candidate {
    pub fn new(
        collection: &CollectionEntry,
        index: &Arc<IndexEntry>,
        conjunction: &Conjunction<'_>,
        sort: Option<&SortSpec>,
    ) -> Candidate {
        let bounds = FieldBounds::new(index, conjunction);
        Candidate::of_bounds(collection, index, conjunction, bounds, sort)
    }

    pub(super) fn of_bounds(
        collection: &CollectionEntry,
        index: &Arc<IndexEntry>,
        conjunction: &Conjunction<'_>,
        mut bounds: FieldBounds,
        sort: Option<&SortSpec>,
    ) -> Candidate {
        index_kind::adapt(index, &mut bounds.intervals);
        let has_region = geo_bounds::narrow(index, conjunction, &mut bounds.intervals);
        let keeps_order = |sort: &&SortSpec| {
            !index.multikey
                || index_order::multikey_bounds(collection, index, &bounds.intervals, sort)
                    .is_some_and(|needed| needed == bounds.intervals)
        };
        let sort = sort.filter(keeps_order);
        let mut candidate = Candidate::within(collection, index, conjunction, bounds, sort);
        candidate.sound &= has_region || geo_bounds::geo(index).is_none();
        candidate
    }

    /// A variant of this multikey scan whose bounds are widened so that it provides `sort`; `None`
    /// if that is unnecessary or impossible.
    pub fn widened(
        &self,
        collection: &CollectionEntry,
        conjunction: &Conjunction<'_>,
        sort: &SortSpec,
    ) -> Option<Candidate> {
        let index = &self.scan.index;
        if !index.multikey || self.gives_order {
            return None;
        }
        let bounds = FieldBounds {
            intervals: index_order::multikey_bounds(collection, index, &self.scan.bounds, sort)?,
            patterns: Vec::new(),
            is_exact: false,
        };
        let candidate = Candidate::within(collection, index, conjunction, bounds, Some(sort));
        candidate.gives_order.then_some(Candidate {
            is_widened: true,
            ..candidate
        })
    }

    fn within(
        collection: &CollectionEntry,
        index: &Arc<IndexEntry>,
        conjunction: &Conjunction<'_>,
        bounds: FieldBounds,
        sort: Option<&SortSpec>,
    ) -> Candidate {
        let has_no_strings = |path: &str| {
            let mut fields = index.fields.iter().zip(&bounds.intervals);
            fields.any(|(field, intervals)| {
                field.0.as_str() == path && bounds::exclude_strings(intervals)
            })
        };
        let in_order = index.collation.as_ref() == conjunction.collation
            || index.kind.is_ordered()
                && !index.multikey
                && sort.is_some_and(|sort| {
                    !sort.is_empty() && sort.fields().iter().all(|it| has_no_strings(&it.path))
                });
        let sort = sort.filter(|sort| in_order && !sort.is_by_score());
        let mut scan = checked_scan(collection, index, bounds.intervals, &bounds.patterns);
        let used = &scan.bounds[..scan.seeking_fields];
        let point_fields = used
            .iter()
            .take_while(|intervals| bounds::are_points(intervals))
            .count();
        let single_point_fields = used
            .iter()
            .take_while(|intervals| bounds::is_single_point(intervals))
            .count();
        let has_range = used
            .get(point_fields)
            .is_some_and(|range| bounds::is_selective(range));
        let order =
            sort.and_then(|sort| index_order(&scan, single_point_fields, point_fields, sort));
        let exploded = order
            .filter(|order| order.exploded_fields > 0)
            .and_then(|order| explode(collection, &scan, order, &bounds.patterns));
        let order = order.filter(|order| order.exploded_fields == 0 || exploded.is_some());
        if let Some(order) = order {
            scan.direction = order.direction;
        }
        scan.gives_order = order.is_some() && exploded.is_none();
        if index.kind.is_ordered() && collection.time_series().is_none() {
            // Each range would generate all keys of a document with long keys again.
            scan.checks_long_keys = bounds.is_exact
                && scan.check.is_some()
                && (scan.ranges.len() == 1 || !collection.has_long_keys);
        }
        if !bounds.is_exact && collection.time_series().is_none() {
            add_modulo(&mut scan, conjunction);
        }
        // Whether the scan checks truncated keys exactly. A multikey scan otherwise relies on the
        // filter to recheck their documents, unless it recomputes the full keys.
        let decides_long_keys = || {
            scan.has_whole_keys()
                || scan.gives_order
                || scan.checks_long_keys
                || scan.check.is_none() && !scan.ranges.iter().any(KeyRange::has_long_end)
        };
        // A field that is constant in all entries does not narrow the search.
        let searched = |fields| fields - index_kind::constant_fields(index, fields);
        Candidate {
            unique_key: index.unique && point_fields == index.fields.len(),
            leaves_out: (index.sparse || index.partial.is_some())
                && conjunction.needs(index.fields[0].0.as_str())
                || index_kind::narrows_prefix(index) && (point_fields > 0 || has_range),
            sound: is_sound(index, conjunction) || excludes_omitted(&scan),
            covers_filter: bounds.is_exact
                && match index_kind::has_ambiguous_paths(index) {
                    true => {
                        index_kind::proves_path(index) && (!index.multikey || decides_long_keys())
                    }
                    false => !index.multikey || index.kind.is_ordered() && decides_long_keys(),
                },
            is_widened: false,
            is_dominated: false,
            scan,
            point_fields: searched(point_fields),
            single_point_fields: searched(single_point_fields),
            has_range,
            gives_order: order.is_some() && sort.is_some_and(|sort| !sort.is_empty()),
            exploded,
            covering: None,
        }
    }

    /// Whether the scan is both correct and useful.
    pub fn is_eligible(&self) -> bool {
        self.sound && (self.is_bounded() || self.gives_order || self.leaves_out)
    }

    /// Whether the scan finds every matching document.
    pub fn is_sound(&self) -> bool {
        self.sound
    }

    /// Whether the scan reads only part of the index.
    pub fn is_bounded(&self) -> bool {
        self.point_fields > 0 || self.has_range
    }

    /// Whether the bounds exclude at least some values, as for `$ne`. Such a scan is worthwhile if
    /// most documents have the excluded values.
    pub fn is_exclusion(&self) -> bool {
        let index = &self.scan.index;
        self.sound
            && index.kind.is_ordered()
            && !(index.unique && index.fields.len() == 1 && !index.sparse)
            && !bounds::is_everything(&self.scan.bounds[0])
    }

    /// Ranks two candidates; greater is better. Ties keep the order in which the indexes were
    /// created.
    pub fn compare(&self, other: &Candidate, limited: bool) -> Ordering {
        let rank = |candidate: &Candidate| {
            let order_first = limited && candidate.gives_order;
            (
                candidate.unique_key,
                candidate.point_fields,
                candidate.single_point_fields,
                order_first,
                candidate.has_range,
                candidate.gives_order,
                candidate.leaves_out,
                candidate.covering.is_some(),
                Reverse(candidate.scan.index.fields.len()),
            )
        };
        rank(self).cmp(&rank(other))
    }

    /// Makes this a covered scan if the index has all needed paths, those of the sort if the rows
    /// still have to be sorted, and those of the filter if the bounds do not decide it.
    pub fn covering(mut self, layout: Layout, wanted: &Requirements<'_>) -> Candidate {
        let is_possible = self.exploded.is_none() || self.may_cover_branch(layout);
        if let Some(needed) = wanted.needed.as_ref().filter(|_| is_possible) {
            let sort = wanted.sort.filter(|_| !self.gives_order);
            let filter = (!self.covers_filter).then_some(wanted.filter);
            self.covering = Covering::new(layout, &self.scan, needed, sort, filter);
        }
        self
    }

    /// Whether a union may build rows from the entries of this scan.
    pub fn may_cover_branch(&self, layout: Layout) -> bool {
        self.covers_filter && self.scan.index.has_types() && layout != Layout::TimeSeries
    }

    pub fn into_plan(mut self, wanted: &Requirements<'_>) -> Plan {
        let covers_filter = self.covers_filter;
        let covering = if self.exploded.is_some() {
            self.covering.clone()
        } else {
            self.covering.take()
        };
        let must_sort = wanted.wants_order() && !self.gives_order;
        match self.into_access() {
            Access::Nothing => Plan::nothing(),
            access => Plan {
                access,
                must_sort,
                covers_filter,
                covering,
                rejected: Vec::new(),
            },
        }
    }

    pub fn into_access(self) -> Access {
        if self.scan.bounds.iter().any(Vec::is_empty) {
            return Access::Nothing;
        }
        match self.exploded {
            Some(branches) => Access::Union(UnionScan {
                are_exact: vec![self.covers_filter; branches.len()],
                coverings: self
                    .covering
                    .map_or_else(Vec::new, |it| vec![Some(it); branches.len()]),
                branches,
                merge: true,
            }),
            None => Access::Index(self.scan),
        }
    }
}

/// A cheap precheck: false only if [`Candidate::is_eligible`] would be false.
pub(crate) fn may_be_eligible(
    index: &IndexEntry,
    conjunction: &Conjunction<'_>,
    sort: Option<&SortSpec>,
) -> bool {
    let Some((first, _)) = index.fields.first() else {
        return true;
    };
    let mut sorted = sort.iter().flat_map(|sort| sort.fields());
    index.sparse
        || index.partial.is_some() && conjunction.needs(first.as_str())
        || !index.kind.is_ordered()
        || conjunction
            .bounds
            .iter()
            .any(|it| it.path == first.as_str())
        || sorted.any(|field| field.path == first.as_str())
}

/// Whether `index` contains every matching document. A sparse or partial index may be used only if
/// the documents that it omits cannot match.
pub(crate) fn is_sound(index: &IndexEntry, conjunction: &Conjunction<'_>) -> bool {
    if let Some(partial) = &index.partial {
        return conjunction.implies_partial_filter(partial);
    }
    let mut fields = index.fields.iter();
    !index.sparse || fields.any(|(path, _)| conjunction.needs(path.as_str()))
}

/// Whether the bounds exclude every document that a sparse index omits, whose keys would all be null.
/// That needs a path without arrays: `{a: [1]}` matches `{"a.b": {$ne: null}}`. An index records the
/// arrays of the documents that it omits as sparse too.
fn excludes_omitted(scan: &IndexScan) -> bool {
    let index = &scan.index;
    let mut fields = index.fields.iter().zip(&scan.bounds);
    index.kind.is_ordered()
        && index.partial.is_none()
        && fields.any(|((path, _), intervals)| {
            !path.has_positions()
                && !index.may_hold_arrays(path.as_str())
                && !intervals.iter().any(|it| it.contains(RawBsonRef::Null))
        })
}

/// A full index scan.
pub(crate) fn whole(collection: &CollectionEntry, index: &Arc<IndexEntry>) -> IndexScan {
    let bounds = index.fields.iter().map(|_| bounds::everything()).collect();
    index_scan(collection, index, bounds)
}

pub(crate) fn index_scan(
    collection: &CollectionEntry,
    index: &Arc<IndexEntry>,
    bounds: Vec<Vec<Interval>>,
) -> IndexScan {
    let fields: Vec<(Direction, &[Interval])> = index
        .fields
        .iter()
        .zip(&bounds)
        .map(|((_, direction), intervals)| (*direction, intervals.as_slice()))
        .collect();
    let prefix = if index.is_id() {
        keyspace::documents_prefix(collection.id)
    } else {
        keyspace::index_prefix(index.id)
    };
    // Keys of a unique text index have a suffix after the term.
    let is_whole = index.unique && index.kind.is_ordered();
    let (ranges, seeking_fields) = bounds::key_ranges(&prefix, &fields, is_whole);
    IndexScan {
        collection_id: collection.id,
        has_key_limits: false,
        gives_order: false,
        checks_long_keys: false,
        index: Arc::clone(index),
        check: KeyCheck::new(&fields, seeking_fields),
        bounds,
        ranges,
        direction: ScanDirection::Forward,
        seeking_fields,
        near: None,
    }
}

fn checked_scan(
    collection: &CollectionEntry,
    index: &Arc<IndexEntry>,
    bounds: Vec<Vec<Interval>>,
    patterns: &[(usize, KeyPattern)],
) -> IndexScan {
    let mut scan = index_scan(collection, index, bounds);
    for (position, pattern) in patterns {
        let check = scan.check.get_or_insert_with(KeyCheck::default);
        check.add_pattern(index, *position, pattern.clone());
    }
    scan
}

/// Lets `scan` test a `$mod` on the keys of a field without arrays.
fn add_modulo(scan: &mut IndexScan, conjunction: &Conjunction<'_>) {
    let index = &scan.index;
    let found = conjunction.bounds.iter().find_map(|bounds| {
        let modulo = bounds.modulo?;
        let position = index
            .fields
            .iter()
            .position(|it| it.0.as_str() == bounds.path)?;
        let is_testable = index_kind::has_values(index, position)
            && !index.is_id()
            && !index.may_hold_arrays(&bounds.path)
            && !index.fields[position].0.has_positions()
            && !bounds::are_points(&scan.bounds[position]);
        // A scan with a key check fetches on one thread, so it has to rule out most documents.
        let is_selective = (-64..64)
            .filter(|it| modulo.holds_for(bson::RawBsonRef::Int32(*it)))
            .count()
            < 16;
        (is_testable && is_selective).then_some((position, modulo))
    });
    if let Some((position, modulo)) = found {
        scan.check
            .get_or_insert_default()
            .set_modulo(index, position, modulo);
    }
}

/// The direction in which `scan` provides `sort`, regardless of its bounds; `None` if it cannot.
pub(crate) fn order_of(scan: &IndexScan, sort: &SortSpec) -> Option<ScanDirection> {
    let order =
        index_order(scan, 0, 0, sort).filter(|_| !index_order::sorts_by_arrays(&scan.index, sort));
    order.map(|order| order.direction)
}

/// A scan for every combination of the values of the leading fields; `None` if that would be too
/// many.
fn explode(
    collection: &CollectionEntry,
    scan: &IndexScan,
    order: IndexOrder,
    patterns: &[(usize, KeyPattern)],
) -> Option<Vec<IndexScan>> {
    let mut combinations: Vec<Vec<Interval>> = vec![Vec::new()];
    for intervals in &scan.bounds[..order.exploded_fields] {
        if combinations.len() * intervals.len() > EXPLODED_SCANS_MAX {
            return None;
        }
        let extended = combinations.iter().flat_map(|combination| {
            intervals.iter().map(move |interval| {
                let mut longer = combination.clone();
                longer.push(interval.clone());
                longer
            })
        });
        combinations = extended.collect();
    }
    let rest = &scan.bounds[order.exploded_fields..];
    let scans = combinations.into_iter().map(|combination| {
        let mut bounds: Vec<Vec<Interval>> = combination.into_iter().map(|one| vec![one]).collect();
        bounds.extend_from_slice(rest);
        IndexScan {
            direction: order.direction,
            gives_order: true,
            ..checked_scan(collection, &scan.index, bounds, patterns)
        }
    });
    Some(scans.collect())
}

/// Marks each candidate that is dominated by a higher-ranked one.
pub(super) fn mark_dominated(candidates: &mut [Candidate]) {
    for position in 1..candidates.len() {
        let (better, rest) = candidates.split_at_mut(position);
        let this = &mut rest[0];
        this.is_dominated = better.iter().any(|better| {
            (better.gives_order || !this.gives_order) && dominates(&better.scan, &this.scan)
        });
    }
}

/// Whether `scan` bounds every field that `other` bounds, at least as narrowly, and by seeking
/// wherever `other` seeks.
pub(super) fn dominates(scan: &IndexScan, other: &IndexScan) -> bool {
    let index = &other.index;
    let is_complete = index.kind.is_ordered() && !index.sparse && index.partial.is_none();
    let mut fields = index.fields.iter().zip(&other.bounds).enumerate();
    (is_complete || index.id == scan.index.id && index.key == scan.index.key)
        && fields.all(|(other_position, ((path, _), wider))| {
            let position = scan.index.fields.iter().position(|(own, _)| own == path);
            bounds::is_everything(wider)
                || position.is_some_and(|position| {
                    let own = &scan.bounds[position];
                    (position < scan.seeking_fields || other_position >= other.seeking_fields)
                        && (own == wider || bounds::intersect(own, wider) == *own)
                })
        })
}
