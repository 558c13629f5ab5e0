//! Derives entries per measurement from an index that has entries per series, so that every plan
//! can use such an index. If it ends with the time field, the series of each key are merged.
//!
//! A series holds a batch of keys and no engine iterator, so a merge pins no blocks.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::RangeInclusive;

use bson::{DateTime, RawBsonRef};
use document::key_encoding::{self, Direction};
use query_language::resources::MemoryShare;
use state_machine::catalog::time_series::{MERGED_SERIES_MAX, MeasurementKey};
use state_machine::{ReadableState, keyspace};

use super::indexed_series::{FoundSeries, IndexedSeries};
use super::range::{Entry, RangeScan};
use super::step::ScanStep;
use crate::error::QueryError;
use crate::plan::IndexScan;
use crate::plan::series_scan::key_at;
use crate::request::ScanDirection;

/// The keys in the first batch of a series. Each later batch is four times as long.
const BATCH_KEYS_MIN: usize = 4;
/// The keys in the batches of all series of a merge.
const MERGE_KEYS_MAX: usize = 8_192;

/// The time and record id of a measurement.
type Position = (i64, u64);

/// A running index scan.
pub(super) struct SeriesEntries {
    found: IndexedSeries,
    /// The first series of the next key.
    ahead: Option<FoundSeries>,
    index_id: u32,
    /// The direction of the index's time field, if it has one.
    time_field: Option<Direction>,
    /// The direction in which each series is read.
    direction: ScanDirection,
    /// The time bounds, ascending.
    times: Vec<RangeInclusive<i64>>,
    merge: Merge,
    /// A reusable buffer.
    fields: Vec<u8>,
}

/// The series of one key.
#[derive(Default)]
struct Merge {
    members: Vec<Member>,
    has_all_members: bool,
    /// The members whose next measurement is not in `heads` yet.
    waiting: Vec<usize>,
    /// The next time of each other member, inverted in a backward read, and its number.
    heads: BinaryHeap<Reverse<(i64, usize)>>,
    bytes: usize,
    memory: Option<MemoryShare>,
}

struct Member {
    series: FoundSeries,
    batch: VecDeque<Position>,
    batch_keys: usize,
    /// The half-open range that has not been read; `None` if nothing is left.
    rest: Option<(Position, Position)>,
}

impl SeriesEntries {
    /// `None` if the index has entries per document.
    pub fn of(scan: &IndexScan) -> Option<SeriesEntries> {
        Some(SeriesEntries {
            found: IndexedSeries::of(scan)?,
            ahead: None,
            index_id: scan.index.id,
            time_field: scan.time_field().map(|(direction, _)| direction),
            direction: scan.direction_in_series(),
            times: scan.times(),
            merge: Merge::default(),
            fields: Vec::new(),
        })
    }

    /// Returns the next entry, or skips after a read that has found none.
    pub fn next(&mut self, state: &dyn ReadableState) -> Result<ScanStep<Entry>, QueryError> {
        loop {
            while !self.merge.has_all_members {
                let ahead = self.ahead.take().map(ScanStep::Item);
                match ahead.map_or_else(|| self.found.next(state), Ok)? {
                    ScanStep::Item(series) => self.add(series),
                    ScanStep::Skipped => return Ok(ScanStep::Skipped),
                    ScanStep::End if self.merge.members.is_empty() => return Ok(ScanStep::End),
                    ScanStep::End => self.merge.has_all_members = true,
                }
                query_language::interruption::count(1)?;
            }
            let merge = &mut self.merge;
            let keys_max = (MERGE_KEYS_MAX / merge.members.len()).max(BATCH_KEYS_MIN);
            while let Some(number) = merge.waiting.pop() {
                let member = &mut merge.members[number];
                if member.batch.is_empty() {
                    member.read(state, &self.times, self.direction, keys_max)?;
                }
                let Some((time_ms, _)) = member.batch.front() else {
                    merge.waiting.extend(member.rest.map(|_| number));
                    return Ok(ScanStep::Skipped);
                };
                merge.heads.push(Reverse(match self.direction {
                    ScanDirection::Forward => (*time_ms, number),
                    ScanDirection::Backward => (!*time_ms, number),
                }));
            }
            if let Some(Reverse((_, number))) = merge.heads.pop() {
                return Ok(ScanStep::Item(self.take_entry(number)));
            }
            merge.members.clear();
            (merge.has_all_members, merge.bytes, merge.memory) = (false, 0, None);
        }
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        let keys: usize = self
            .merge
            .members
            .iter()
            .map(|it| it.batch.capacity())
            .sum();
        let uncharged = self.merge.memory.as_ref().map_or(self.merge.bytes, |_| 0);
        self.found.suspend() + uncharged + keys * size_of::<Position>()
    }

