//! Reads only the first or last document of each group from an index (`DISTINCT_SCAN`), for a
//! `$group` that needs only those documents ([`GroupEnds`]).
//!
//! A *run* is a sequence of entries that agree in the index fields up to the last group key. It
//! lies within one group, so the ends of all runs include the ends of all groups. The `$group`
//! stage runs unchanged on these documents. Conditions that the index bounds do not cover are
//! tested on the documents, from the end of a run inward.

use std::sync::Arc;

use bson::RawBsonRef;
use document::key_encoding::{self, Direction};
use query_language::aggregation::{GroupEnd, GroupEnds};
use state_machine::catalog::IndexEntry;
use state_machine::{EntryTest, ReadableState, Slice, keyspace};

use crate::cursor::FindRows;
use crate::error::QueryError;
use crate::find::PlannedFind;
use crate::plan::bounds::{self, KeyRange};
use crate::plan::{Access, IndexScan, index_kind};
use crate::planner::candidate;
use crate::planner::index_filters::IndexFilters;
use crate::request::ScanDirection;
use crate::row::Row;
use crate::scan::fetch::Fetcher;
use crate::scan::range::RangeScan;
use crate::scan::step::ScanCounts;

/// Stepping over this many entries costs about as much as a seek.
const STEPS_MAX: u32 = 64;
/// The number of entries to step over before seeking, unless the previous run was short. It is
/// lower than `STEPS_MAX` because a long run is likely to be followed by another long run.
const PROBE_STEPS_MAX: u32 = 24;
/// After a run that was too long to step over, the next runs are skipped by seeking immediately.
/// The number of such runs grows exponentially, up to this limit, while runs stay long.
const DIRECT_SEEKS_MAX: u32 = 256;
/// Visited entries between two interrupt checks.
const VISITS_PER_CHECK: u64 = 16;

/// An index scan that returns only the entries that a `$group` needs.
#[derive(Debug, Clone)]
pub(crate) struct GroupScan {
    /// The underlying scan. Runs are visited in its direction.
    pub scan: IndexScan,
    /// The number of leading index fields that define a run.
    run_fields: usize,
    /// Whether the last entry of each run, in scan order, is needed as well as the first.
    needs_both_ends: bool,
    /// Whether null and missing keys form different groups. The index stores both as null, so runs
    /// with a null key are then read in full.
    separates_missing: bool,
}

impl GroupScan {
    /// Returns a group scan if the plan scans a suitable index in the `$group`'s input order, or if
    /// the plan reads the whole collection and some index begins with the group keys.
    pub fn of(planned: &PlannedFind, group: &GroupEnds) -> Option<GroupScan> {
        let find = &planned.find;
        if planned.plan.must_sort
            || find.skip > 0
            || find.limit.is_some()
            || group.ends.iter().any(|end| end.is_extreme)
        {
            return None;
        }
        let collection = planned.collection.as_ref()?;
        let is_suitable = |index: &IndexEntry| {
            (index.kind.is_ordered() || index_kind::proves_path(index))
                && !index.is_id()
                // Otherwise a document could be fetched for each of its entries.
                && (!has_several_entries(index) || planned.plan.covers_filter && !group.separates_missing)
                && index.collation == find.collation
                && !index.fields.iter().any(|(path, _)| path.has_positions())
        };
        match &planned.plan.access {
            _ if collection.time_series().is_some() => None,
            Access::Index(scan) if is_suitable(&scan.index) => GroupScan::over(scan.clone(), group),
            Access::Collection(_) if find.filter.is_always_true() && find.hint.is_none() => {
                let allowed = IndexFilters::allowed(collection, find.shape());
                let uses_input_order = group.ends.iter().any(|end| end.sort_by.is_none());
                let is_first = |end: &GroupEnd| !end.is_last && end.sort_by.is_none();
                // As in MongoDB, index order may replace collection order only for a single group
                // key with only `$first` accumulators. An index on that key alone is allowed for
                // any accumulator, because it keeps each group in collection order.
                let may_give_order = |index: &IndexEntry| {
                    group.keys.len() == 1
                        && !index.multikey
                        && (index.fields.len() == 1 || group.ends.iter().all(is_first))
                };
                let indexes = collection.ready_indexes().filter(|index| {
                    is_suitable(index)
                        && !(index.hidden || index.sparse || index.partial.is_some())
                        && allowed.as_ref().is_none_or(|ids| ids.contains(&index.id))
                        && (!uses_input_order || may_give_order(index))
                });
                let scans = indexes
                    .filter_map(|it| GroupScan::over(candidate::whole(collection, it), group));
                scans
                    .filter(|it| it.run_fields <= group.keys.len())
                    .min_by_key(|it| (it.scan.index.multikey, it.scan.index.fields.len()))
            }
            _ => None,
        }
    }

