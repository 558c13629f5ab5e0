//! `distinct`: reads the documents, or one entry per value of an index that begins with the path.
//! If a value cannot be decoded from its entry, the document is fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bson::{RawArrayBuf, RawBsonRef, RawDocument};
use document::collation::collated;
use document::key_encoding::{self, Direction, ValueType};
use document::path::{LeafArrays, Path};
use document::{Collation, DocumentError, raw};
use query_language::Context;
use state_machine::catalog::{IndexEntry, StoredTypes};
use state_machine::limits::{DOCUMENT_BYTES_MAX, KEY_BYTES_MAX};
use state_machine::{ReadableState, keyspace};

use crate::error::QueryError;
use crate::find::{PlannedFind, parse_find, with_default_collation};
use crate::find_entry::find;
use crate::interrupt::Interrupt;
use crate::plan::bounds::{self, KeyRange};
use crate::plan::{Access, IndexScan, index_kind};
use crate::planner::candidate;
use crate::request::{DistinctRequest, FindRequest};
use crate::row::Row;
use crate::scan::parallel::Preparation;
use crate::scan::step::ScanCounts;

/// The distinct values at a path, sorted. Array elements count individually; a missing field yields
/// no value, unless a hinted index stores it as null. Fails if the values exceed the document size
/// limit.
pub fn distinct(
    state: &dyn ReadableState,
    request: DistinctRequest,
) -> Result<RawArrayBuf, QueryError> {
    let path = Path::parse(request.key.as_str());
    if state.catalog().is_view(&request.namespace) {
        let context = with_default_collation(state, &request.namespace, request.context.clone());
        let key = request.key.clone();
        return distinct_of(find(state, request.into_find())?, &key, &context);
    }
    let planned = parse_find(state, request.into_find())?;
    let planned = planned.for_distinct(&path).plan(state)?;
    let scan = DistinctScan::of(&planned, &path);
    let planned = match &scan {
        Some(scan) => planned.announced_for_distinct(&scan.0),
        None => planned.announced_for_values(),
    };
    Ok(distinct_values(state, planned, scan, &path)?.0.in_order())
}

/// [`distinct`] over rows that are already filtered.
pub fn distinct_of(
    rows: impl Iterator<Item = Result<Row, QueryError>>,
    key: &str,
    context: &Context,
) -> Result<RawArrayBuf, QueryError> {
    let (path, mut values) = (Path::parse(key), Values::new(context.collation().cloned()));
    for row in rows {
        values.add_all(&row?, &path)?;
    }
    Ok(values.in_order())
}

/// Returns the values and the scan statistics. `scan` is set if a distinct scan is possible.
pub(crate) fn distinct_values(
    state: &dyn ReadableState,
    planned: PlannedFind,
    scan: Option<DistinctScan>,
    path: &Path,
) -> Result<(Values, ScanCounts), QueryError> {
    let mut values = Values::new(planned.find.collation.clone());
    values.missing_is_null = reads_hinted_keys(&planned, path);
    if let Some(scan) = scan {
        let mut skipping = SkippingScan {
            state,
            interrupt: planned.find.interrupt.clone(),
            collection_id: planned.collection.as_ref().map_or(0, |found| found.id),
            counts: ScanCounts::default(),
            read_for_long_keys: BTreeSet::new(),
        };
        let outcome = skipping.run(&scan.0, path, &mut values);
        let ScanCounts {
            keys, documents, ..
        } = skipping.counts;
        skipping.interrupt.examined(keys, documents);
        outcome?;
        return Ok((values, skipping.counts));
    }
    let mut rows = planned.rows(state);
    rows.prepare_with(|| Preparation::for_fields(path.components().take(1)));
    for row in rows.by_ref() {
        values.add_all(&row?, path)?;
    }
    let counts = rows.counts();
    Ok((values, counts))
}