    fn add(&mut self, series: FoundSeries) {
        let merge = &mut self.merge;
        if merge
            .members
            .first()
            .is_some_and(|it| it.series.fields != series.fields)
        {
            (self.ahead, merge.has_all_members) = (Some(series), true);
            return;
        }
        merge.has_all_members = self.time_field.is_none();
        merge.bytes += size_of::<Member>() + series.memory_bytes();
        // A key has this many series only while its index is being converted.
        if merge.members.len() >= MERGED_SERIES_MAX {
            merge
                .memory
                .get_or_insert_with(MemoryShare::of_operation)
                .insist(merge.bytes);
        }
        merge.waiting.push(merge.members.len());
        merge.members.push(Member {
            series,
            batch: VecDeque::new(),
            batch_keys: BATCH_KEYS_MIN,
            rest: Some(((i64::MIN, 0), (i64::MAX, u64::MAX))),
        });
    }

    fn take_entry(&mut self, number: usize) -> Entry {
        let member = &mut self.merge.members[number];
        let (time_ms, record_id) = member.batch.pop_front().expect("it was among the heads");
        if !member.batch.is_empty() || member.rest.is_some() {
            self.merge.waiting.push(number);
        }
        self.fields.clone_from(&member.series.fields);
        if let Some(direction) = self.time_field {
            let time = RawBsonRef::DateTime(DateTime::from_millis(time_ms));
            key_encoding::encode(time, direction, &mut self.fields);
        }
        let id = key_at(keyspace::id_part(&member.series.prefix), time_ms, record_id);
        (
            keyspace::index_entry_key(self.index_id, false, &self.fields, &id).into(),
            keyspace::index_entry_value(false, &id, &member.series.types).into(),
        )
    }
}

impl Member {
    /// Reads the next batch, which ends early at a measurement outside `times`.
    fn read(
        &mut self,
        state: &dyn ReadableState,
        times: &[RangeInclusive<i64>],
        direction: ScanDirection,
        keys_max: usize,
    ) -> Result<(), QueryError> {
        let Some((low, high)) = self.rest.take() else {
            return Ok(());
        };
        let from_time = |time_ms| &times[times.partition_point(|it| *it.end() < time_ms)..];
        let is_wanted =
            |at: &Position| from_time(at.0).first().is_some_and(|it| it.contains(&at.0));
        if let Some(only) = self.series.only {
            self.batch.extend(Some(only).filter(is_wanted));
            return Ok(());
        }
        let left = from_time(low.0);
        let left = &left[..left.partition_point(|it| *it.start() <= high.0)];
        let Some((first, last)) = left.first().zip(left.last()) else {
            return Ok(());
        };
        let (low, high) = (
            low.max((*first.start(), 0)),
            high.min((*last.end(), u64::MAX)),
        );
        let [from, to] = [low, high].map(|it| key_at(&self.series.prefix, it.0, it.1));
        let mut rows = RangeScan::new(state, from, Some(to), direction);
        while let Some((key, _)) = rows.next(state)? {
            query_language::interruption::count(1)?;
            let Some(at) = MeasurementKey::parse(&key).map(|it| (it.time_ms, it.record_id)) else {
                continue;
            };
            // The next batch starts at this key or, if it is unwanted, at the next range.
            if self.batch.len() == self.batch_keys || !is_wanted(&at) {
                self.rest = Some(match direction {
                    ScanDirection::Forward => (at, high),
                    ScanDirection::Backward => (low, (at.0, at.1 + 1)),
                });
                break;
            }
            self.batch.push_back(at);
        }
        self.batch_keys = keys_max.min(4 * self.batch_keys);
        Ok(())
    }
}
