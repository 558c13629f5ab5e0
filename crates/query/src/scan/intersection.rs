//! Index intersection: a merge join of two point scans, each in document id order. A side that
//! falls far behind catches up with a seek. Nothing is buffered.

use std::cmp::Ordering;

use state_machine::{ReadableState, Slice, keyspace};

use super::long_keys;
use super::range::RangeScan;
use super::step::ScanStep;
use crate::error::QueryError;
use crate::plan::bounds::KeyRange;
use crate::plan::{IndexScan, IntersectionScan};
use crate::request::ScanDirection;

/// Entries that one side steps over before it seeks.
const STEPS_BEFORE_SEEK: u32 = 16;
/// A running intersection.
pub(crate) struct Intersection {
    sides: [Side; 2],
    /// Keys examined.
    pub keys: u64,
    /// Seeks performed.
    pub seeks: u64,
}

struct Side {
    /// The key prefix that all entries share; the document id follows it.
    prefix: Vec<u8>,
    end: Option<Vec<u8>>,
    entries: Option<RangeScan>,
    /// The current key.
    head: Option<Slice>,
    keys: u64,
    passed_over: u32,
}

impl Intersection {
    pub fn new(scan: IntersectionScan) -> Intersection {
        Intersection {
            sides: scan.sides.map(Side::new),
            keys: 0,
            seeks: 0,
        }
    }

    /// Releases the engine iterators of both sides.
    pub fn suspend(&mut self) {
        for entries in self.sides.iter_mut().flat_map(|side| &mut side.entries) {
            entries.suspend();
        }
    }

    /// Keys examined on the first side.
    pub fn keys_of_first(&self) -> u64 {
        self.sides[0].keys
    }

    /// Examines at most one key. An item is the id part of a document's key.
    pub fn step(&mut self, state: &dyn ReadableState) -> Result<ScanStep<Vec<u8>>, QueryError> {
        if let Some(waiting) = self.sides.iter_mut().find(|side| side.head.is_none()) {
            if !waiting.advance(state)? {
                return Ok(ScanStep::End);
            }
            self.keys += 1;
            return Ok(ScanStep::Skipped);
        }
        let [left, right] = &mut self.sides;
        match left.id().cmp(right.id()) {
            Ordering::Equal => {
                let id = left.id().to_vec();
                for side in [left, right] {
                    side.head = None;
                    side.passed_over = 0;
                }
                return Ok(ScanStep::Item(id));
            }
            Ordering::Less => self.seeks += u64::from(left.pass_over(state, right)),
            Ordering::Greater => self.seeks += u64::from(right.pass_over(state, left)),
        }
        Ok(ScanStep::Skipped)
    }
}

impl Side {
    fn new(scan: IndexScan) -> Side {
        let (prefix, end) = match scan.ranges.into_iter().next() {
            Some(KeyRange::Span(key, _) | KeyRange::Point(key)) => long_keys::entries_of(key),
            None => (Vec::new(), Some(Vec::new())),
        };
        Side {
            prefix,
            end,
            entries: None,
            head: None,
            keys: 0,
            passed_over: 0,
        }
    }

    /// The id part of the current key.
    fn id(&self) -> &[u8] {
        let head = self.head.as_deref().unwrap_or_default();
        head.get(self.prefix.len()..).unwrap_or_default()
    }

    fn advance(&mut self, state: &dyn ReadableState) -> Result<bool, QueryError> {
        let entries = match &mut self.entries {
            Some(entries) => entries,
            none => none.insert(RangeScan::new(
                state,
                self.prefix.clone(),
                self.end.clone(),
                ScanDirection::Forward,
            )),
        };
        let Some((key, _)) = entries.next(state)? else {
            return Ok(false);
        };
        self.keys += 1;
        self.head = Some(key);
        Ok(true)
    }

    /// Advances past the current key, whose id precedes the current id of `ahead`. Returns whether
    /// it performed a seek.
    fn pass_over(&mut self, state: &dyn ReadableState, ahead: &Side) -> bool {
        self.passed_over += 1;
        self.head = None;
        let seeks = self.passed_over > STEPS_BEFORE_SEEK;
        if seeks {
            let from = [self.prefix.as_slice(), ahead.id()].concat();
            self.entries = Some(RangeScan::new(
                state,
                from,
                self.end.clone(),
                ScanDirection::Forward,
            ));
            self.passed_over = 0;
        }
        seeks
    }
}

/// Fetches the document with this id part. A dangling entry is skipped; index validation reports
/// it.
pub(crate) fn document(
    state: &dyn ReadableState,
    collection_id: u32,
    id: &[u8],
) -> Result<Option<Slice>, QueryError> {
    Ok(state.get_key(&keyspace::document_key_from_id_part(collection_id, id))?)
}