/// Whether MongoDB would take the values from the keys of the hinted index, where a missing field
/// is stored as null. MongoDB also does so without a hint. This server does not, because the result
/// would then depend on which plan is chosen.
fn reads_hinted_keys(planned: &PlannedFind, path: &Path) -> bool {
    let Access::Index(scan) = &planned.plan.access else {
        return false;
    };
    let index = &scan.index;
    let Some(position) = position_of(index, path) else {
        return false;
    };
    let is_covered = if planned.find.filter_document.is_empty() {
        position == 0 && planned.find.collation.is_none() && index.partial.is_none()
    } else if planned.find.filter.is_always_true() {
        position == 0 && !index.may_hold_arrays(path.as_str())
    } else {
        // MongoDB fetches the documents if a bound is null, so such a scan is not covered.
        let mut intervals = scan.bounds.iter().flatten();
        planned.plan.covers_filter
            && !index.may_hold_arrays(path.as_str())
            && scan.bounds[0] != bounds::everything()
            && !intervals.any(|it| it.as_point() == Some(RawBsonRef::Null))
    };
    // The keys of an index with a collation do not hold the strings themselves.
    let has_values = index.kind.is_ordered() && !index.sparse && index.collation.is_none();
    planned.find.hint.is_some() && has_values && is_covered
}

/// An index scan that examines one entry per value.
pub(crate) struct DistinctScan(pub(crate) IndexScan);

impl DistinctScan {
    /// Returns a distinct scan if the plan already scans an index that contains `path` and needs no
    /// key check, or if there is no filter and some index begins with `path`.
    pub(crate) fn of(planned: &PlannedFind, path: &Path) -> Option<DistinctScan> {
        let position_in = |index: &IndexEntry| {
            let has_values = !index.is_id()
                && !path.has_positions()
                && index.collation == planned.find.collation;
            // Entries per series lack the time field.
            let has_time = index.per_series.as_ref().is_some_and(|it| it.has_time);
            let stored_fields = index.fields.len() - usize::from(has_time);
            position_of(index, path).filter(|it| {
                has_values && *it < stored_fields && index_kind::has_values(index, *it)
            })
        };
        let begins_with_path = |index: &IndexEntry| position_in(index) == Some(0);
        let plan = planned.plan.on_indexes();
        match &plan.access {
            Access::Index(scan) => {
                // Arrays rule this out: a matching document's array may also have values outside
                // the index bounds, which the scan would miss.
                let is_possible = plan.covers_filter
                    && scan
                        .time_field()
                        .is_none_or(|it| bounds::is_everything(it.1))
                    && !scan.index.may_hold_arrays(path.as_str())
                    && position_in(&scan.index).is_some()
                    && scan.check.is_none()
                    && !scan.ranges.iter().any(KeyRange::has_long_end);
                is_possible.then(|| DistinctScan(scan.clone()))
            }
            Access::Collection(_) | Access::Series(_)
                if planned.find.filter.is_always_true() && planned.find.hint.is_none() =>
            {
                let collection = planned.collection.as_ref()?;
                let index = collection.ready_indexes().find(|index| {
                    begins_with_path(index) && !index.hidden && index.partial.is_none()
                })?;
                Some(DistinctScan(candidate::whole(collection, index)))
            }
            _ => None,
        }
    }
}

fn position_of(index: &IndexEntry, path: &Path) -> Option<usize> {
    index.fields.iter().position(|(field, _)| field == path)
}

/// Which values of a path the entries of an index can restore.
#[derive(Clone, Copy)]
enum Decoding {
    Nothing,
    /// The entries store the type of the only value, or no types at all.
    OnlyValue,
    /// The path may hold arrays, so the stored type tells at most whether there is a symbol.
    Members {
        knows_symbols: bool,
    },
}

impl Decoding {
    fn of(index: &IndexEntry, path: &Path) -> Decoding {
        // A wildcard index does not distinguish a symbol from a string.
        if !index.kind.is_ordered() || index.collation.is_some() {
            Decoding::Nothing
        } else if !index.may_hold_arrays(path.as_str()) {
            Decoding::OnlyValue
        } else if index.per_series.is_some() {
            Decoding::Nothing
        } else {
            let knows_symbols = index.types == StoredTypes::ValuesAndArrays;
            Decoding::Members { knows_symbols }
        }
    }

