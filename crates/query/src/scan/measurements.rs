//! Runs a [`SeriesScan`]: reads the time range of each series in turn, and seeks over everything
//! else. The cost is the measurements in range plus two seeks per series. A forward scan also skips
//! column blocks by their headers, and skips the middle of a series if only its ends are needed. It
//! reads in *pieces*: each is a column block, or a key range to read as rows.

use std::collections::VecDeque;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf, rawdoc};
use document::{DocumentError, key_encoding};
use query_language::filter::Filter;
use state_machine::catalog::time_series::{Candidate, MeasurementKey};
use state_machine::{ColumnBlock, ColumnScan, Piece, ReadableState, Slice, keyspace};

use super::block_rows::BlockRows;
use super::range::{Entry, RangeScan};
use super::step::ScanStep;
use crate::error::QueryError;
use crate::plan::series_scan::{SeriesScan, key_at, span_of};
use crate::request::ScanDirection;

/// The number of unwanted keys to step over before seeking. For a short series, stepping to its end
/// is cheaper than a seek.
const STEPS_BEFORE_SEEK: u32 = 4;
/// The number of non-matching measurements after which the backward search for the latest matches
/// is abandoned.
const PROBED_MISMATCHES_MAX: u64 = 1_000;
/// A scan of whole documents uses range reads for this many bytes before it decodes column blocks
/// directly. Range reads are faster for a few rows of a block that is cached in expanded form.
const RANGE_READ_BYTES_MAX: u64 = 64 << 10;
/// Limits the block headers that one call of [`Measurements::range_ends`] reads.
const LISTED_PIECES_MAX: usize = 512;
/// The estimated number of rows in a piece that is not a column block.
const PIECE_ROWS: u64 = 64;

/// A running [`SeriesScan`].
pub(crate) struct Measurements {
    plan: SeriesScan,
    /// False for a scan of the whole collection, which does not report keys as examined.
    pub is_bounded: bool,
    /// The index entries that were read to find the series, until they are reported.
    index_keys: u64,
    /// The key ranges left to read. `rows` is reading the first of them in scan order.
    spans: VecDeque<(Vec<u8>, Vec<u8>)>,
    rows: Option<Rows>,
    /// The key prefix of the current series, and whether the scan includes that series.
    series: Vec<u8>,
    is_included: bool,
    steps: u32,
    /// The time of the last measurement returned.
    time_ms: i64,
    /// The progress through the earliest matches of the current series, if only its ends are
    /// needed. Cleared when the scan jumps to the latest measurements.
    beginning: Option<Beginning>,
    /// The number of documents examined but not returned: read by `jump_to_latest`, or excluded by
    /// their column values.
    probed: u64,
    /// The engine's iterator over pieces; `None` until it is needed, and while suspended.
    pieces: Option<Box<dyn ColumnScan>>,
    /// A block that `pieces` has returned from beyond the current span.
    ahead: Option<ColumnBlock>,
    /// The key up to which `rows` reads; `None` if the scan does not use `pieces`.
    piece_end: Option<Vec<u8>>,
    offered: Option<(ColumnBlock, Vec<u8>)>,
    /// The total size of the rows read so far. It is passed to each range read, so that the
    /// engine's cache treats all pieces as one scan.
    bytes: u64,
    last_key: Option<Slice>,
}

/// The source of the current piece or span.
enum Rows {
    Range(RangeScan),
    Block(BlockRows),
}

/// The scan's progress through the earliest matches of a series.
struct Beginning {
    missing: u64,
    /// The time of the last match that counted toward `missing`.
    last_ms: Option<i64>,
    /// The number of measurements returned beyond the required earliest matches and their ties.
    surplus: u32,
}

impl Measurements {
    pub fn new(plan: SeriesScan) -> Measurements {
        Measurements::over(plan.spans.iter().cloned().collect(), plan)
    }

    fn over(spans: VecDeque<(Vec<u8>, Vec<u8>)>, plan: SeriesScan) -> Measurements {
        let uses_columns = plan.direction == ScanDirection::Forward
            && (plan.ends.is_none() || plan.skips_blocks());
        Measurements {
            is_bounded: plan.is_bounded(),
            spans,
            index_keys: plan.lookup.as_ref().map_or(0, |it| it.keys),
            ahead: None,
            plan,
            rows: None,
            series: Vec::new(),
            is_included: false,
            steps: 0,
            time_ms: 0,
            beginning: None,
            probed: 0,
            pieces: None,
            piece_end: uses_columns.then(Vec::new),
            offered: None,
            bytes: 0,
            last_key: None,
        }
    }

