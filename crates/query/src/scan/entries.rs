//! Iterates over the entries of an index scan and fetches their documents.

use std::collections::{BTreeMap, VecDeque};

use query_language::resources::QueryResources;
use state_machine::keyspace::{self, IndexEntryParts};
use state_machine::{ReadableState, Slice};

use super::fetch::Fetcher;
use super::gaps::Gap;
use super::long_keys::{self, RunSorter, Span};
use super::range::{Entry, RangeScan};
use super::seen::SeenIds;
use super::series_entries::SeriesEntries;
use super::step::ScanStep;
use crate::error::QueryError;
use crate::plan::IndexScan;
use crate::plan::bounds::KeyRange;
use crate::plan::key_check::KeyCheck;
use crate::request::ScanDirection;

/// The estimated memory of one entry of [`Entries::awaited`], excluding its id: two vectors in a
/// half-full B-tree node, and a digest.
const AWAITED_ENTRY_BYTES: usize = 4 * size_of::<Vec<u8>>() + 32;

/// A running scan of one index.
pub(crate) struct Entries {
    /// Replaces the scan of `ranges` if the index has entries per series.
    of_series: Option<Box<SeriesEntries>>,
    ranges: VecDeque<KeyRange>,
    current: Option<RangeScan>,
    /// The range of full (untruncated) keys that `current` scans.
    span: Span,
    /// A lookahead entry: the first after a run of long keys (see `long_keys`), which is processed
    /// once the sorted run has been returned, or the one at which `pass_plain` stopped.
    ahead: Option<Entry>,
    /// Sorts each run of long keys; `None` if their order does not matter.
    runs: Option<RunSorter>,
    has_whole_keys: bool,
    /// Whether the scan itself must recompute the full keys of truncated entries and check them
    /// against the bounds.
    needs_full_keys: bool,
    collection_id: u32,
    index_id: u32,
    direction: ScanDirection,
    check: Option<KeyCheck>,
    gap: Gap,
    /// Whether the scan reads the documents directly, because the `_id_` index has no entries of
    /// its own.
    is_id: bool,
    unique: bool,
    /// Ids of the documents already returned; `None` if duplicates are impossible.
    seen: Option<SeenIds>,
    /// For each document with long entries in `span`: the digest of the only entry that may still
    /// return the document, if any. Recomputing a full key generates all keys of its document, so
    /// doing that for every entry would take quadratic time.
    awaited: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    fetcher: Fetcher,
}

/// The properties of an index that determine how to get from an entry to its document.
#[derive(Clone, Copy)]
pub(super) struct EntryLayout {
    pub is_id: bool,
    pub unique: bool,
}

/// A document and the id part of its key.
pub(crate) struct FetchedDocument {
    pub id: Vec<u8>,
    pub document: Slice,
}

impl Entries {
    /// Starts a scan. With `sort_resources`, long keys are sorted too, although the index stores
    /// them out of order.
    pub fn new(scan: IndexScan, sort_resources: Option<&QueryResources>) -> Entries {
        let has_whole_keys = scan.has_whole_keys();
        // For a multikey index, the filter rechecks documents whose long keys are inconclusive.
        let is_rechecked = scan.index.multikey
            && !scan.has_key_limits
            && !scan.gives_order
            && !scan.checks_long_keys;
        let needs_full_keys = !has_whole_keys && !is_rechecked;
        Entries {
            of_series: SeriesEntries::of(&scan).map(Box::new),
            seen: scan.may_repeat().then(SeenIds::default),
            awaited: BTreeMap::new(),
            ranges: scan.ranges.into(),
            current: None,
            span: Span::default(),
            ahead: None,
            runs: sort_resources
                .filter(|_| needs_full_keys)
                .map(|resources| RunSorter::new(resources, scan.direction)),
            has_whole_keys,
            needs_full_keys,
            direction: scan.direction,
            check: scan.check,
            gap: Gap::default(),
            collection_id: scan.collection_id,
            index_id: scan.index.id,
            is_id: scan.index.is_id(),
            unique: scan.index.unique,
            fetcher: Fetcher::default(),
        }
    }