    fn over(mut scan: IndexScan, group: &GroupEnds) -> Option<GroupScan> {
        let fields = &scan.index.fields;
        let mut run_fields = 0;
        for key in &group.keys {
            let position = fields.iter().position(|(path, _)| path.as_str() == key)?;
            run_fields = run_fields.max(position + 1);
        }
        let has_runs_of_one = scan.index.unique && run_fields == fields.len();
        if has_runs_of_one || scan.ranges.iter().any(KeyRange::has_long_end) {
            return None;
        }
        let are_last = group.ends.iter().map(|end| is_last(&scan, run_fields, end));
        let are_last: Vec<bool> = are_last.collect::<Option<_>>()?;
        // A document takes the place of its first entry, so a run's last entry may not be its last document.
        if has_several_entries(&scan.index)
            && (are_last.contains(&true) || depends_on_arrays(&scan, run_fields, group))
        {
            return None;
        }
        let runs_are_groups = !group.separates_missing
            && (0..run_fields).all(|field| {
                is_fixed(&scan, field) || group.keys.iter().any(|it| it == fields[field].0.as_str())
            });
        let mut needs_both_ends = are_last.contains(&true);
        if needs_both_ends && runs_are_groups && !are_last.contains(&false) {
            scan.direction = reversed(scan.direction);
            needs_both_ends = false;
        }
        Some(GroupScan {
            scan,
            run_fields,
            needs_both_ends,
            separates_missing: group.separates_missing,
        })
    }

    /// Starts the group scan instead of `planned`, the find that it was derived from.
    pub fn rows(self, planned: PlannedFind, state: &dyn ReadableState) -> GroupRows {
        let index_end = keyspace::index_prefix(self.scan.index.id);
        let spans = self.scan.ranges.iter().map(|range| match range {
            KeyRange::Point(key) => (key.clone(), end_of(key)),
            KeyRange::Span(from, to) => (
                from.clone(),
                to.clone().unwrap_or_else(|| end_of(&index_end)),
            ),
        });
        let whole = (index_end.to_vec(), end_of(&index_end));
        GroupRows {
            walk: Walk::new(spans.collect(), whole, self.scan.direction),
            state: state.pin(),
            plan: self,
            planned: Some(planned),
            all_rows: None,
            fetcher: Fetcher::default(),
            finished_run: None,
            direct_seeks: 0,
            backoff: 1,
            steps_max: PROBE_STEPS_MAX,
            visits: 0,
            counts: ScanCounts::default(),
        }
    }
}

/// Whether a document may have several entries. In a wildcard form, arrays at other paths add none.
fn has_several_entries(index: &IndexEntry) -> bool {
    index.multikey
        && (index.kind.is_ordered()
            || (0..index.fields.len()).any(|it| index_kind::is_multikey(index, it)))
}

/// Whether the entries of one document may differ in their run, or in a field that the `$group` reads
/// from the order of the index.
fn depends_on_arrays(scan: &IndexScan, run_fields: usize, group: &GroupEnds) -> bool {
    let varying = (0..run_fields).filter(|it| !is_fixed(scan, *it));
    let sorted = group.ends.iter().flat_map(|it| it.sort_by.iter().flatten());
    varying
        .map(|it| scan.index.fields[it].0.as_str())
        .chain(group.keys.iter().map(String::as_str))
        .chain(sorted.map(|it| it.0.as_str()))
        .any(|it| scan.index.may_hold_arrays(it))
}

fn is_fixed(scan: &IndexScan, field: usize) -> bool {
    !scan.has_key_limits && bounds::is_single_point(&scan.bounds[field])
}