    /// A scan of the keys from `from` to `to`, as one part of a larger scan of `scan_bytes` bytes.
    pub fn part_of(scan_bytes: u64, plan: &SeriesScan, from: Vec<u8>, to: Vec<u8>) -> Measurements {
        Measurements {
            bytes: scan_bytes.max(RANGE_READ_BYTES_MAX + 1),
            ..Measurements::over(plan.spans_within(&from, &to).collect(), plan.clone())
        }
    }

    /// The scan's plan.
    pub fn plan(&self) -> &SeriesScan {
        &self.plan
    }

    /// Whether the scan can be split into key ranges that are read in parallel.
    pub fn is_divisible(&self) -> bool {
        self.piece_end.is_some() && self.plan.ends.is_none() && !self.plan.offers_columns
    }

    /// The keys from after the last item to the end of the last span.
    pub fn rest(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        let (from, to) = (&self.spans.front()?.0, &self.spans.back()?.1);
        let after = [&self.last_key.as_ref()?[..], &[0]].concat();
        Some((after.max(from.clone()), to.clone()))
    }

    /// Continues a forward scan at `from`.
    pub fn resume_at(&mut self, from: Vec<u8>) {
        self.enter_span_of(&from);
        let start = self.spans.front().map(|it| it.0.clone());
        self.move_to(from.max(start.unwrap_or_default()));
        self.ahead = None;
        (self.pieces, self.piece_end) = (None, Some(Vec::new()));
    }

    /// Splits the keys between `from` and `to` into ranges of about `rows` rows, aligned to piece
    /// boundaries. Returns the end keys of the first ranges, at most `ranges_max`.
    pub fn range_ends(
        &self,
        state: &dyn ReadableState,
        (from, to): (&[u8], &[u8]),
        (rows, ranges_max): (u64, u64),
    ) -> Result<Vec<Vec<u8>>, QueryError> {
        let (mut ends, mut position, mut count) = (Vec::new(), from.to_vec(), 0);
        let Some(mut pieces) = self.plan.pieces(state) else {
            return Ok(ends);
        };
        for _ in 0..LISTED_PIECES_MAX {
            if *position >= *to || ends.len() as u64 == ranges_max {
                break;
            }
            let Some((start, span_end)) = self.plan.spans_within(&position, to).next() else {
                break;
            };
            let (next, more) = match pieces.piece_at(&start, &span_end)? {
                Piece::RowsUntil(end) => (end, PIECE_ROWS),
                Piece::Columns(block) => match self.skip_to(&block) {
                    Some(next) => (next, 0),
                    None => (key_after(&block), block.rows() as u64),
                },
            };
            (position, count) = (next, count + more);
            if count >= rows || *position >= *to {
                ends.push(position.as_slice().min(to).to_vec());
                count = 0;
            }
        }
        Ok(ends)
    }

    /// Examines the next key or column block. The caller tests items with `filter`, and reports
    /// each match to [`Measurements::note_match`].
    pub fn next(
        &mut self,
        state: &dyn ReadableState,
        filter: Option<&Filter>,
    ) -> Result<ScanStep<(&Slice, Slice)>, QueryError> {
        let (key, value) = match self.next_entry(state)? {
            ScanStep::Item(entry) => entry,
            ScanStep::Skipped => return Ok(ScanStep::Skipped),
            ScanStep::End => return Ok(ScanStep::End),
        };
        let parts = parse(keyspace::id_part(&key))?;
        let series = &key[..keyspace::PREFIX_BYTES + parts.series.len()];
        if series != self.series {
            let measurement = RawDocument::from_bytes(&value).map_err(DocumentError::from)?;
            self.is_included = self.plan.includes_series_of(measurement);
            self.series = series.to_vec();
            self.steps = 0;
            // The series with a null meta value also holds the measurements without one, and a
            // filter or a group may distinguish the two, so its middle cannot be skipped.
            let is_uniform = || parts.series != key_encoding::id_key(RawBsonRef::Null);
            self.beginning = self
                .plan
                .ends
                .filter(|_| is_uniform())
                .map(|ends| Beginning {
                    missing: ends.earliest,
                    last_ms: None,
                    surplus: 0,
                });
        }
        if self.is_included && self.plan.times.contains(&parts.time_ms) {
            self.time_ms = parts.time_ms;
            if let Some(beginning) = &mut self.beginning {
                beginning.surplus +=
                    u32::from(beginning.missing == 0 && beginning.last_ms < Some(parts.time_ms));
                if beginning.surplus == STEPS_BEFORE_SEEK {
                    self.beginning = None;
                    self.jump_to_latest(state, &key, filter)?;
                }
            }
            return Ok(ScanStep::Item((self.last_key.insert(key), value)));
        }
        self.steps += 1;
        if self.steps == STEPS_BEFORE_SEEK {
            self.seek(parts.time_ms);
        }
        Ok(ScanStep::Skipped)
    }