    /// Examines the next key.
    pub fn next(&mut self, state: &dyn ReadableState) -> Result<ScanStep<Entry>, QueryError> {
        if let Some(entries) = &mut self.of_series {
            return entries.next(state);
        }
        loop {
            if let Some(runs) = &mut self.runs
                && let Some(key) = runs.pop()?
            {
                let value = state.get_key(&key)?;
                return Ok(value.map_or(ScanStep::Skipped, |value| ScanStep::Item((key, value))));
            }
            if let Some(current) = &mut self.current {
                let entry = match self.ahead.take() {
                    None => current.next(state)?,
                    ahead => ahead,
                };
                if entry.is_none() {
                    self.current = None;
                }
                if let Some(runs) = &mut self.runs
                    && runs.finish_before(entry.as_ref().map(|(key, _)| &key[..]))?
                {
                    self.ahead = entry;
                    continue;
                }
                if let Some(entry) = entry {
                    return self.checked(entry, state);
                }
            }
            let range = match self.direction {
                ScanDirection::Forward => self.ranges.pop_front(),
                ScanDirection::Backward => self.ranges.pop_back(),
            };
            let (from, to) = match range {
                None => return Ok(ScanStep::End),
                Some(KeyRange::Point(key)) => {
                    let key = keyspace::stored_key(key);
                    match state.get_key(&key)? {
                        Some(value) => return Ok(ScanStep::Item((Slice::from(key), value))),
                        None => continue,
                    }
                }
                Some(KeyRange::Span(key, _)) if self.has_whole_keys => long_keys::entries_of(key),
                Some(KeyRange::Span(from, to)) => {
                    self.span = (from, to);
                    // Reset for the new span, which may contain a key that was outside the previous
                    // one.
                    self.awaited.clear();
                    long_keys::widened(&self.span)
                }
            };
            self.current = Some(RangeScan::new(state, from, to, self.direction));
        }
    }

    /// Steps over up to `most` entries that [`Entries::next`] would return for different documents,
    /// without copying them, and returns their number. It may stop at any entry before that.
    pub fn pass_plain(&mut self, state: &dyn ReadableState, most: u64) -> Result<u64, QueryError> {
        let is_plain = self.check.is_none()
            && self.seen.is_none()
            && self.runs.is_none()
            && self.ahead.is_none();
        let Some(current) = self.current.as_mut().filter(|_| is_plain) else {
            return Ok(0);
        };
        let mut passed = 0;
        self.ahead = current.next_where(state, &mut |key, _| {
            let stops = passed == most || key.len() > long_keys::RUN_PREFIX_BYTES;
            passed += u64::from(!stops);
            stops
        })?;
        if self.ahead.is_none() {
            self.current = None;
        }
        Ok(passed)
    }

    /// The entry layout, if the scan is simple enough to run in parallel: it reads key ranges, has
    /// no key check and finds no document twice. The caller must rule out long keys.
    pub(super) fn plain_layout(&self) -> Option<EntryLayout> {
        let has_spans =
            self.of_series.is_none() && matches!(self.ranges.front(), Some(KeyRange::Span(..)));
        (has_spans && self.check.is_none() && self.seen.is_none()).then_some(EntryLayout {
            is_id: self.is_id,
            unique: self.unique,
        })
    }

    pub(super) fn direction(&self) -> ScanDirection {
        self.direction
    }

    /// The scan of the current key range.
    pub(super) fn current(&mut self) -> &mut Option<RangeScan> {
        &mut self.current
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        if let Some(current) = &mut self.current {
            current.suspend();
        }
        self.fetcher.suspend();
        let awaited = self.awaited.last_key_value().map_or(0, |(id, _)| {
            self.awaited.len() * (AWAITED_ENTRY_BYTES + id.len())
        });
        let seen = self.seen.as_ref().map_or(0, SeenIds::uncharged_bytes);
        let of_series = self.of_series.as_mut().map_or(0, |it| it.suspend());
        self.ranges.capacity() * size_of::<KeyRange>() + seen + awaited + of_series
    }

    fn checked(
        &mut self,
        entry: Entry,
        state: &dyn ReadableState,
    ) -> Result<ScanStep<Entry>, QueryError> {
        let is_taken = match self.long_parts(&entry) {
            None => self.check_short(&entry.0, state)?,
            Some(parts) => !self.needs_full_keys || self.check_long(&entry, parts, state)?,
        };
        Ok(if is_taken {
            ScanStep::Item(entry)
        } else {
            ScanStep::Skipped
        })
    }

    /// Whether an untruncated entry passes the key check. After several failures in a row, seeks
    /// past the keys that cannot pass.
    fn check_short(&mut self, key: &[u8], state: &dyn ReadableState) -> Result<bool, QueryError> {
        let Some(check) = &self.check else {
            return Ok(true);
        };
        if check.passes(keyspace::id_part(key))? {
            self.gap = Gap::default();
            return Ok(check.may_have_remainder(keyspace::id_part(key)));
        }
        if let Some((from, to)) = self.gap.rest_after(key, check, &self.span, self.direction) {
            let is_left = to.as_ref().is_none_or(|to| from < *to);
            self.current = is_left.then(|| RangeScan::new(state, from, to, self.direction));
        }
        Ok(false)
    }

    /// Whether no earlier entry pointed to the same document. Deduplicates entries whose documents
    /// are not fetched.
    pub fn is_first_of_document(&mut self, (key, value): &Entry) -> bool {
        self.seen.as_mut().is_none_or(|seen| {
            let parts = keyspace::index_entry_parts(self.unique, key, value);
            parts.is_some_and(|parts| seen.insert(parts.id))
        })
    }