/// Whether `end` is the last entry of a run in the direction of the scan; `None` if the index does
/// not have the order that `end` asks for.
fn is_last(scan: &IndexScan, run_fields: usize, end: &GroupEnd) -> Option<bool> {
    let Some(sort_by) = &end.sort_by else {
        return Some(end.is_last);
    };
    let fields = scan.index.fields.iter().enumerate();
    let (constant, varying): (Vec<_>, Vec<_>) =
        fields.partition(|(field, _)| *field < run_fields || is_fixed(scan, *field));
    let is_constant = |path: &str| constant.iter().any(|(_, it)| it.0.as_str() == path);
    let mut varying = varying.into_iter().map(|(_, field)| field);
    let mut is_reversed = None;
    for (path, direction) in sort_by.iter().filter(|(path, _)| !is_constant(path)) {
        let (_, indexed) = varying.next().filter(|(it, _)| it.as_str() == path)?;
        let opposes = (indexed == direction) != (scan.direction == ScanDirection::Forward);
        if *is_reversed.get_or_insert(opposes) != opposes {
            return None;
        }
    }
    Some(end.is_last != is_reversed.unwrap_or(false))
}

fn reversed(direction: ScanDirection) -> ScanDirection {
    match direction {
        ScanDirection::Forward => ScanDirection::Backward,
        ScanDirection::Backward => ScanDirection::Forward,
    }
}

fn end_of(prefix: &[u8]) -> Vec<u8> {
    bounds::end_of(prefix).expect("the key space byte is not 0xff")
}

/// A running [`GroupScan`]. It cannot be suspended, because `$group` reads all rows before it
/// returns a result.
pub(crate) struct GroupRows {
    plan: GroupScan,
    /// The original find; `None` once `all_rows` has started or the scan has ended.
    planned: Option<PlannedFind>,
    /// The fallback: the ordinary plan, run from its beginning once a truncated entry is found. The
    /// index does not keep truncated entries in order, so they cannot be divided into runs.
    all_rows: Option<FindRows>,
    state: Arc<dyn ReadableState>,
    walk: Walk,
    fetcher: Fetcher,
    /// The key of the entry that was returned last, and the length of its run's prefix.
    finished_run: Option<(Slice, usize)>,
    /// The number of upcoming runs to skip with an immediate seek.
    direct_seeks: u32,
    backoff: u32,
    steps_max: u32,
    /// The number of entries examined, excluding those stepped over to skip a run.
    visits: u64,
    counts: ScanCounts,
}

/// The result of examining one index entry.
enum Visit {
    Match(Row),
    Mismatch,
    Shortened,
}

impl GroupRows {
    /// The scan statistics so far.
    pub fn counts(&self) -> ScanCounts {
        let mut counts = self.counts;
        if let Some(more) = self.all_rows.as_ref().map(FindRows::counts) {
            counts.keys += more.keys;
            counts.documents += more.documents;
            counts.matched += more.matched;
        }
        counts
    }

    /// The next document that the `$group` needs.
    pub fn next_row(&mut self) -> Result<Option<Row>, QueryError> {
        if let Some(planned) = self.planned.take() {
            let before = self.counts;
            let visit = self.next_end(&planned);
            let (keys, documents) = (self.counts.keys, self.counts.documents);
            let interrupt = &planned.find.interrupt;
            interrupt.examined(keys - before.keys, documents - before.documents);
            match visit? {
                Some(Visit::Match(row)) => {
                    self.planned = Some(planned);
                    return Ok(Some(row));
                }
                Some(Visit::Shortened) => self.all_rows = Some(planned.rows(&*self.state)),
                Some(Visit::Mismatch) | None => {}
            }
        }
        self.all_rows.as_mut().map_or(Ok(None), FindRows::next_row)
    }

    fn next_end(&mut self, planned: &PlannedFind) -> Result<Option<Visit>, QueryError> {
        if let Some((key, prefix_bytes)) = self.finished_run.take() {
            let prefix = &key[..prefix_bytes];
            let last = self.skip_run(prefix)?;
            if self.plan.needs_both_ends {
                match self.far_end(&key, prefix, last, planned)? {
                    Visit::Mismatch => {}
                    visit => return Ok(Some(visit)),
                }
            }
        }
        while let Some((key, value)) = self.walk.next(&*self.state)? {
            self.count_key(planned)?;
            let visit = self.visit(&key, &value, planned)?;
            match visit {
                Visit::Mismatch => continue,
                Visit::Match(_) => self.finished_run = self.run_prefix(&key).map(|it| (key, it)),
                Visit::Shortened => {}
            }
            return Ok(Some(visit));
        }
        Ok(None)
    }