    /// Reports that the last item matches.
    pub fn note_match(&mut self) {
        if let Some(beginning) = self.beginning.as_mut().filter(|it| it.missing > 0) {
            beginning.missing -= 1;
            beginning.last_ms = Some(self.time_ms);
        }
    }

    /// The number of keys to report as examined for one step.
    pub fn take_keys(&mut self) -> u64 {
        std::mem::take(&mut self.index_keys) + u64::from(self.is_bounded)
    }

    /// The number of documents examined but not returned since the last call.
    pub fn take_probed(&mut self) -> u64 {
        std::mem::take(&mut self.probed)
    }

    /// Takes the column block that the scan has just reached, and the key at which its unread rows
    /// start. The scan returns those rows as items, unless the caller consumes the block itself and
    /// calls [`Measurements::finish_piece`].
    pub fn take_offered(&mut self) -> Option<(ColumnBlock, Vec<u8>)> {
        self.offered.take()
    }

    /// Advances past the current piece or, if the scan does not use pieces, past the current span.
    pub fn finish_piece(&mut self) {
        self.rows = None;
        match (self.plan.direction, &self.piece_end, self.spans.front_mut()) {
            (_, Some(end), Some((from, to))) if *end < *to && *from < *to => from.clone_from(end),
            (ScanDirection::Forward, ..) => drop(self.spans.pop_front()),
            (ScanDirection::Backward, ..) => drop(self.spans.pop_back()),
        }
    }

    /// Skips the rest of the current series, and returns the prefix of its keys.
    pub fn leave_series(&mut self) -> &[u8] {
        self.is_included = false;
        &self.series
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        let decoded_bytes = match &mut self.rows {
            Some(Rows::Range(rows)) => {
                rows.suspend();
                0
            }
            Some(Rows::Block(rows)) => rows.memory_bytes(),
            None => 0,
        };
        // Copy the key, which would otherwise pin its whole block.
        self.last_key = self.last_key.as_deref().map(Slice::new);
        (self.pieces, self.ahead) = (None, None);
        let key_bytes = self
            .plan
            .spans
            .last()
            .map_or(0, |it| it.0.len() + it.1.len());
        let spans = self.plan.spans.len() + self.spans.len();
        decoded_bytes + spans * (size_of::<(Vec<u8>, Vec<u8>)>() + key_bytes)
    }

