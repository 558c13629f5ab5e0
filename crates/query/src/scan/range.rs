//! A key range scan that can release its engine iterator and resume later.
//!
//! An engine iterator pins memtables, SSTables and a block per level, which an idle cursor must not
//! hold on to. The scan resumes at exactly the same position, because a [`ReadableState`] never
//! changes.

use std::ops::Bound;

use state_machine::{EntryScan, EntryTest, ForwardScan, ReadableState, Slice, keyspace};

use crate::error::QueryError;
use crate::request::ScanDirection;

/// A key and a value of the engine.
pub(crate) type Entry = (Slice, Slice);

/// A running scan in one direction.
pub(crate) struct RangeScan {
    from: Bound<Vec<u8>>,
    to: Bound<Vec<u8>>,
    direction: ScanDirection,
    /// `None` while suspended.
    iterator: Option<OpenRange>,
    /// The last key that `iterator` returned.
    last_key: Option<Slice>,
    /// See [`ReadableState::partial_range`].
    scan_bytes: u64,
}

enum OpenRange {
    Forward(Box<dyn ForwardScan>),
    Entries(EntryScan),
}

impl RangeScan {
    /// Scans from `from` (inclusive) to `to` (exclusive).
    pub fn new(
        state: &dyn ReadableState,
        from: Vec<u8>,
        to: Option<Vec<u8>>,
        direction: ScanDirection,
    ) -> RangeScan {
        RangeScan::part_of(0, state, from, to, direction)
    }

    /// [`RangeScan::new`] for one part of a scan of `scan_bytes`.
    pub fn part_of(
        scan_bytes: u64,
        state: &dyn ReadableState,
        from: Vec<u8>,
        to: Option<Vec<u8>>,
        direction: ScanDirection,
    ) -> RangeScan {
        let from = Bound::Included(from);
        let to = to.map_or(Bound::Unbounded, Bound::Excluded);
        RangeScan {
            iterator: Some(open(state, &from, &to, direction, scan_bytes)),
            from,
            to,
            direction,
            last_key: None,
            scan_bytes,
        }
    }

    /// The next entry. `state` must be the state that the scan was created on.
    pub fn next(&mut self, state: &dyn ReadableState) -> Result<Option<Entry>, QueryError> {
        self.next_where(state, &mut |_, _| true)
    }

    /// The next entry that `is_wanted` accepts. Skipping entries this way is cheaper than calling
    /// [`RangeScan::next`] for each.
    pub fn next_where(
        &mut self,
        state: &dyn ReadableState,
        is_wanted: EntryTest<'_>,
    ) -> Result<Option<Entry>, QueryError> {
        let entry = self.advance(state, is_wanted)?;
        Ok(entry.inspect(|(key, _)| self.last_key = Some(key.clone())))
    }

    /// Like [`RangeScan::next_where`], but returns only the value, which saves cloning the key.
    pub fn next_value(
        &mut self,
        state: &dyn ReadableState,
        is_wanted: EntryTest<'_>,
    ) -> Result<Option<Slice>, QueryError> {
        Ok(self.advance(state, is_wanted)?.map(|(key, value)| {
            self.last_key = Some(key);
            value
        }))
    }

    #[inline]
    fn advance(
        &mut self,
        state: &dyn ReadableState,
        is_wanted: EntryTest<'_>,
    ) -> Result<Option<Entry>, QueryError> {
        let (from, to, direction) = (&self.from, &self.to, self.direction);
        let iterator = self
            .iterator
            .get_or_insert_with(|| open(state, from, to, direction, self.scan_bytes));
        let entry = match iterator {
            OpenRange::Forward(scan) => scan.next_where(is_wanted),
            OpenRange::Entries(entries) => {
                let ends_search = |entry: &Result<Entry, _>| {
                    entry
                        .as_ref()
                        .map_or(true, |(key, value)| is_wanted(key, value))
                };
                match direction {
                    ScanDirection::Forward => entries.find(ends_search),
                    ScanDirection::Backward => entries.rfind(ends_search),
                }
            }
        };
        Ok(entry.transpose()?)
    }

    /// The key of the last entry, unless the scan was suspended since.
    pub fn last_key(&self) -> Option<&[u8]> {
        self.last_key.as_deref()
    }

    /// The scan's key bounds; `None` without an upper bound. The bound at which the scan started
    /// does not necessarily reflect its progress.
    pub fn bounds(&self) -> Option<(&[u8], &[u8])> {
        match (&self.from, &self.to) {
            (Bound::Included(from) | Bound::Excluded(from), Bound::Excluded(to)) => {
                Some((from, to))
            }
            _ => None,
        }
    }

    pub fn direction(&self) -> ScanDirection {
        self.direction
    }

    /// Releases the iterator and keeps only the position.
    pub fn suspend(&mut self) {
        self.iterator = None;
        if let Some(key) = self.last_key.take() {
            let position = Bound::Excluded(key.to_vec());
            match self.direction {
                ScanDirection::Forward => self.from = position,
                ScanDirection::Backward => self.to = position,
            }
        }
    }
}

/// The first key that a collection scan may read, and the key at which it ends.
pub(super) fn document_bounds(
    state: &dyn ReadableState,
    collection_id: u32,
) -> (Vec<u8>, Option<Vec<u8>>) {
    let prefix = keyspace::documents_prefix(collection_id);
    let end = crate::plan::bounds::end_of(&prefix);
    // A read error can be ignored here: the engine reports the fault to its host, and starting at
    // the prefix is always correct.
    let collection = state.catalog().collection_by_id(collection_id);
    let start = collection.and_then(|it| it.scan_start(|key| state.get_key(key)).ok());
    (start.unwrap_or_else(|| prefix.to_vec()), end)
}

fn open(
    state: &dyn ReadableState,
    from: &Bound<Vec<u8>>,
    to: &Bound<Vec<u8>>,
    direction: ScanDirection,
    scan_bytes: u64,
) -> OpenRange {
    let (from, to) = (
        from.as_ref().map(Vec::as_slice),
        to.as_ref().map(Vec::as_slice),
    );
    if direction == ScanDirection::Forward
        && let Some(scan) = state.forward_scan(from, to, scan_bytes)
    {
        return OpenRange::Forward(scan);
    }
    OpenRange::Entries(state.partial_range(from, to, scan_bytes))
}