    /// Like [`key_encoding::decode`].
    fn decode<'a>(
        self,
        key: &'a [u8],
        direction: Direction,
        value_type: Option<ValueType>,
        buffer: &'a mut Vec<u8>,
    ) -> Option<Option<RawBsonRef<'a>>> {
        match self {
            Decoding::Nothing => None,
            Decoding::OnlyValue => key_encoding::decode(key, direction, value_type, buffer),
            Decoding::Members { knows_symbols } => {
                let may_be_symbol = !knows_symbols || value_type == Some(ValueType::Opaque);
                key_encoding::decode(key, direction, None, buffer).filter(|value| {
                    !(may_be_symbol && matches!(value, Some(RawBsonRef::String(_))))
                })
            }
        }
    }
}

/// Duplicate entries that the scan steps over before it seeks past their value.
const STEPS_BEFORE_SEEK: u32 = 16;

struct SkippingScan<'a> {
    state: &'a dyn ReadableState,
    interrupt: Interrupt,
    collection_id: u32,
    counts: ScanCounts,
    /// The ids of the documents already fetched for a truncated entry of a multikey index. A
    /// truncated entry cannot be compared with the values found so far, so without this set a
    /// document would be fetched for each of possibly thousands of entries.
    read_for_long_keys: BTreeSet<Vec<u8>>,
}

impl SkippingScan<'_> {
    fn run(
        &mut self,
        scan: &IndexScan,
        path: &Path,
        values: &mut Values,
    ) -> Result<(), QueryError> {
        let of_series = scan.series_ranges();
        for range in of_series.as_ref().map_or(&scan.ranges, |it| &it.0) {
            let (from, to) = match range {
                KeyRange::Point(key) => (key.clone(), bounds::end_of(key)),
                KeyRange::Span(from, to) => (from.clone(), to.clone()),
            };
            let mut next = Some(from);
            while let Some(from) = next.filter(|from| to.as_ref().is_none_or(|to| from < to)) {
                next = self.run_from(scan, &from, to.as_deref(), path, values)?;
            }
        }
        Ok(())
    }

    /// Adds the values of the series with this key prefix. One measurement has them all, except
    /// that the series of null also holds the measurements without a meta field.
    fn add_series(
        &mut self,
        prefix: &[u8],
        path: &Path,
        values: &mut Values,
    ) -> Result<(), QueryError> {
        let end = keyspace::prefix_end(prefix);
        for entry in self
            .state
            .range(Bound::Included(prefix), end.as_ref().map(Vec::as_slice))
        {
            let (_, document) = entry?;
            query_language::interruption::count(1)?;
            self.counts.documents += 1;
            let document = RawDocument::from_bytes(&document).map_err(DocumentError::from)?;
            values.add_all(document, path)?;
            if path.as_str().contains('.') || path.get(document).is_some() {
                break;
            }
        }
        Ok(())
    }

    /// Scans from the key `from`. If one value has many entries, stops and returns the next key to
    /// seek to.
    fn run_from(
        &mut self,
        scan: &IndexScan,
        from: &[u8],
        to: Option<&[u8]>,
        path: &Path,
        values: &mut Values,
    ) -> Result<Option<Vec<u8>>, QueryError> {
        let position = position_of(&scan.index, path).expect("the index was chosen for the path");
        let direction = scan.index.fields[position].1;
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        let decoding = Decoding::of(&scan.index, path);
        let (mut passed_over, mut buffer) = (0, Vec::new());
        for entry in self.state.range(Bound::Included(from), end) {
            let (key, value) = entry?;
            self.counts.keys += 1;
            if self.counts.keys.is_multiple_of(64)
                && let Some(reason) = self.interrupt.reason()
            {
                return Err(QueryError::Interrupted(reason));
            }
            let fields = key.get(keyspace::PREFIX_BYTES..).unwrap_or_default();
            // A long key is stored truncated, so only the document has the full value.
            let stored = &fields[..fields.len().min(KEY_BYTES_MAX)];
            let mut before = scan.index.fields[..position].iter();
            let start = before.try_fold(0, |start, (_, direction)| {
                Some(start + key_encoding::skip(&stored[start..], *direction)?)
            });
            let field = start.and_then(|start| {
                let end = start + key_encoding::skip(&stored[start..], direction)?;
                Some((&stored[start..end], end))
            });
            if let Some((_, end)) = field.filter(|(field, _)| values.has(field, direction)) {
                passed_over += 1;
                if passed_over > STEPS_BEFORE_SEEK {
                    return Ok(bounds::end_of(&key[..keyspace::PREFIX_BYTES + end]));
                }
                continue;
            }
            passed_over = 0;
            let Some(parts) = keyspace::index_entry_parts(scan.index.unique, &key, &value) else {
                continue;
            };
            let value_type = scan.index.type_in(&parts, position);
            let decoded = field
                .and_then(|(field, _)| decoding.decode(field, direction, value_type, &mut buffer));
            if let Some(value) = decoded {
                values.add_if_present(value)?;
                continue;
            }
            if field.is_none()
                && scan.index.multikey
                && !self.read_for_long_keys.insert(parts.id.to_vec())
            {
                continue;
            }
            let document = keyspace::document_key_from_id_part(self.collection_id, parts.id);
            if scan.index.per_series.is_some() {
                self.add_series(&document, path, values)?;
            } else if let Some(document) = self.state.get_key(&document)? {
                self.counts.documents += 1;
                let document = RawDocument::from_bytes(&document).map_err(DocumentError::from)?;
                values.add_all(document, path)?;
            }
        }
        Ok(None)
    }
}