    /// Skips the rest of a run, by stepping or by seeking.
    fn skip_run(&mut self, prefix: &[u8]) -> Result<Skipped, QueryError> {
        if self.direct_seeks > 0 {
            self.direct_seeks -= 1;
        } else {
            let mut last = None;
            let (mut steps, steps_max) =
                (0, std::mem::replace(&mut self.steps_max, PROBE_STEPS_MAX));
            while steps < steps_max {
                let before = steps;
                let entry = self.walk.next_where(&*self.state, &mut |key, _| {
                    let is_in_run = key.starts_with(prefix);
                    steps += u32::from(is_in_run);
                    !is_in_run || steps == steps_max || self.plan.needs_both_ends
                })?;
                self.counts.keys += u64::from(steps - before);
                match entry {
                    Some(entry) if entry.0.starts_with(prefix) => last = Some(entry),
                    following => {
                        self.walk.ahead = following;
                        (self.backoff, self.steps_max) = (1, STEPS_MAX);
                        return Ok(Skipped::Stepped(last));
                    }
                }
            }
            self.direct_seeks = self.backoff;
            self.backoff = (4 * self.backoff).min(DIRECT_SEEKS_MAX);
        }
        self.walk.seek_past(prefix);
        Ok(Skipped::Sought)
    }

    /// Finds the last match of the run whose first match has the key `first`. Returns `Mismatch` if
    /// the run has no other match.
    fn far_end(
        &mut self,
        first: &[u8],
        prefix: &[u8],
        skipped: Skipped,
        planned: &PlannedFind,
    ) -> Result<Visit, QueryError> {
        match skipped {
            Skipped::Stepped(None) => return Ok(Visit::Mismatch),
            Skipped::Stepped(Some((key, value))) => match self.visit(&key, &value, planned)? {
                Visit::Mismatch => {}
                visit => return Ok(visit),
            },
            Skipped::Sought => {}
        }
        let rest = match self.walk.direction {
            ScanDirection::Forward => ([first, &[0]].concat(), end_of(prefix)),
            ScanDirection::Backward => (prefix.to_vec(), first.to_vec()),
        };
        let spans = Arc::clone(&self.walk.spans);
        let mut inward = Walk::new(spans, rest, reversed(self.walk.direction));
        while let Some((key, value)) = inward.next(&*self.state)? {
            self.count_key(planned)?;
            match self.visit(&key, &value, planned)? {
                Visit::Mismatch => {}
                visit => return Ok(visit),
            }
        }
        Ok(Visit::Mismatch)
    }

    fn count_key(&mut self, planned: &PlannedFind) -> Result<(), QueryError> {
        self.counts.keys += 1;
        self.visits += 1;
        if self.visits.is_multiple_of(VISITS_PER_CHECK)
            && let Some(reason) = planned.find.interrupt.reason()
        {
            return Err(QueryError::Interrupted(reason));
        }
        Ok(())
    }

    fn visit(
        &mut self,
        key: &[u8],
        value: &[u8],
        planned: &PlannedFind,
    ) -> Result<Visit, QueryError> {
        let scan = &self.plan.scan;
        let Some(parts) = keyspace::index_entry_parts(scan.index.unique, key, value) else {
            return Ok(Visit::Mismatch);
        };
        if keyspace::is_long(parts.fields) {
            return Ok(Visit::Shortened);
        }
        if let Some(check) = &scan.check
            && !check.passes(parts.fields)?
        {
            return Ok(Visit::Mismatch);
        }
        let covering = planned.plan.covering.as_ref();
        if let Some(row) = covering.and_then(|covering| covering.untested_row(key, value)) {
            if !planned.plan.covers_filter && !planned.find.filter.try_matches(&row)? {
                return Ok(Visit::Mismatch);
            }
            self.counts.matched += 1;
            return Ok(Visit::Match(row.into()));
        }
        let Some(document) = self
            .fetcher
            .fetch(&*self.state, scan.collection_id, parts.id)?
        else {
            return Ok(Visit::Mismatch);
        };
        self.counts.documents += 1;
        let row = Row::stored(document)?;
        if !planned.find.filter.try_matches(&row)? {
            return Ok(Visit::Mismatch);
        }
        self.counts.matched += 1;
        Ok(Visit::Match(row))
    }

