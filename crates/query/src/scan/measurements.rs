//! Runs a [`SeriesScan`]: reads the time range of one series after the other, and seeks over the
//! rest. It costs the measurements in range plus two seeks per series.

use std::collections::VecDeque;

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use document::DocumentError;
use state_machine::catalog::time_series::{Candidate, MeasurementKey};
use state_machine::{ReadableState, keyspace};

use super::entries::Entry;
use super::range::RangeScan;
use super::step::ScanStep;
use crate::planner::series_scan::{SeriesScan, span_of};
use crate::request::{QueryError, ScanDirection};

/// Keys that are stepped over before seeking, which costs more than leaving a short series.
const STEPS_BEFORE_SEEK: u32 = 4;

/// A running [`SeriesScan`].
pub(crate) struct Measurements {
    plan: SeriesScan,
    /// What is left to read. `rows` reads the first in the direction of the scan.
    spans: VecDeque<(Vec<u8>, Vec<u8>)>,
    rows: Option<RangeScan>,
    /// The key prefix of the current series, and whether the scan includes that series.
    series: Vec<u8>,
    is_included: bool,
    steps: u32,
}

impl Measurements {
    pub fn new(mut plan: SeriesScan) -> Measurements {
        Measurements {
            spans: std::mem::take(&mut plan.spans).into(),
            plan,
            rows: None,
            series: Vec::new(),
            is_included: false,
            steps: 0,
        }
    }

    /// Looks at the next key.
    pub fn next(&mut self, state: &dyn ReadableState) -> Result<ScanStep<Entry>, QueryError> {
        let Some((key, value)) = self.next_entry(state)? else {
            return Ok(ScanStep::End);
        };
        let parts = parse(keyspace::id_part(&key))?;
        let series = &key[..keyspace::PREFIX_BYTES + parts.series.len()];
        if series != self.series {
            let measurement = RawDocument::from_bytes(&value).map_err(DocumentError::from)?;
            self.is_included = self.plan.includes_series_of(measurement);
            self.series = series.to_vec();
            self.steps = 0;
        }
        if self.is_included && self.plan.times.contains(&parts.time_ms) {
            return Ok(ScanStep::Item((key, value)));
        }
        self.steps += 1;
        if self.steps == STEPS_BEFORE_SEEK {
            self.seek(parts.time_ms);
        }
        Ok(ScanStep::Skipped)
    }

    /// Skips the rest of the current series, and returns the prefix of its keys.
    pub fn leave_series(&mut self) -> &[u8] {
        self.is_included = false;
        &self.series
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        if let Some(rows) = &mut self.rows {
            rows.suspend();
        }
        self.spans.capacity() * size_of::<(Vec<u8>, Vec<u8>)>()
    }

    fn next_entry(&mut self, state: &dyn ReadableState) -> Result<Option<Entry>, QueryError> {
        let direction = self.plan.direction;
        loop {
            if self.rows.is_none() {
                let Some((from, to)) = self.current_span() else {
                    return Ok(None);
                };
                self.rows = (from < to)
                    .then(|| RangeScan::new(state, from.clone(), Some(to.clone()), direction));
            }
            if let Some(rows) = &mut self.rows
                && let Some(entry) = rows.next(state)?
            {
                return Ok(Some(entry));
            }
            self.rows = None;
            match direction {
                ScanDirection::Forward => self.spans.pop_front(),
                ScanDirection::Backward => self.spans.pop_back(),
            };
        }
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
        let at = |time_ms, record_id| {
            let key = MeasurementKey {
                series: &self.series,
                time_ms,
                record_id,
            };
            key.encode()
        };
        let (first, last) = (*self.plan.times.start(), *self.plan.times.end());
        let direction = self.plan.direction;
        let position = match direction {
            ScanDirection::Forward if self.is_included && time_ms < first => at(first, 0),
            ScanDirection::Forward => span_of(&self.series).1,
            ScanDirection::Backward if self.is_included && time_ms > last => at(last, u64::MAX),
            ScanDirection::Backward => self.series.clone(),
        };
        match (direction, self.current_span()) {
            (ScanDirection::Forward, Some((from, _))) => *from = position,
            (ScanDirection::Backward, Some((_, to))) => *to = position,
            (_, None) => {}
        }
        (self.rows, self.steps) = (None, 0);
    }
}

/// The row that the search of a write returns for a measurement: its [`Candidate`] as `_id`.
pub(super) fn candidate_row(id_part: &[u8]) -> Result<RawDocumentBuf, DocumentError> {
    Ok(rawdoc! { "_id": Candidate::At(parse(id_part)?).encode() })
}

fn parse(id_part: &[u8]) -> Result<MeasurementKey<'_>, DocumentError> {
    MeasurementKey::parse(id_part).ok_or_else(|| {
        DocumentError::bad_value("a measurement is stored under an invalid key; run validate")
    })
}