    fn next_entry(&mut self, state: &dyn ReadableState) -> Result<ScanStep<Entry>, QueryError> {
        loop {
            let mut is_new_piece = false;
            if self.rows.is_none() {
                let Some((from, to)) = self.current_span().cloned() else {
                    return Ok(ScanStep::End);
                };
                is_new_piece = from < to && self.piece_end.as_ref().is_some_and(|end| *end <= from);
                if is_new_piece && !self.find_piece(state, &from, &to)? {
                    return Ok(ScanStep::Skipped);
                }
                if self.rows.is_some() {
                    continue;
                }
                let last = self
                    .spans
                    .back()
                    .filter(|_| from < to && self.joins_spans());
                let to = last.map_or(to, |it| it.1.clone());
                let to = self.piece_end.iter().cloned().fold(to, Ord::min);
                let direction = self.plan.direction;
                self.rows = (from < to)
                    .then(|| RangeScan::part_of(self.bytes, state, from, Some(to), direction))
                    .map(Rows::Range);
            }
            let entry = match &mut self.rows {
                Some(Rows::Range(rows)) => rows.next(state)?,
                Some(Rows::Block(rows)) => rows.next(),
                None => None,
            };
            if let Some(entry) = entry {
                if self.joins_spans() && !self.enter_span_of(&entry.0) {
                    self.rows = None;
                    return Ok(ScanStep::Skipped);
                }
                self.bytes += entry.1.len() as u64;
                return Ok(ScanStep::Item(entry));
            }
            if is_new_piece {
                self.cross_gap(state)?;
                return Ok(ScanStep::Skipped);
            }
            // Return after each block, so that a series of blocks without items cannot delay the
            // interrupt check.
            let was_block = matches!(self.rows, Some(Rows::Block(_)));
            self.finish_piece();
            if was_block {
                return Ok(ScanStep::Skipped);
            }
        }
    }

    /// Whether a range read continues into the next span. The series of a lookup are often
    /// adjacent, and a seek costs more than the rows of a short series.
    fn joins_spans(&self) -> bool {
        self.plan.lookup.is_some()
            && self.piece_end.is_some()
            && self.plan.times == (i64::MIN..=i64::MAX)
    }

    /// Drops the spans before `key`, and returns whether the next one contains it.
    fn enter_span_of(&mut self, key: &[u8]) -> bool {
        while self.spans.front().is_some_and(|it| *it.1 <= *key) {
            self.spans.pop_front();
        }
        self.spans.front().is_some_and(|it| *it.0 <= *key)
    }

    /// Skips from an empty piece to the next measurement with a single range scan. That lets the
    /// engine record the deleted measurements in between as one range, which later scans cross with
    /// a seek.
    fn cross_gap(&mut self, state: &dyn ReadableState) -> Result<(), QueryError> {
        if let (Some((from, to)), Some(end)) = (self.spans.front(), &mut self.piece_end)
            && *end < *to
        {
            let mut rest = RangeScan::new(
                state,
                from.clone(),
                Some(to.clone()),
                ScanDirection::Forward,
            );
            *end = rest
                .next(state)?
                .map_or_else(|| to.clone(), |(key, _)| key.to_vec());
        }
        self.finish_piece();
        Ok(())
    }

    /// Opens the piece at `from`: sets `piece_end`, and also `rows` if it decodes a column block.
    /// Returns false if the piece is a column block that was skipped, or is offered to the caller.
    fn find_piece(
        &mut self,
        state: &dyn ReadableState,
        from: &[u8],
        to: &[u8],
    ) -> Result<bool, QueryError> {
        if self.pieces.is_none() {
            self.pieces = self.plan.pieces(state);
        }
        // The spans of a lookup end within or before a block, which is offered only if the request
        // includes all of it. A range read would expand that block, even to find nothing.
        let wider = self
            .plan
            .lookup
            .as_ref()
            .map(|_| span_of(&from[..keyspace::PREFIX_BYTES]).1);
        let piece = match (
            self.ahead.take().filter(|it| *from <= *it.last_key()),
            &mut self.pieces,
        ) {
            (Some(block), _) => Some(Piece::Columns(block)),
            (None, Some(pieces)) => Some(pieces.piece_at(from, wider.as_deref().unwrap_or(to))?),
            (None, None) => None,
        };
        let block = match piece {
            Some(Piece::Columns(block)) if wider.is_some() && *to <= *block.first_key() => {
                self.ahead = Some(block);
                self.move_to(to.to_vec());
                return Ok(false);
            }
            Some(Piece::Columns(block)) => block,
            Some(Piece::RowsUntil(end)) => {
                self.piece_end = Some(end);
                return Ok(true);
            }
            None => {
                self.piece_end = None;
                return Ok(true);
            }
        };
        if let Some(next) = self.skip_to(&block) {
            self.move_to(next);
            return Ok(false);
        }
        self.piece_end = Some(key_after(&block));
        if self.plan.offers_columns {
            self.offered = Some((block, from.to_vec()));
            return Ok(false);
        }
        if self.plan.ends.is_none()
            && (self.plan.is_selective() || self.bytes > RANGE_READ_BYTES_MAX)
            && let Some(rows) = BlockRows::new(&block, from, to, &self.plan)
        {
            self.probed += rows.excluded;
            self.rows = Some(Rows::Block(rows));
        }
        Ok(true)
    }