impl DistinctRequest {
    /// Converts the request to the find that selects its documents.
    pub(crate) fn into_find(self) -> FindRequest {
        FindRequest {
            hint: self.hint,
            context: self.context,
            interrupt: self.interrupt,
            ..FindRequest::new(self.namespace, self.filter)
        }
    }
}

/// The distinct values found so far.
pub(crate) struct Values {
    /// Each value's position in `found`, by its key encoding. Numerically equal values have the
    /// same encoding.
    positions: BTreeMap<Vec<u8>, usize>,
    /// A reusable buffer for encoding a value.
    key: Vec<u8>,
    /// The values, in order of first occurrence.
    found: RawArrayBuf,
    collation: Option<Collation>,
    missing_is_null: bool,
}

impl Values {
    fn new(collation: Option<Collation>) -> Values {
        Values {
            positions: BTreeMap::new(),
            key: Vec::new(),
            found: RawArrayBuf::new(),
            collation,
            missing_is_null: false,
        }
    }

    /// The values in sort order.
    fn in_order(self) -> RawArrayBuf {
        let found: Vec<RawBsonRef<'_>> = self.found.into_iter().map_while(Result::ok).collect();
        let positions = self.positions.into_values();
        positions.map(|position| found[position]).collect()
    }

    /// Whether a value with this encoding was found already.
    fn has(&self, encoded: &[u8], direction: Direction) -> bool {
        match direction {
            Direction::Ascending => self.positions.contains_key(encoded),
            Direction::Descending => {
                let ascending: Vec<u8> = encoded.iter().map(|byte| !byte).collect();
                self.positions.contains_key(&ascending)
            }
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.positions.len()
    }

    fn add_all(&mut self, document: &RawDocument, path: &Path) -> Result<(), DocumentError> {
        let mut result = Ok(());
        path.any(document, LeafArrays::Whole, &mut |value| {
            result = match value {
                Some(RawBsonRef::Array(members)) => {
                    raw::sound_members(members).try_for_each(|value| self.add(value))
                }
                value => self.add_if_present(value),
            };
            result.is_err()
        });
        result
    }

    fn add_if_present(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        let value = value.or(self.missing_is_null.then_some(RawBsonRef::Null));
        value.map_or(Ok(()), |it| self.add(it))
    }

    fn add(&mut self, value: RawBsonRef<'_>) -> Result<(), DocumentError> {
        self.key.clear();
        let seen = collated(self.collation.as_ref(), value);
        key_encoding::encode(seen.as_ref(), Direction::Ascending, &mut self.key);
        if self.positions.contains_key(&self.key) {
            return Ok(());
        }
        self.positions
            .insert(self.key.clone(), self.positions.len());
        self.found.push(value);
        if self.found.as_bytes().len() > DOCUMENT_BYTES_MAX {
            return Err(DocumentError::location(17217, "distinct too big, 16mb cap"));
        }
        Ok(())
    }
}