    /// The length of the prefix that `key` shares with its run; `None` if the run is read whole.
    fn run_prefix(&self, key: &[u8]) -> Option<usize> {
        let mut length = keyspace::PREFIX_BYTES;
        for (_, direction) in &self.plan.scan.index.fields[..self.plan.run_fields] {
            let field = &key[length..];
            if self.plan.separates_missing && is_null(field, *direction) {
                return None;
            }
            length += key_encoding::skip(field, *direction)?;
        }
        Some(length)
    }
}

fn is_null(field: &[u8], direction: Direction) -> bool {
    let mut null = Vec::new();
    key_encoding::encode(RawBsonRef::Null, direction, &mut null);
    field.starts_with(&null)
}

/// How the rest of a run was skipped.
enum Skipped {
    /// By stepping over each entry. Holds the run's last entry, if both ends are needed.
    Stepped(Option<(Slice, Slice)>),
    Sought,
}

/// A half-open key range: inclusive start, exclusive end.
type Span = (Vec<u8>, Vec<u8>);

/// An iterator over the entries that lie both in one of `spans` and in `window`. The window shrinks
/// as entries are read.
struct Walk {
    /// Ascending and disjoint.
    spans: Arc<[Span]>,
    window: Span,
    direction: ScanDirection,
    /// The open range scan, and the position of its span in `spans`.
    current: Option<(RangeScan, usize)>,
    /// An entry that was read and put back.
    ahead: Option<(Slice, Slice)>,
}

impl Walk {
    fn new(spans: Arc<[Span]>, window: Span, direction: ScanDirection) -> Walk {
        Walk {
            spans,
            window,
            direction,
            current: None,
            ahead: None,
        }
    }

    fn next(&mut self, state: &dyn ReadableState) -> Result<Option<(Slice, Slice)>, QueryError> {
        self.next_where(state, &mut |_, _| true)
    }

    fn next_where(
        &mut self,
        state: &dyn ReadableState,
        is_wanted: EntryTest<'_>,
    ) -> Result<Option<(Slice, Slice)>, QueryError> {
        if let Some(entry) = self
            .ahead
            .take()
            .filter(|(key, value)| is_wanted(key, value))
        {
            return Ok(Some(entry));
        }
        loop {
            if self.current.is_none() {
                self.current = self.open(state);
            }
            let Some((entries, span)) = &mut self.current else {
                return Ok(None);
            };
            if let Some(entry) = entries.next_where(state, is_wanted)? {
                return Ok(Some(entry));
            }
            let (from, to) = &self.spans[*span];
            match self.direction {
                ScanDirection::Forward => self.window.0.clone_from(to),
                ScanDirection::Backward => self.window.1.clone_from(from),
            }
            self.current = None;
        }
    }

    fn open(&self, state: &dyn ReadableState) -> Option<(RangeScan, usize)> {
        let (lower, upper) = &self.window;
        let first = self.spans.partition_point(|(_, to)| to <= lower);
        let end = self.spans.partition_point(|(from, _)| from < upper);
        let clipped = |span: usize| {
            let (from, to) = &self.spans[span];
            let (from, to) = (from.max(lower), to.min(upper));
            let scan = || RangeScan::new(state, from.clone(), Some(to.clone()), self.direction);
            (from < to).then(|| (scan(), span))
        };
        match self.direction {
            ScanDirection::Forward => (first..end).find_map(clipped),
            ScanDirection::Backward => (first..end).rev().find_map(clipped),
        }
    }

    /// Skips the keys that begin with `prefix`.
    fn seek_past(&mut self, prefix: &[u8]) {
        self.current = None;
        match self.direction {
            ScanDirection::Forward => self.window.0 = end_of(prefix),
            ScanDirection::Backward => prefix.clone_into(&mut self.window.1),
        }
    }
}
