//! Lists the series within the bounds of an index that has entries per series, in index order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bson::RawDocument;
use document::DocumentError;
use query_language::resources::MemoryShare;
use state_machine::catalog::time_series::{SeriesEntry, SeriesIndex};
use state_machine::{IndexEntry, ReadableState, keyspace};

use super::gaps::Gap;
use super::long_keys::{self, RUN_PREFIX_BYTES, Span};
use super::range::{Entry, RangeScan};
use super::step::ScanStep;
use crate::error::QueryError;
use crate::plan::IndexScan;
use crate::plan::bounds::{self, KeyRange};
use crate::plan::key_check::KeyCheck;
use crate::request::ScanDirection;

/// One key of one series.
pub(crate) struct FoundSeries {
    /// The encoded meta fields, in full.
    pub fields: Vec<u8>,
    /// The key prefix of the measurements.
    pub prefix: Vec<u8>,
    /// See [`SeriesEntry::types`].
    pub types: Vec<u8>,
    /// The time and record id of [`SeriesEntry::only`].
    pub only: Option<(i64, u64)>,
}

impl FoundSeries {
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.fields.len() + self.prefix.len() + self.types.len()
    }
}

/// A running scan of the entries. It ignores bounds on the time field.
pub(crate) struct IndexedSeries {
    collection_id: u32,
    index: Arc<IndexEntry>,
    layout: SeriesIndex,
    direction: ScanDirection,
    ranges: VecDeque<KeyRange>,
    has_whole_keys: bool,
    /// The range of full keys that `current` scans.
    span: Span,
    current: Option<RangeScan>,
    check: Option<KeyCheck>,
    gap: Gap,
    run: Run,
    /// The entry that has ended `run`.
    ahead: Option<Entry>,
    /// The last series with a long key, and its full keys by their stored form.
    full_keys: (Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>),
}

/// A run of long keys, which are stored out of order; see `long_keys`.
#[derive(Default)]
struct Run {
    /// The start of the stored keys; `None` once all have been read.
    prefix: Option<Vec<u8>>,
    /// Once all have been read, in reverse scan order.
    series: Vec<FoundSeries>,
    bytes: usize,
    memory: Option<MemoryShare>,
}

impl IndexedSeries {
    /// `None` if the index has entries per document.
    pub fn of(scan: &IndexScan) -> Option<IndexedSeries> {
        let layout = scan.index.per_series.clone()?;
        assert!(!scan.has_key_limits, "a time series rejects min and max");
        let (ranges, has_whole_keys) = scan.series_ranges()?;
        Some(IndexedSeries {
            collection_id: scan.collection_id,
            index: Arc::clone(&scan.index),
            layout,
            direction: scan.direction,
            ranges: ranges.into(),
            has_whole_keys,
            span: Span::default(),
            current: None,
            check: scan.check.clone(),
            gap: Gap::default(),
            run: Run::default(),
            ahead: None,
            full_keys: Default::default(),
        })
    }

    /// Examines at most one entry. A multikey index can return a series once for each key.
    pub fn next(&mut self, state: &dyn ReadableState) -> Result<ScanStep<FoundSeries>, QueryError> {
        loop {
            if self.run.prefix.is_none() {
                match self.run.series.pop() {
                    Some(series) => return Ok(ScanStep::Item(series)),
                    None => self.run = Run::default(),
                }
            }
            let entry = match (self.ahead.take(), &mut self.current) {
                (None, Some(current)) => current.next(state)?,
                (ahead, _) => ahead,
            };
            if entry.is_none() {
                self.current = None;
            }
            let has_ended =
                |run: &mut Vec<u8>| entry.as_ref().is_none_or(|it| !it.0.starts_with(run));
            if self.run.prefix.take_if(has_ended).is_some() {
                let series = &mut self.run.series;
                series.sort_by(|a, b| (&a.fields, &a.prefix).cmp(&(&b.fields, &b.prefix)));
                if self.direction == ScanDirection::Forward {
                    series.reverse();
                }
                self.ahead = entry;
            } else if let Some(entry) = entry {
                let found = self.examine(state, &entry)?;
                return Ok(found.map_or(ScanStep::Skipped, ScanStep::Item));
            } else if !self.open_range(state) {
                return Ok(ScanStep::End);
            }
        }
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        if let Some(current) = &mut self.current {
            current.suspend();
        }
        self.full_keys = Default::default();
        self.ranges.capacity() * size_of::<KeyRange>()
    }