    /// The key at which to continue if the block's header shows that the block has no match; `None`
    /// if the block must be read.
    fn skip_to(&self, block: &ColumnBlock) -> Option<Vec<u8>> {
        let (times, wanted) = (block.time_range(), &self.plan.times);
        if times.start() > wanted.end() || !self.plan.includes_series_of_block(block) {
            Some(span_of(block.series()).1)
        } else if times.end() < wanted.start() {
            Some(key_at(block.series(), *wanted.start(), 0))
        } else {
            (!self.plan.includes_values_of(block)).then(|| key_after(block))
        }
    }

    /// Skips from the key `current` to the required number of latest matches of its series. Does
    /// nothing if a bounded backward search cannot find them.
    fn jump_to_latest(
        &mut self,
        state: &dyn ReadableState,
        current: &[u8],
        filter: Option<&Filter>,
    ) -> Result<(), QueryError> {
        let after = [current, &[0]].concat();
        let end = key_at(&self.series, *self.plan.times.end(), u64::MAX);
        let mut position = span_of(&self.series).1;
        let wanted = self.plan.ends.map_or(0, |ends| ends.latest);
        // The backward search cannot be interrupted, so it must stay short.
        if wanted > PROBED_MISMATCHES_MAX {
            return Ok(());
        }
        let mut latest = RangeScan::new(state, after.clone(), Some(end), ScanDirection::Backward);
        let (mut matches, mut mismatches) = (0, 0);
        while matches < wanted
            && let Some((key, value)) = latest.next(state)?
        {
            self.probed += 1;
            let measurement = RawDocument::from_bytes(&value).map_err(DocumentError::from)?;
            if filter.map_or(Ok(true), |it| it.try_matches(measurement))? {
                matches += 1;
                position = key_at(&self.series, parse(keyspace::id_part(&key))?.time_ms, 0);
            } else if mismatches == PROBED_MISMATCHES_MAX {
                return Ok(());
            } else {
                mismatches += 1;
            }
        }
        self.move_to(position.max(after));
        Ok(())
    }

    fn current_span(&mut self) -> Option<&mut (Vec<u8>, Vec<u8>)> {
        match self.plan.direction {
            ScanDirection::Forward => self.spans.front_mut(),
            ScanDirection::Backward => self.spans.back_mut(),
        }
    }

    /// Moves from an unwanted measurement of the current series to the start of the time range, or
    /// to the next series.
    fn seek(&mut self, time_ms: i64) {
        let at = |time_ms, record_id| key_at(&self.series, time_ms, record_id);
        let (first, last) = (*self.plan.times.start(), *self.plan.times.end());
        let direction = self.plan.direction;
        let position = match direction {
            ScanDirection::Forward if self.is_included && time_ms < first => at(first, 0),
            ScanDirection::Forward => span_of(&self.series).1,
            ScanDirection::Backward if self.is_included && time_ms > last => at(last, u64::MAX),
            ScanDirection::Backward => self.series.clone(),
        };
        self.move_to(position);
    }

    fn move_to(&mut self, position: Vec<u8>) {
        match (self.plan.direction, self.current_span()) {
            (ScanDirection::Forward, Some((from, _))) => *from = position,
            (ScanDirection::Backward, Some((_, to))) => *to = position,
            (_, None) => {}
        }
        (self.rows, self.steps) = (None, 0);
    }
}

fn key_after(block: &ColumnBlock) -> Vec<u8> {
    [&block.last_key()[..], &[0]].concat()
}

/// The row that a write's search returns for a measurement: a document whose `_id` is the
/// measurement's encoded [`Candidate`].
pub(super) fn candidate_row(id_part: &[u8]) -> Result<RawDocumentBuf, DocumentError> {
    Ok(rawdoc! { "_id": Candidate::At(parse(id_part)?).encode() })
}

fn parse(id_part: &[u8]) -> Result<MeasurementKey<'_>, DocumentError> {
    MeasurementKey::parse(id_part).ok_or_else(|| {
        DocumentError::bad_value("a measurement is stored under an invalid key; run validate")
    })
}