    /// Splits an entry into its parts if its fields are truncated; `None` otherwise.
    fn long_parts<'e>(&self, (key, value): &'e Entry) -> Option<IndexEntryParts<'e>> {
        if key.len() <= long_keys::RUN_PREFIX_BYTES {
            return None;
        }
        let value = if self.is_id { &[][..] } else { value };
        keyspace::index_entry_parts(self.unique, key, value)
            .filter(|it| keyspace::is_long(it.fields))
    }

    /// Whether a long entry should be returned now. False if it is out of bounds, or was buffered
    /// to be sorted with its run.
    fn check_long(
        &mut self,
        (key, value): &Entry,
        parts: IndexEntryParts<'_>,
        state: &dyn ReadableState,
    ) -> Result<bool, QueryError> {
        let prefix = &key[..keyspace::PREFIX_BYTES];
        let fields = if self.seen.is_some() {
            self.leading_fields(prefix, parts, state)?
        } else {
            let keys = if self.is_id {
                Vec::from_iter(long_keys::full_id(value)?)
            } else {
                let mut keys = self.long_keys_of(parts.id, state)?;
                keys.retain(|full| long_keys::is_stored_as(full, parts.fields));
                keys
            };
            self.first_in_bounds(prefix, keys)?
        };
        let Some(fields) = fields else {
            return Ok(false);
        };
        match &mut self.runs {
            Some(runs) => runs.push(key, &fields, parts.id)?,
            None => return Ok(true),
        }
        Ok(false)
    }

    /// The full fields of a long entry, if it is its document's first long key within the bounds. A
    /// document is returned once, so its other entries do not matter. Generates the keys of each
    /// document at most twice for one span.
    fn leading_fields(
        &mut self,
        prefix: &[u8],
        parts: IndexEntryParts<'_>,
        state: &dyn ReadableState,
    ) -> Result<Option<Vec<u8>>, QueryError> {
        let digest = long_keys::digest(parts.fields);
        let is_returned = self.seen.as_ref().is_some_and(|it| it.contains(parts.id));
        let awaited = self.awaited.get(parts.id);
        if is_returned || awaited.is_some_and(|it| it.as_deref() != Some(digest)) {
            return Ok(None);
        }
        let first = self.first_in_bounds(prefix, self.long_keys_of(parts.id, state)?)?;
        let (fields, awaited) = match first {
            Some(first) if long_keys::is_stored_as(&first, parts.fields) => (Some(first), None),
            Some(first) => {
                let stored = keyspace::shortened(&first);
                (None, Some(long_keys::digest(&stored).to_vec()))
            }
            None => (None, None),
        };
        self.awaited.insert(parts.id.to_vec(), awaited);
        Ok(fields)
    }

    fn long_keys_of(
        &self,
        id: &[u8],
        state: &dyn ReadableState,
    ) -> Result<Vec<Vec<u8>>, QueryError> {
        long_keys::of_document(state, self.collection_id, self.index_id, id)
    }

    /// The first of the ascending `keys`, in the scan's direction, that is in the span and passes
    /// the check.
    fn first_in_bounds(
        &self,
        prefix: &[u8],
        mut keys: Vec<Vec<u8>>,
    ) -> Result<Option<Vec<u8>>, QueryError> {
        if self.direction == ScanDirection::Backward {
            keys.reverse();
        }
        let (from, to) = &self.span;
        for fields in keys {
            let full = [prefix, &fields].concat();
            if full < *from || to.as_ref().is_some_and(|to| full >= *to) {
                continue;
            }
            if self
                .check
                .as_ref()
                .map_or(Ok(true), |it| it.passes(&fields))?
            {
                return Ok(Some(fields));
            }
        }
        Ok(None)
    }

    /// Fetches an entry's document, unless it was already returned. A dangling entry is skipped;
    /// index validation reports it.
    pub fn document(
        &mut self,
        (key, value): Entry,
        state: &dyn ReadableState,
        collection_id: u32,
    ) -> Result<Option<FetchedDocument>, QueryError> {
        if self.is_id {
            return Ok(Some(FetchedDocument {
                id: keyspace::id_part(&key).to_vec(),
                document: value,
            }));
        }
        let Some(parts) = keyspace::index_entry_parts(self.unique, &key, &value) else {
            return Ok(None);
        };
        let id = parts.id.to_vec();
        if let Some(seen) = &mut self.seen
            && !seen.insert(&id)
        {
            return Ok(None);
        }
        let document = self.fetcher.fetch(state, collection_id, &id)?;
        Ok(document.map(|document| FetchedDocument { id, document }))
    }
}