    fn open_range(&mut self, state: &dyn ReadableState) -> bool {
        let range = match self.direction {
            ScanDirection::Forward => self.ranges.pop_front(),
            ScanDirection::Backward => self.ranges.pop_back(),
        };
        // Only unique indexes have point ranges.
        let Some(KeyRange::Span(from, to)) = range else {
            return false;
        };
        self.span = (from, to);
        let (from, to) = if self.has_whole_keys {
            long_keys::entries_of(self.span.0.clone())
        } else {
            long_keys::widened(&self.span)
        };
        self.current = Some(RangeScan::new(state, from, to, self.direction));
        true
    }

    /// The series of an entry, unless it is out of bounds or joins a run. A malformed or dangling
    /// entry is skipped; index validation reports it.
    fn examine(
        &mut self,
        state: &dyn ReadableState,
        (key, value): &Entry,
    ) -> Result<Option<FoundSeries>, QueryError> {
        let Some(entry) = SeriesEntry::parse(&self.index, key, value) else {
            return Ok(None);
        };
        let prefix = keyspace::document_key_from_id_part(self.collection_id, entry.series);
        let is_long = keyspace::is_long(entry.fields);
        let fields = if !is_long {
            entry.fields.to_vec()
        } else if let Some(full) = self.full_fields_in_span(state, &prefix, entry.fields)? {
            full
        } else {
            return Ok(None);
        };
        if let Some(check) = &self.check
            && !check.passes(&fields)?
        {
            // Without the series, which the check would take for the time field.
            let key = &key[..key.len() - entry.series.len()];
            if !is_long
                && let Some((from, to)) =
                    self.gap.rest_after(key, check, &self.span, self.direction)
            {
                let is_left = to.as_ref().is_none_or(|to| from < *to);
                self.current = is_left.then(|| RangeScan::new(state, from, to, self.direction));
            }
            return Ok(None);
        }
        self.gap = Gap::default();
        let found = FoundSeries {
            fields,
            prefix,
            types: entry.types.to_vec(),
            only: entry.only.map(|it| (it.time_ms, it.record_id)),
        };
        if !is_long || self.has_whole_keys {
            return Ok(Some(found));
        }
        let run = &mut self.run;
        run.prefix
            .get_or_insert_with(|| key[..RUN_PREFIX_BYTES].to_vec());
        run.bytes += found.memory_bytes();
        run.memory
            .get_or_insert_with(MemoryShare::of_operation)
            .insist(run.bytes);
        run.series.push(found);
        Ok(None)
    }

    /// Recomputes a long key from the first measurement with this `prefix`.
    fn full_fields_in_span(
        &mut self,
        state: &dyn ReadableState,
        prefix: &[u8],
        stored: &[u8],
    ) -> Result<Option<Vec<u8>>, QueryError> {
        if self.full_keys.0 != prefix {
            let (from, to) = (prefix.to_vec(), bounds::end_of(prefix));
            let first = RangeScan::new(state, from, to, ScanDirection::Forward).next(state)?;
            let Some((_, first)) = first else {
                return Ok(None);
            };
            let first = RawDocument::from_bytes(&first).map_err(DocumentError::from)?;
            let (keys, _) = self.index.keys(first)?;
            let keys = keys.iter().map(|it| self.layout.meta_fields(it));
            let keys = keys.map(|it| (keyspace::shortened(it).into_owned(), it.to_vec()));
            self.full_keys = (prefix.to_vec(), keys.collect());
        }
        let (from, to) = &self.span;
        let is_in_span = |fields: &&Vec<u8>| {
            let key = [&keyspace::index_prefix(self.layout.id)[..], fields].concat();
            key >= *from && to.as_ref().is_none_or(|to| key < *to)
        };
        Ok(self.full_keys.1.get(stored).filter(is_in_span).cloned())
    }
}
